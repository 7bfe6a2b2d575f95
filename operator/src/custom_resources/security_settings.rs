//! The three settings that decide which connections a store accepts, and the steps from the current to the desired
//! values. Pure.

use annulus_access::{ClientTls, Clients, MemberSecurity, MemberTlsStep, Policy, Tls};
use annulus_crds::security::{self, SecurityStatus};
use annulus_crds::{StorageCluster, StorageClusterSpec};

/// The default is the behavior of a release without TLS. Stricter settings sort last.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct Settings {
    /// TLS on the peer and admin ports.
    pub members: MemberTlsStep,
    /// Whether clients need an identity.
    pub clients: Clients,
    /// TLS on the client port.
    pub client_tls: ClientTls,
}

impl Settings {
    /// The settings that a resource asks for.
    pub fn wanted(resource: &StorageCluster) -> Self {
        let has_store = resource.status.as_ref().is_some_and(|status| status.cluster_id.is_some());
        let unset = security::Clients::when_unset(has_store, recorded(resource).map(|status| status.clients));
        Self::of_spec(&resource.spec, unset.into())
    }

    /// The settings of a spec, with this value for an unset `security.clients`. The schema rejects contradictions. Without the schema, the stricter
    /// value wins.
    pub fn of_spec(spec: &StorageClusterSpec, unset: Clients) -> Self {
        let (clients, members) =
            (spec.security.clients.map_or(unset, Into::into), MemberTlsStep::from(spec.tls.members));
        match (clients, ClientTls::from(spec.tls.clients.unwrap_or_default())) {
            (Clients::Authenticated, tls) => {
                Self { members: MemberTlsStep::Required, clients, client_tls: tls.max(ClientTls::Optional) }
            }
            (_, client_tls @ ClientTls::Required) => {
                Self { members: members.max(MemberTlsStep::Accept), clients, client_tls }
            }
            (_, client_tls) => Self { members, clients, client_tls },
        }
    }

    /// Whether they reject a client that a release without TLS would serve.
    pub fn restrict_clients(self) -> bool {
        self.clients == Clients::Authenticated || self.client_tls == ClientTls::Required
    }

    /// The part of these settings that is valid at another step.
    pub(crate) fn at_step(self, members: MemberTlsStep) -> Self {
        let clients = if members == MemberTlsStep::Required { self.clients } else { Clients::Open };
        let strictest = if members == MemberTlsStep::Off { ClientTls::Optional } else { ClientTls::Required };
        Self { members, clients, client_tls: self.client_tls.min(strictest) }
    }

    pub(crate) fn of_policy(policy: &Policy) -> Self {
        Self { members: policy.tls.members, clients: policy.clients, client_tls: policy.tls.clients }
    }

    pub(crate) fn write_to(self, policy: &mut Policy) {
        (policy.clients, policy.tls) = (self.clients, Tls { clients: self.client_tls, members: self.members });
    }
}

/// Whether the store is known to have members of 0.4.0. A new store has the level 0 for a moment.
pub(crate) fn has_older_members(resource: &StorageCluster) -> bool {
    const UPDATED_LEVEL: i32 = 17;
    resource.status.as_ref().and_then(|status| status.format_level).is_some_and(|it| (1..UPDATED_LEVEL).contains(&it))
}

/// `status.security`, if it describes an existing store.
pub(crate) fn recorded(resource: &StorageCluster) -> Option<&SecurityStatus> {
    resource.status.as_ref().filter(|status| status.cluster_id.is_some())?.security.as_ref()
}

/// The newest policy version that the status or a member reports, with its settings.
pub(crate) fn newest(
    resource: &StorageCluster,
    reports: impl Iterator<Item = MemberSecurity>,
) -> Option<(u64, Settings)> {
    let recorded = recorded(resource).map(|status| {
        let (members, client_tls) = (status.tls_members.into(), status.tls_clients.into());
        (
            u64::try_from(status.policy_version).unwrap_or_default(),
            Settings { members, clients: status.clients.into(), client_tls },
        )
    });
    let reported = reports.map(|MemberSecurity { policy_version, clients, tls, .. }| {
        (policy_version, Settings { members: tls.members, clients, client_tls: tls.clients })
    });
    reported.chain(recorded).max()
}

/// The settings that a new pod uses until it has the policy: those of the store, or those of the spec for a new store. With `adopts`, the
/// pods get the volumes of an earlier store, which stays open if it was.
///
/// `None`: the pod gets no certificate. There is none, and the store does not need one, so the pod must not wait for it.
pub fn for_new_pods(
    resource: &StorageCluster,
    adopts: bool,
    reports: impl Iterator<Item = MemberSecurity>,
) -> Option<Settings> {
    let status = resource.status.as_ref();
    let settings = match newest(resource, reports) {
        Some((_, settings)) => settings,
        None if status.is_some_and(|status| status.cluster_id.is_some()) => Settings::default(),
        None if adopts => Settings::of_spec(&resource.spec, Clients::Open),
        None => Settings::wanted(resource),
    };
    let lacks_certificate =
        status.and_then(|status| status.security.as_ref()).is_some_and(|it| it.ca_expires.is_none());
    (settings.members != MemberTlsStep::Off || !lacks_certificate).then_some(settings)
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn every_spec_is_a_valid_policy_at_every_step() {
        for (clients, tls) in
            Clients::ALL.iter().flat_map(|clients| ClientTls::ALL.iter().map(move |tls| (clients, tls)))
        {
            for members in MemberTlsStep::ALL {
                let spec = json!({"security": {"clients": clients}, "tls": {"clients": tls, "members": members}});
                let wanted = Settings::of_spec(&serde_json::from_value(spec).unwrap(), Clients::Open);
                assert_eq!(wanted.at_step(wanted.members), wanted);
                for step in MemberTlsStep::ALL {
                    let mut policy = Policy::default();
                    wanted.at_step(*step).write_to(&mut policy);
                    assert_eq!(policy.validate(), Ok(()), "{wanted:?} at {step}");
                }
            }
        }
    }
}
