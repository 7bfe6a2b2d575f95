//! The error of a request to a port of a pod, or of the creation of its credentials.

use tower::BoxError;

use crate::connect::{ApiError, Server, chain};

#[derive(Debug, Clone, thiserror::Error)]
pub(crate) enum Error {
    /// The request was not sent.
    #[error("you need the permission to {permission} in namespace `{namespace}`")]
    Forbidden { permission: String, namespace: String },
    #[error("{0}")]
    Failed(String),
}

impl Error {
    /// An error of the API server for a request that needs this permission.
    pub(crate) fn of_api(server: &Server, permission: &str, error: kube::Error) -> Self {
        match error {
            kube::Error::Api(status) if status.code == 403 => {
                Self::Forbidden { permission: permission.to_owned(), namespace: server.namespace.clone() }
            }
            error => Self::Failed(ApiError::Failed(error).to_string()),
        }
    }

    pub(crate) fn failed(error: impl Into<BoxError>) -> Self {
        Self::Failed(chain(&*error.into()))
    }
}
