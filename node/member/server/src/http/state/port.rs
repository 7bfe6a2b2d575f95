//! The two HTTP ports of a member.

use annulus_api::route;

/// A port of a member.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Port {
    /// For clients.
    Client,
    /// For the operator.
    Admin,
}

impl Port {
    pub(crate) fn name(self) -> &'static str {
        match self {
            Self::Client => "client",
            Self::Admin => "admin",
        }
    }
}

impl From<Port> for route::Port {
    fn from(port: Port) -> Self {
        match port {
            Port::Client => Self::Client,
            Port::Admin => Self::Admin,
        }
    }
}
