//! Failures of the execution of a plan.

use crate::stores;

/// Failure to execute a part of a plan.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    #[error("{what} {name} could not be {verb}")]
    Kubernetes {
        /// Past participle, such as "created".
        verb: &'static str,
        /// Kind of the object.
        what: &'static str,
        name: String,
        source: Box<kube::Error>,
    },
    /// An object with this name exists and does not belong to the cluster.
    #[error(
        "{what} {name} already exists in namespace {namespace} and does not belong to this cluster: {whose}. \
         Delete it, or give the StorageCluster another name"
    )]
    NameTaken {
        /// Kind of the object.
        what: &'static str,
        name: String,
        namespace: String,
        /// Description of the object's owner.
        whose: String,
    },
    /// The API server lacks the feature `RecoverVolumeExpansionFailure`.
    #[error(
        "the request of claim {name} can't be lowered, because that needs Kubernetes 1.32 or the feature gate \
         RecoverVolumeExpansionFailure. Set spec.storage back. To leave a volume that can't grow, change \
         spec.storage.storageClassName"
    )]
    RequestNotLowered { name: String },
    #[error("could not {step}: {source}")]
    Store {
        /// Verb phrase, such as "update the member list".
        step: &'static str,
        source: stores::Error,
    },
}

impl Error {
    /// Returns whether the API server rejected only this request, so that others can still succeed.
    pub fn is_refusal(&self) -> bool {
        match self {
            Self::NameTaken { .. } | Self::RequestNotLowered { .. } => true,
            Self::Kubernetes { source, .. } => {
                matches!(&**source, kube::Error::Api(status) if (400..500).contains(&status.code) && status.code != 429)
            }
            Self::Store { .. } => false,
        }
    }

    /// Replaces the API server's rejection of any lower request of a claim, whose text has no remedy.
    pub(super) fn explain_lower_request(self) -> Self {
        let is_lower = |source: &kube::Error| matches!(source, kube::Error::Api(status) if status.message.contains("can not be less than previous value"));
        match self {
            Self::Kubernetes { name, source, .. } if is_lower(&source) => Self::RequestNotLowered { name },
            other => other,
        }
    }

    /// Returns the reason and message if the store rejected the step and would also reject a retry.
    pub fn refused_by_store(&self) -> Option<(&str, &str)> {
        match self {
            Self::Store { source: source @ stores::Error::Refused { reason, message }, .. } if source.is_refusal() => {
                Some((reason, message))
            }
            _ => None,
        }
    }

    /// Whether the store rejected a step because it was planned for an older map.
    pub fn is_map_changed(&self) -> bool {
        matches!(self, Self::Store { source: stores::Error::Refused { reason, .. }, .. } if reason == "map-changed")
    }

    /// Whether the plan was made for an older map, or for an older version of an object. A new plan may succeed at once.
    pub fn is_outdated(&self) -> bool {
        let is_conflict = |source: &kube::Error| matches!(source, kube::Error::Api(status) if status.is_conflict());
        self.is_map_changed() || matches!(self, Self::Kubernetes { source, .. } if is_conflict(source))
    }

    /// Returns whether the store has seen a newer operator. This operator must then stop.
    pub fn is_fenced(&self) -> bool {
        matches!(self, Self::Store { source, .. } if source.is_fenced())
    }
}

pub(super) fn failed(verb: &'static str, what: &'static str, name: &str) -> impl FnOnce(kube::Error) -> Error {
    let name = name.to_owned();
    move |source| Error::Kubernetes { verb, what, name, source: Box::new(source) }
}
