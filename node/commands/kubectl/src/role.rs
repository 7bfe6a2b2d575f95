//! The role of a store in `kube status`.

use annulus_crds::StorageClusterStatus;
use annulus_crds::standby::Role;
use k8s_openapi::jiff::Timestamp;

use crate::operator::ago;

/// Describes a standby, a promotion and a switchover. A primary needs no line.
pub(crate) fn lines(status: &StorageClusterStatus, now: Timestamp) -> Vec<String> {
    let role = status.role.as_ref().filter(|role| role.name != Role::Primary).map(|role| {
        let point = role.last_point.as_ref().and_then(|time| time.parse::<Timestamp>().ok());
        match point.zip(role.primary.as_ref()) {
            Some((time, primary)) => format!("role: Standby of {primary}; last point {time}{}", ago(time, now)),
            None => format!("role: {:?}", role.name),
        }
    });
    let standby = status.standby.as_ref().map(|it| format!("standby: {}: {}", it.phase, it.message));
    let hand_over = status.hand_over.as_ref().map(|it| format!("hand-over: {}: {}", it.phase, it.message));
    [role, standby, hand_over].into_iter().flatten().collect()
}

/// Returns the reason why a former primary rejects writes, although its members are ready.
pub(crate) fn closure(status: Option<&StorageClusterStatus>) -> Option<&'static str> {
    match status?.role.as_ref()?.name {
        Role::Primary | Role::Standby => None,
        Role::HandingOver => Some("it rejects writes for a switchover"),
        Role::HandedOver => Some("it has handed over to its standby"),
        Role::Replaced => Some("its standby was promoted without the last writes"),
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn a_standby_has_its_point_and_a_replaced_store_fails() {
        let status = |role| serde_json::from_value::<StorageClusterStatus>(json!({"role": role})).unwrap();
        let standby = status(json!({"name": "Standby", "primary": "6f1c", "lastPoint": "2027-01-01T10:00:00Z"}));
        let now = "2027-01-01T10:05:00Z".parse().unwrap();
        assert!(lines(&standby, now)[0].starts_with("role: Standby of 6f1c; last point 2027-01-01T10:00:00Z (5"));
        assert!(closure(Some(&standby)).is_none() && closure(Some(&status(json!({"name": "Replaced"})))).is_some());
        assert!(lines(&status(json!({"name": "Primary"})), now).is_empty());
    }
}
