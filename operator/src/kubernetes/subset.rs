//! Compares a wanted object with an existing one, so that the operator writes only what differs.

use serde_json::Value;

/// Lists that can contain items of other field managers. An apply keeps those items, so the comparison ignores them. As
/// a result, a later release cannot remove one of our items by omitting it.
const SHARED_LISTS: [&[&str]; 2] = [&["spec", "ports"], &["metadata", "ownerReferences"]];

/// Returns whether `wanted` is a subset of `existing`, which may also contain defaults and fields of other managers.
pub fn is_within(wanted: &Value, existing: &Value) -> bool {
    is_within_at(&mut Vec::new(), wanted, existing)
}

fn is_within_at<'a>(path: &mut Vec<&'a str>, wanted: &'a Value, existing: &Value) -> bool {
    match (wanted, existing) {
        (Value::Object(wanted), Value::Object(existing)) => wanted.iter().all(|(key, value)| match existing.get(key) {
            Some(other) => {
                path.push(key);
                let is_within = is_within_at(path, value, other);
                path.pop();
                is_within
            }
            None => value.is_null() || value.as_object().is_some_and(serde_json::Map::is_empty),
        }),
        (Value::Array(wanted), Value::Array(existing)) if SHARED_LISTS.contains(&path.as_slice()) => {
            wanted.iter().all(|item| existing.iter().any(|other| is_within_at(path, item, other)))
        }
        (Value::Array(wanted), Value::Array(existing)) => {
            wanted.len() == existing.len() && wanted.iter().zip(existing).all(|(a, b)| is_within_at(path, a, b))
        }
        (wanted, existing) => wanted == existing,
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::is_within;

    #[test]
    fn defaults_are_ignored_and_missing_fields_are_differences() {
        let existing = json!({"spec": {"ports": [{"port": 1, "protocol": "TCP"}], "type": "ClusterIP"}, "status": {}});
        assert!(is_within(&json!({"spec": {"ports": [{"port": 1}]}, "status": {"x": {}}}), &existing));
        assert!(is_within(&json!({"spec": {"selector": null}}), &existing));
        for wanted in [
            json!({"spec": {"ports": [{"port": 2}]}}),
            json!({"spec": {"ports": [{"port": 1}, {"port": 2}]}}),
            json!({"spec": {"ports": [{"port": 1, "protocol": "UDP"}]}}),
            json!({"spec": {"selector": {"a": "b"}}}),
        ] {
            assert!(!is_within(&wanted, &existing), "{wanted}");
        }
    }

    #[test]
    fn extra_items_are_ignored_only_in_shared_lists() {
        let existing = json!([{"port": 2, "name": "theirs"}, {"port": 1, "name": "ours"}]);
        let wanted = json!([{"port": 1, "name": "ours"}]);
        assert!(is_within(&json!({"spec": {"ports": wanted}}), &json!({"spec": {"ports": existing}})));
        let of_policy = |ports| json!({"spec": {"ingress": [{"ports": ports}]}});
        assert!(!is_within(&of_policy(wanted), &of_policy(existing)));
    }
}
