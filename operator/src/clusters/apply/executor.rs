//! The clients that execute a plan, and the rules that all its deletions follow.

use k8s_openapi::apimachinery::pkg::apis::meta::v1::OwnerReference;
use kube::api::{DeleteParams, Preconditions};
use kube::{Client, Resource, ResourceExt};

use super::error::{Error, failed};
use crate::kubernetes::absence::is_absent;
use crate::kubernetes::caches::Caches;
use crate::stores::Stores;

/// Clients and state needed to execute a plan.
pub struct Executor<'a> {
    pub client: &'a Client,
    pub caches: &'a Caches,
    pub stores: &'a dyn Stores,
    /// The generation of the operator's lease.
    pub fence: u64,
}

pub(super) fn of_uid(uid: &str) -> DeleteParams {
    DeleteParams {
        preconditions: Some(Preconditions { uid: Some(uid.to_owned()), resource_version: None }),
        ..DeleteParams::default()
    }
}

/// Returns the owner reference that is marked as the controller.
pub(super) fn controller<K: Resource>(object: &K) -> Option<&OwnerReference> {
    object.owner_references().iter().find(|owner| owner.controller == Some(true))
}

/// Treats a deletion as successful if the object is already gone or has another UID.
pub(super) fn ignore_gone(response: kube::Result<()>, what: &'static str, name: &str) -> Result<(), Error> {
    match response {
        Ok(()) => Ok(()),
        Err(kube::Error::Api(status)) if is_absent(&status) || status.is_conflict() => Ok(()),
        Err(error) => Err(failed("deleted", what, name)(error)),
    }
}
