//! The policy version and the certificate of each member, for `annulus status` and `annulus security`.

use std::cmp::Reverse;

use annulus_access::{Clients, MemberSecurity, Tls};
use annulus_client::node::{Nodes, Status};
use annulus_client::{Error, Member, Ring};
use annulus_command::{output, ring};
use futures_util::future::join_all;
use serde_json::{Value, json};

/// A certificate is reported this long before it expires.
const EXPIRY_WARNING_S: i64 = 7 * 24 * 3600;

/// The result of a status request to each member. `Ok(None)`: its release has no security settings.
#[derive(Debug, Default)]
pub struct Reports(Vec<(String, Result<Option<MemberSecurity>, Error>)>);

impl Reports {
    /// Requests the status of all members concurrently.
    pub async fn collect(nodes: &Nodes, ring: &Ring) -> Self {
        let fetch = async |member: &Member| {
            let Some(address) = &member.admin_address else { return (member.name.clone(), Ok(None)) };
            // After the loss of a volume, the node at this address is not the member, and has no policy.
            let of_member = |status: Status| match status.id == member.id {
                true => Ok(status.security()),
                false => Err(Error::UnexpectedAnswer { reason: format!("the node at {address} has another id") }),
            };
            (member.name.clone(), nodes.status(address).await.and_then(of_member))
        };
        Self(join_all(ring::by_name(ring).into_iter().map(fetch)).await)
    }

    fn known(&self) -> impl Iterator<Item = (&String, &MemberSecurity)> {
        self.0.iter().filter_map(|(name, result)| Some((name, result.as_ref().ok()?.as_ref()?)))
    }

    /// Without a policy, members can have different settings. The weakest ones count.
    fn newest(&self) -> Option<&MemberSecurity> {
        self.known()
            .map(|(_, security)| security)
            .max_by_key(|it| (it.policy_version, Reverse((it.clients, it.tls.members, it.tls.clients))))
    }

    /// The settings in one line. `None` if the store has neither certificates nor a policy.
    pub fn summary(&self) -> Option<String> {
        let Some(newest) = self.newest() else {
            let is_denied = self.0.iter().any(|(_, result)| result.as_ref().is_err_and(Error::is_denied));
            return is_denied
                .then(|| "Policy versions and certificates are shown only with the right `admin`.".to_owned());
        };
        (newest.policy_version > 0 || newest.certificate.is_some()).then(|| settings_text(newest.clients, newest.tls))
    }

    /// Names the members whose policy is older than `version` or than that of another member.
    pub fn policy_warnings(&self, version: u64) -> Vec<String> {
        let version = self.newest().map_or(version, |newest| newest.policy_version.max(version));
        let mut warnings = Vec::new();
        for (name, MemberSecurity { policy_version, clients, tls, .. }) in self.known() {
            if version == 0 && self.newest().is_some_and(|weakest| (weakest.clients, weakest.tls) != (*clients, *tls)) {
                warnings.push(format!(
                    "{name} was started with stricter settings than other members. Remove its --clients, --tls-clients and \
                     --tls-members, and use `annulus security set`."
                ));
            }
            if *policy_version < version {
                warnings.push(format!(
                    "{name} uses version {policy_version} of the policy instead of {version}. Check its connection to the other members."
                ));
            }
        }
        warnings
    }

    /// Returns [`Self::policy_warnings`], and names the members whose certificates have a problem.
    pub fn warnings(&self, version: u64, now_s: i64) -> Vec<String> {
        let mut warnings = self.policy_warnings(version);
        for (name, MemberSecurity { problem, expires_at, .. }) in self.known() {
            if let Some(problem) = problem {
                warnings.push(format!("{name} has a certificate problem: {problem}"));
            } else if let Some(expiry) = expires_at.filter(|at| *at < now_s + EXPIRY_WARNING_S).map(output::date) {
                warnings.push(format!(
                    "The certificate of {name}, or its CA, expires at {expiry}. `annulus certs` renews the certificate."
                ));
            }
        }
        warnings.extend(self.failed_handshakes());
        warnings
    }

    /// Names the members with which this command can't use TLS.
    pub fn failed_handshakes(&self) -> Vec<String> {
        let mut warnings = Vec::new();
        for (name, result) in &self.0 {
            if let Err(error @ Error::Unavailable { reason, .. }) = result
                && error.is_tls_failure()
            {
                warnings.push(format!("{name} has a certificate problem: {reason}"));
            }
        }
        warnings
    }

    /// An object with a field for each member that has reported its settings.
    pub fn to_json(&self) -> Value {
        self.known().map(|(name, security)| (name.clone(), json!(security))).collect()
    }

    pub(crate) fn table(&self) -> Vec<String> {
        let rows = self.0.iter().map(|(name, result)| match result {
            Ok(Some(MemberSecurity { policy_version, plain_links, expires_at, authorities, .. })) => {
                let expiry = expires_at.map_or_else(|| "no certificate".to_owned(), output::date);
                let trusted: Vec<String> = authorities.iter().map(|fingerprint| format!("{fingerprint:.8}")).collect();
                vec![name.clone(), policy_version.to_string(), plain_links.to_string(), expiry, trusted.join(",")]
            }
            Ok(None) => vec![name.clone(), "older release".to_owned()],
            Err(Error::UnexpectedAnswer { .. }) => vec![name.clone(), "another node responds".to_owned()],
            Err(_) => vec![name.clone(), "no response".to_owned()],
        });
        output::table(
            &["member", "policy", "peer links without TLS", "certificate expires", "trusted CAs"],
            &[1, 2],
            &rows.collect::<Vec<_>>(),
        )
    }
}

/// Formats the three settings as one line.
pub(crate) fn settings_text(clients: Clients, tls: Tls) -> String {
    format!("clients: {clients}, tls.clients: {}, tls.members: {}", tls.clients, tls.members)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn one_strict_member_does_not_hide_an_open_store() {
        let open = MemberSecurity { certificate: Some(String::new()), ..MemberSecurity::default() };
        let strict = MemberSecurity { clients: Clients::Authenticated, ..open.clone() };
        let reports = Reports(vec![("a".to_owned(), Ok(Some(open))), ("b".to_owned(), Ok(Some(strict)))]);
        assert!(reports.summary().unwrap().contains("Open"));
        assert!(reports.warnings(0, 0)[0].starts_with("b was started with stricter"));
    }

    #[test]
    fn members_with_an_old_policy_or_a_certificate_problem_are_named() {
        let healthy =
            MemberSecurity { policy_version: 4, expires_at: Some(EXPIRY_WARNING_S), ..MemberSecurity::default() };
        let failed =
            |reason: &str| Err(Error::Unavailable { reason: reason.to_owned(), overloaded: false, attempts: 1 });
        let results = [
            Ok(Some(MemberSecurity { policy_version: 3, ..healthy.clone() })),
            Ok(Some(MemberSecurity { problem: Some("the key is damaged".to_owned()), ..healthy.clone() })),
            Ok(Some(MemberSecurity { expires_at: Some(60), ..healthy.clone() })),
            failed("TLS failed: the certificate expired"),
            failed("no connection (refused)"),
            Ok(Some(healthy)),
            Ok(None),
        ];
        let reports = Reports((1..).map(|number| format!("node-{number}")).zip(results).collect());
        let expected = [
            "node-1 uses version 3 of the policy instead of 4. Check its connection to the other members.",
            "node-2 has a certificate problem: the key is damaged",
            "The certificate of node-3, or its CA, expires at 1970-01-01T00:01:00Z. `annulus certs` renews the certificate.",
            "node-4 has a certificate problem: TLS failed: the certificate expired",
        ];
        assert_eq!(reports.warnings(0, 0), expected);
    }
}
