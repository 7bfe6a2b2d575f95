//! The checks and records that apply to each route, and to each call of the etcd API.

use std::net::SocketAddr;

use annulus_api::route::{Right, Route};

use crate::http::state::port::Port;
use crate::limiting::rates::Class;
use crate::security::audit::Event;

/// The route or the call of a request.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Target {
    Route(Route),
    Etcd(annulus_etcd::Method),
}

impl Target {
    /// The right that the caller needs for at least one name.
    pub(crate) fn right(self, method: &http::Method) -> Right {
        match self {
            // Unknown paths and methods have no handler.
            Self::Route(route) => route.operation(method).map_or(Right::None, |operation| operation.right),
            // Its caller needs a keyspace instead.
            Self::Etcd(_) => Right::None,
        }
    }

    /// Whether the request must wait while the member does not know the policy.
    pub(super) fn needs_policy(self, method: &http::Method) -> bool {
        use annulus_etcd::Method::{Health, HealthWatch, Probe, Version};
        match self {
            Self::Route(route) => route != Route::AdminStatus && self.right(method) != Right::None,
            Self::Etcd(call) => !matches!(call, Health | HealthWatch | Probe | Version),
        }
    }

    /// Whether a request to the client port counts toward the limit of its subject.
    pub(super) fn is_limited(self) -> bool {
        match self {
            // Clients need the ring to start, and sidecars to stay ready. A batch counts its items.
            Self::Route(route) => route.is_v1() && !matches!(route, Route::Ring | Route::Batch),
            Self::Etcd(_) => true,
        }
    }

    /// Describes a request for the audit log, without its subject and its status.
    pub(crate) fn event(self, method: &http::Method, port: Port, source: Option<SocketAddr>) -> Event<'static> {
        let (method, path) = match self {
            Self::Route(route) => (route.operation(method).map(|operation| operation.method), route.path()),
            Self::Etcd(call) => (Some("POST"), call.name()),
        };
        Event { port: port.name(), source, method, path: Some(path), ..Event::default() }
    }

    /// Whether the request is the load of an application, and not that of an administrator or a monitor.
    pub(super) fn is_load(self) -> bool {
        use annulus_etcd::Method::{Health, HealthWatch, Other, Probe, Version};
        match self {
            // It reads as many keys as a listing.
            Self::Route(Route::KeyspaceKeys) => true,
            Self::Route(route) if route.declaration().ports.contains(&Port::Admin.into()) => false,
            // Each item of a batch is a visit.
            Self::Route(Route::Ring | Route::Batch) => false,
            Self::Route(route) => route.is_v1(),
            Self::Etcd(method) => !matches!(method, Health | HealthWatch | Probe | Version | Other),
        }
    }

    pub(super) fn class(self, method: &http::Method) -> Class {
        use annulus_etcd::Method as Etcd;
        match self {
            Self::Route(Route::LockRenew | Route::Renewals) => Class::Free,
            Self::Route(_) if method == http::Method::DELETE => Class::Free,
            Self::Route(_) if method.is_safe() => Class::Read,
            Self::Etcd(Etcd::DeleteRange | Etcd::Revoke | Etcd::KeepAlive | Etcd::Unlock | Etcd::Resign) => Class::Free,
            Self::Route(_) | Self::Etcd(Etcd::Put | Etcd::Txn | Etcd::Compact | Etcd::Grant) => Class::Write,
            Self::Etcd(Etcd::Lock | Etcd::Campaign | Etcd::Proclaim) => Class::Write,
            Self::Etcd(_) => Class::Read,
        }
    }

    pub(super) fn waits(self) -> bool {
        use annulus_etcd::Method::{Campaign, Lock};
        match self {
            Self::Route(route) => route == Route::Watch,
            Self::Etcd(method) => method.is_stream() || matches!(method, Lock | Campaign),
        }
    }
}
