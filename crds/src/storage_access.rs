//! `StorageAccess`: rights of ServiceAccounts and users on the keys and locks of a store.

#[cfg(feature = "kubernetes")]
use k8s_openapi::apimachinery::pkg::apis::meta::v1::Condition;
#[cfg(feature = "kubernetes")]
use kube::{CustomResource, KubeSchema};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

#[cfg(not(feature = "kubernetes"))]
use crate::objects::Condition;

/// Rights of ServiceAccounts and users in one store. The rights of all StorageAccess resources add up.
#[derive(JsonSchema, Deserialize, Serialize, Clone, Debug, Default, PartialEq, Eq)]
#[cfg_attr(feature = "kubernetes", derive(CustomResource))]
#[cfg_attr(
    feature = "kubernetes",
    kube(
        group = "annulus.dev",
        version = "v1alpha1",
        kind = "StorageAccess",
        plural = "storageaccesses",
        shortname = "sta",
        namespaced,
        status = "StorageAccessStatus",
        derive = "PartialEq",
        doc = "Rights of ServiceAccounts and users on the keys and locks of a StorageCluster.",
        printcolumn = r#"{"name": "Cluster", "type": "string", "jsonPath": ".spec.cluster", "description": "The store"}"#,
        printcolumn = r#"{"name": "Status", "type": "string", "jsonPath": ".status.phase", "description": "InEffect, NotEnforced, Pending or Rejected"}"#,
        printcolumn = r#"{"name": "Age", "type": "date", "jsonPath": ".metadata.creationTimestamp"}"#,
        printcolumn = r#"{"name": "Message", "type": "string", "jsonPath": ".status.message", "description": "Reason why it is not in effect, and what to do"}"#,
    )
)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct StorageAccessSpec {
    /// The StorageCluster: NAME in this namespace, or NAME.NAMESPACE if its spec.access.namespaces lists this namespace. Example: demo.
    #[schemars(length(max = 104), pattern(r"^[a-z]([-a-z0-9]*[a-z0-9])?(\.[a-z0-9]([-a-z0-9]*[a-z0-9])?)?$"))]
    pub cluster: String,
    /// Identities that get the rights. Example: [{"serviceAccount": "orders"}, {"user": "alice"}].
    #[schemars(length(min = 1, max = 64))]
    pub subjects: Vec<Subject>,
    /// The rights. Example: [{"keys": "orders/", "can": ["read", "write"]}].
    #[schemars(length(min = 1, max = 256))]
    pub allow: Vec<Grant>,
}

/// A ServiceAccount or a user.
#[derive(Deserialize, Serialize, Clone, Debug, Default, PartialEq, Eq)]
#[cfg_attr(not(feature = "kubernetes"), derive(JsonSchema))]
#[cfg_attr(feature = "kubernetes", derive(KubeSchema))]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
#[cfg_attr(feature = "kubernetes", x_kube(
    validation = Rule::new("has(self.serviceAccount) != has(self.user)").message("a subject needs either serviceAccount or user"),
    validation = Rule::new("!has(self.user) || !has(self.__namespace__)").message("a user has no namespace"),
))]
pub struct Subject {
    /// Name of a ServiceAccount. Example: orders.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(max = 253), pattern(r"^[a-z0-9]([-a-z0-9.]*[a-z0-9])?$"))]
    pub service_account: Option<String>,
    /// Namespace of the ServiceAccount: that of the store, or one in its spec.access.namespaces. Default: that of this resource.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(max = 63), pattern(r"^[a-z0-9]([-a-z0-9]*[a-z0-9])?$"))]
    pub namespace: Option<String>,
    /// A user of the store's spec.security.tokens, or the common name of a client certificate. Example: alice.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(min = 1, max = 253))]
    pub user: Option<String>,
}

/// Rights on keys, on locks, or on the store.
#[derive(Deserialize, Serialize, Clone, Debug, Default, PartialEq, Eq)]
#[cfg_attr(not(feature = "kubernetes"), derive(JsonSchema))]
#[cfg_attr(feature = "kubernetes", derive(KubeSchema))]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
#[cfg_attr(feature = "kubernetes", x_kube(
    validation = Rule::new("!has(self.keys) || !has(self.locks)").message("an entry has either keys or locks: write two entries"),
    validation = Rule::new("!has(self.keys) || self.can.all(it, it in ['read', 'write'])").message("the rights on keys are read and write"),
    validation = Rule::new("!has(self.locks) || self.can.all(it, it in ['hold', 'inspect'])").message("the rights on locks are hold and inspect"),
    validation = Rule::new("has(self.keys) || has(self.locks) || self.can.all(it, it in ['admin', 'metrics'])")
        .message("read and write need keys, hold and inspect need locks; the empty prefix means all"),
))]
pub struct Grant {
    /// Prefix of keys. "" means all keys. There are no wildcards. Example: orders/.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(max = 1024))]
    pub keys: Option<String>,
    /// Prefix of names of locks. "" means all locks. Example: orders-.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(max = 1024))]
    pub locks: Option<String>,
    /// With keys: read, write. With locks: hold, inspect. With neither: admin, metrics.
    #[schemars(length(min = 1, max = 6))]
    pub can: Vec<Can>,
}

/// A right.
#[derive(JsonSchema, Deserialize, Serialize, Clone, Copy, Debug, PartialEq, Eq)]
#[serde(rename_all = "lowercase")]
pub enum Can {
    /// Get and list keys, and use them in conditions.
    Read,
    /// Put and delete keys.
    Write,
    /// Acquire, renew and release locks, and use them as fences.
    Hold,
    /// See the holders and queues of locks.
    Inspect,
    /// Use the admin port.
    Admin,
    /// Read metrics.
    Metrics,
}

/// Whether the rights are in effect.
#[derive(JsonSchema, Deserialize, Serialize, Clone, Debug, Default, PartialEq)]
#[serde(rename_all = "camelCase", default)]
pub struct StorageAccessStatus {
    /// Generation of the spec that this status describes.
    pub observed_generation: i64,
    /// InEffect: the store applies the rights. NotEnforced: the store has them, but it is Open, so all clients have all rights.
    /// Pending: the store does not have them yet. Rejected: this resource grants nothing until it is corrected.
    pub phase: String,
    /// Reason why it is not in effect, and what to do.
    pub message: String,
    /// Accepted: the rights are valid and within the limits of this namespace. Ready: the store has them.
    pub conditions: Vec<Condition>,
}

impl StorageAccessSpec {
    /// The rule of a resource in `namespace`. The limits of that namespace are not checked.
    ///
    /// # Errors
    ///
    /// The first mistake, with its field.
    pub fn rule(&self, namespace: &str) -> Result<annulus_access::Rule, annulus_access::Invalid> {
        let subjects = self.subjects.iter().cloned().map(|subject| annulus_access::Subject {
            namespace: subject.namespace.or_else(|| subject.service_account.as_ref().map(|_| namespace.to_owned())),
            service_account: subject.service_account,
            user: subject.user,
        });
        let rule =
            annulus_access::Rule { subjects: subjects.collect(), allow: self.allow.iter().map(Into::into).collect() };
        rule.validate().map_err(|reason| annulus_access::Invalid(format!("spec: {reason}")))?;
        Ok(rule)
    }
}

impl From<&Grant> for annulus_access::Grant {
    fn from(grant: &Grant) -> Self {
        Self {
            keys: grant.keys.clone(),
            locks: grant.locks.clone(),
            can: grant.can.iter().map(|can| (*can).into()).collect(),
        }
    }
}
