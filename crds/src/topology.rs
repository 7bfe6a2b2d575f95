//! `spec.topology` of a StorageCluster.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// Distribution of the members over nodes and zones.
#[derive(JsonSchema, Deserialize, Serialize, Clone, Debug, PartialEq, Eq)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct Topology {
    /// Node label that contains the zone. The replicas of a key are placed in different zones, if there are enough
    /// zones. Default: topology.kubernetes.io/zone. Example: topology.example/rack.
    #[serde(default = "zone_key")]
    #[schemars(length(min = 1, max = 253))]
    pub zone_key: String,
    /// Strictness of spreading members over nodes and zones.
    ///
    /// - Preferred: members share a node only if each usable node has one. They share a zone if no better node is available.
    /// - Optional: members also share a node if the others have too little free CPU or memory.
    /// - Required: a member stays pending until it can have its own node and keep the zones balanced.
    ///
    /// Default: Preferred.
    #[serde(default)]
    pub spread: Spread,
    /// If true, the operator moves members to zones that have too few, for example after a node drain. It replaces one
    /// member at a time and copies its data. If false, uneven zones are only reported in the condition ZonesBalanced.
    /// Default: false.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub rebalance: bool,
}

impl Default for Topology {
    fn default() -> Self {
        Self { zone_key: zone_key(), spread: Spread::default(), rebalance: false }
    }
}

/// Strictness of spreading members over nodes and zones.
#[derive(JsonSchema, Deserialize, Serialize, Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Spread {
    /// Members share a node only if each usable node has one.
    #[default]
    Preferred,
    /// Members share a node or a zone if no better node is available.
    Optional,
    /// A member stays pending until it can have its own node and keep the zones balanced.
    Required,
}

fn zone_key() -> String {
    "topology.kubernetes.io/zone".to_owned()
}
