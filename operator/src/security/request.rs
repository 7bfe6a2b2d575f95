//! Derives the names and lifetimes of certificates from the spec. Pure.

use std::sync::Arc;

use annulus_crds::StorageCluster;
use annulus_crds::security::{Tls, member_name};

use super::blocker::{Blocker, Reason};

const DAY_S: i64 = 86_400;
const MAX_LIFETIME_S: i64 = 3650 * DAY_S;

#[derive(Debug)]
pub(super) struct Request {
    pub(super) member_name: String,
    /// All names and addresses in the members' certificate.
    pub(super) names: Vec<String>,
    pub(super) lifetime_s: i64,
    pub(super) ca_lifetime_s: i64,
    /// Whether the store may have clients of etcd, which keep an old CA.
    pub(super) has_keyspaces: bool,
    /// The store whose CA this one uses, because both have the same applications.
    pub(super) ca_owner: Option<Arc<StorageCluster>>,
}

impl Request {
    /// Adds the names of another store's Service. The name that identifies its members stays with them.
    pub(super) fn with_alias(mut self, alias: Option<&str>, namespace: &str) -> Self {
        let suffixes = [
            format!(".{namespace}.svc"),
            format!(".{namespace}.svc.cluster.local"),
            format!(".{namespace}"),
            String::new(),
        ];
        self.names
            .extend(alias.into_iter().flat_map(|alias| suffixes.iter().map(move |suffix| format!("{alias}{suffix}"))));
        self
    }

    /// A lifetime outside its range is replaced by the nearest valid one, and reported.
    pub(super) fn new(cluster: &str, namespace: &str, tls: &Tls, blockers: &mut Vec<Blocker>) -> Self {
        let mut lifetime = |field: &str, text: Option<&str>, min_s: i64, default_s: i64| {
            let given_s = text.map_or(Some(default_s), seconds);
            let used_s = given_s.unwrap_or(default_s).clamp(min_s, MAX_LIFETIME_S);
            if given_s != Some(used_s) {
                let (min, used) = (min_s / 60, used_s / 60);
                let message = format!("spec.tls.{field} must be from {min}m to 3650d; the operator uses {used}m");
                blockers.push(Reason::InvalidSpec.because(message));
            }
            used_s
        };
        let min_s = if tls.issuer_ref.is_some() { 3600 } else { 600 };
        let mut lifetime_s = lifetime("certificateLifetime", tls.certificate_lifetime.as_deref(), min_s, 90 * DAY_S);
        let ca_lifetime_s = lifetime("caLifetime", tls.ca_lifetime.as_deref(), 1800, MAX_LIFETIME_S);
        let member_name = member_name(cluster, namespace);
        let services = [member_name.clone(), format!("*.{member_name}"), format!("{cluster}.{namespace}.svc")];
        let mut names: Vec<String> =
            services.iter().flat_map(|name| [name.clone(), format!("{name}.cluster.local")]).collect();
        names.extend([format!("{cluster}.{namespace}"), cluster.to_owned()]);
        if tls.issuer_ref.is_none() {
            // For `kubectl port-forward`.
            names.extend(["localhost", "127.0.0.1", "::1"].map(str::to_owned));
            // A CA signs during two thirds of its lifetime, so no certificate outlives its CA.
            lifetime_s = lifetime_s.min(ca_lifetime_s / 3);
        }
        names.extend(tls.extra_names.iter().cloned());
        Self { member_name, names, lifetime_s, ca_lifetime_s, has_keyspaces: false, ca_owner: None }
    }
}

fn seconds(text: &str) -> Option<i64> {
    let mut units = [('m', 60), ('h', 3600), ('d', DAY_S)].into_iter();
    units.find_map(|(unit, unit_s)| text.strip_suffix(unit)?.parse::<i64>().ok()?.checked_mul(unit_s))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_lifetime_outside_its_range_is_replaced_and_reported() {
        for (text, lifetime_s, reports) in
            [("2h", 7200, 0), ("0m", 600, 1), ("soon", 90 * DAY_S, 1), ("9999999d", MAX_LIFETIME_S / 3, 1)]
        {
            let (tls, mut blockers) =
                (Tls { certificate_lifetime: Some(text.to_owned()), ..Tls::default() }, Vec::new());
            let request = Request::new("demo", "stores", &tls, &mut blockers);
            assert_eq!((request.lifetime_s, blockers.len()), (lifetime_s, reports), "{text}");
        }
    }
}
