//! Builds the claims of members.
//!
//! # Why claims have no owner
//!
//! The garbage collector would delete an owned claim with its StorageCluster, even if a user removed the finalizer or
//! changed the policy to `Retain` later. Instead, the operator deletes a claim after checking that this is safe.

use std::collections::BTreeMap;

use annulus_crds::{annotations, quantity};
use k8s_openapi::api::core::v1::{PersistentVolumeClaim, PersistentVolumeClaimSpec, VolumeResourceRequirements};
use k8s_openapi::apimachinery::pkg::api::resource::Quantity;

use super::{Facts, MemberName, owned};

/// Builds the PersistentVolumeClaim of a member.
pub fn volume(facts: &Facts, member: &MemberName) -> PersistentVolumeClaim {
    let storage = &facts.spec.storage;
    let mut metadata = facts.member_metadata(member);
    metadata.owner_references = None;
    let annotations = metadata.annotations.get_or_insert_default();
    annotations.insert(annotations::STORE.to_owned(), facts.store.to_string());
    annotations.extend(owned(annotations::KEPT_BY_ARGO));
    annotations.extend(member.zone.iter().map(|zone| (annotations::ZONE.to_owned(), zone.clone())));
    annotations.extend(facts.grown_bytes.map(|bytes| (annotations::GROWN_SIZE.to_owned(), quantity::text(bytes))));
    annotations
        .extend(facts.has_default_requests.then(|| (annotations::DEFAULT_REQUESTS.to_owned(), "true".to_owned())));
    // A claim of the earlier size records that size, so that it is replaced with the others when the data fits.
    let kept = facts.kept_bytes.map(quantity::text);
    let class = Some(storage.storage_class_name.clone()).filter(|class| !class.is_empty());
    annotations.extend(class.map(|class| (annotations::SPEC_CLASS.to_owned(), class)));
    annotations.insert(annotations::SPEC_SIZE.to_owned(), kept.clone().unwrap_or_else(|| facts.spec_size.clone()));
    let requests = BTreeMap::from([("storage".to_owned(), Quantity(kept.unwrap_or_else(|| storage.size.clone())))]);
    PersistentVolumeClaim {
        metadata,
        spec: Some(PersistentVolumeClaimSpec {
            access_modes: Some(vec!["ReadWriteOnce".to_owned()]),
            resources: Some(VolumeResourceRequirements { requests: Some(requests), limits: None }),
            // Kubernetes uses the default class if the field is absent, and no class if it is empty.
            storage_class_name: match storage.storage_class_name.as_str() {
                "" => None,
                "-" => Some(String::new()),
                class => Some(class.to_owned()),
            },
            ..PersistentVolumeClaimSpec::default()
        }),
        status: None,
    }
}
