//! Evaluates the schema's validation rules as the API server would, without a cluster.

use annulus_crds::{StorageAccess, StorageBackup, StorageBackupSchedule, StorageCluster, StorageKeyspace};
use kube::core::cel::{validate_cel, validate_cel_update};
use serde_json::{Value, json};

fn cluster(spec: Value) -> StorageCluster {
    serde_json::from_value(json!({
        "apiVersion": "annulus.dev/v1alpha1", "kind": "StorageCluster", "metadata": {"name": "demo"}, "spec": spec,
    }))
    .unwrap()
}

/// Returns the validation errors for a new resource, or an empty string if it is valid.
fn create_errors(spec: Value) -> String {
    validate_cel(&cluster(spec)).err().map(|errors| format!("{errors:?}")).unwrap_or_default()
}

fn update_errors(from: Value, to: Value) -> String {
    validate_cel_update(&cluster(to), &cluster(from)).err().map(|errors| format!("{errors:?}")).unwrap_or_default()
}

#[test]
fn an_empty_spec_defaults_to_three_members() {
    let spec = cluster(json!({})).spec;
    assert_eq!((spec.replicas, spec.replication_factor, spec.partitions, &*spec.storage.size), (3, 3, 128, "10Gi"));
    assert_eq!(create_errors(json!({})), "");
}

#[test]
fn invalid_specs_are_rejected_with_a_reason() {
    for (spec, reason) in [
        (json!({"replicas": 2}), "below replicationFactor"),
        (json!({"replicas": 4, "replicationFactor": 4}), "odd"),
        (json!({"partitions": 100}), "power of two"),
        (json!({"storage": {"size": "1Mi"}}), "at least 64Mi"),
        (json!({"security": {"clients": "Authenticated"}, "tls": {"members": "Connect"}}), "needs TLS"),
        (json!({"security": {"clients": "Authenticated"}, "tls": {"clients": "Off"}}), "needs TLS"),
        (json!({"tls": {"clients": "Required", "members": "Off"}}), "needs certificates"),
        (json!({"access": {"limits": {"a": [{"keys": "a/", "can": ["hold"]}]}}}), "rights on keys"),
        (json!({"restore": {}}), "either backup or source"),
        (json!({"restore": {"backup": "b", "name": "n"}}), "need source"),
        (json!({"restore": {"source": {}}}), "either url or volume"),
        (json!({"restore": {"source": {"url": "/folder"}}}), "url must be"),
        (json!({"finalBackup": {"destination": {"volume": {"claimName": "c", "path": "a/../b"}}}}), "must be relative"),
    ] {
        let refusal = create_errors(spec.clone());
        assert!(refusal.contains(reason), "{spec}: {refusal}");
    }
}

#[test]
fn the_schema_and_the_store_reject_the_same_access_rules() {
    let (user, read) = (json!({"user": "alice"}), json!({"keys": "", "can": ["read"]}));
    for (subject, grant, reason) in [
        (&json!({}), &read, "either serviceAccount or user"),
        (&json!({"user": "alice", "serviceAccount": "app"}), &read, "either serviceAccount or user"),
        (&json!({"user": "alice", "namespace": "a"}), &read, "no namespace"),
        (&user, &json!({"keys": "", "locks": "", "can": ["read"]}), "either keys or locks"),
        (&user, &json!({"keys": "", "can": ["admin"]}), "rights on keys"),
        (&user, &json!({"locks": "", "can": ["write"]}), "rights on locks"),
        (&user, &json!({"can": ["read"]}), "require a prefix in keys"),
    ] {
        let spec = json!({"cluster": "demo", "subjects": [subject], "allow": [grant]});
        let access = StorageAccess::new("rule", serde_json::from_value(spec).unwrap());
        let errors = format!("{:?}", validate_cel(&access));
        assert!(errors.contains(reason) && access.spec.rule("default").is_err(), "{subject} {grant}: {errors}");
    }
}

#[test]
fn only_mutable_fields_can_be_changed() {
    let old = json!({"replicas": 5, "storage": {"size": "2Gi", "storageClassName": "fast"}});
    for (field, value, reason) in [
        ("replicationFactor", json!(7), "replicas is below replicationFactor"),
        ("partitions", json!(64), "partitions can't be changed"),
    ] {
        let mut new = old.clone();
        new[field] = value;
        let refusal = update_errors(old.clone(), new);
        assert!(refusal.contains(reason), "{field}: {refusal}");
    }
    for (field, value) in [
        ("storage", json!({"size": "2048Mi", "storageClassName": "fast"})),
        ("storage", json!({"size": "3Gi", "storageClassName": "fast"})),
        ("storage", json!({"size": "2Gi", "storageClassName": "slow"})),
        ("storage", json!({"size": "2Gi"})),
        ("replicas", json!(3)),
        ("replicationFactor", json!(5)),
        ("replicationFactor", json!(1)),
        ("image", json!("annulus/node:2")),
        ("paused", json!(true)),
        ("hibernate", json!(true)),
    ] {
        let mut new = old.clone();
        new[field] = value;
        assert_eq!(update_errors(old.clone(), new), "", "{field}");
    }
}

#[test]
fn storage_size_can_be_reduced_below_the_size_of_the_volumes() {
    let of_size = |size: &str, volumes: Option<&str>| {
        let mut cluster = cluster(json!({"storage": {"size": size}}));
        let status = volumes.map(|size| serde_json::from_value(json!({"volumeSize": size})).unwrap());
        cluster.status = status;
        cluster
    };
    let refusal = |size: &str, volumes: Option<&str>| {
        let (new, old) = (of_size(size, volumes), of_size("100Gi", volumes));
        validate_cel_update(&new, &old).err().map(|errors| format!("{errors:?}")).unwrap_or_default()
    };
    assert!(refusal("63Mi", Some("10Gi")).contains("at least 64Mi"));
    for (size, volumes) in
        [("9Gi", Some("10Gi")), ("10Gi", Some("10Gi")), ("20Gi", Some("10Gi")), ("200Gi", Some("100Gi")), ("1Gi", None)]
    {
        assert_eq!(refusal(size, volumes), "", "{size} {volumes:?}");
    }
}

#[test]
fn a_standby_has_no_fields_that_would_act_after_its_promotion() {
    let standby = |promote: &str| json!({"from": {"url": "s3://b/p"}, "promote": promote});
    assert!(validate_cel(&cluster(json!({"standby": standby("Forced"), "alias": "other"}))).is_ok());
    for (spec, reason) in [
        (json!({"standby": standby("Planned"), "handOver": {"schedule": "nightly"}}), "can't be combined"),
        (json!({"standby": standby("Planned"), "restore": {"backup": "last"}}), "can't be combined"),
        (json!({"standby": standby("Separate"), "alias": "other"}), "remove alias"),
        (json!({"alias": "other-members"}), "must not end in -members"),
    ] {
        let errors = format!("{:?}", validate_cel(&cluster(spec)));
        assert!(errors.contains(reason), "{errors}");
    }
}

#[test]
fn the_maximum_of_automatic_growth_is_at_least_the_size() {
    for (max, is_valid) in [("9Gi", false), ("10Gi", true), ("1Pi", true), ("2Pi", false)] {
        let storage = json!({"size": "10Gi", "autoGrow": {"maxSize": max}});
        assert_eq!(validate_cel(&cluster(json!({"storage": storage}))).is_ok(), is_valid, "{max}");
    }
}

#[test]
fn invalid_service_names_are_rejected() {
    for (name, reason) in [
        ("1st", "begin with a letter"),
        ("demo-members", "must not end in -members"),
        ("a.b", "begin with a letter"),
        (&*"a".repeat(41), "40 characters"),
    ] {
        let mut cluster = cluster(json!({}));
        cluster.metadata.name = Some(name.to_owned());
        let refusal = format!("{:?}", validate_cel(&cluster).unwrap_err());
        assert!(refusal.contains(reason), "{name}: {refusal}");
    }
}

#[test]
fn a_restore_can_be_corrected_but_not_added_or_abandoned() {
    let restore = |name: &str| json!({"restore": {"backup": name}});
    assert!(update_errors(json!({}), restore("a")).contains("can't be added"));
    assert_eq!(update_errors(restore("a"), restore("b")), "");
    assert!(update_errors(restore("a"), json!({})).contains("can't be removed"));
    let status = Some(serde_json::from_value(json!({"restore": {"phase": "Completed"}})).unwrap());
    let restored = StorageCluster { status, ..cluster(json!({})) };
    assert!(validate_cel_update(&restored, &cluster(restore("a"))).is_ok());
}

#[test]
fn a_backup_keeps_its_place_but_can_get_other_credentials() {
    let backup = |destination: &Value| {
        StorageBackup::new("b", serde_json::from_value(json!({"cluster": "demo", "destination": destination})).unwrap())
    };
    let (url, volume) = (json!({"url": "s3://a/b"}), json!({"volume": {"claimName": "c"}}));
    for (old, new, is_valid) in [
        (&url, &json!({"url": "s3://a/b", "credentialsSecret": "s"}), true),
        (&volume, &volume, true),
        (&url, &json!({"url": "s3://a/c"}), false),
        (&url, &volume, false),
        (&volume, &url, false),
    ] {
        assert_eq!(validate_cel_update(&backup(new), &backup(old)).is_ok(), is_valid, "{old} to {new}");
    }
}

#[test]
fn a_schedule_needs_five_fields_and_a_retention() {
    for (times, retention, reason) in
        [("0 3 * *", json!({"count": 1}), "five fields"), ("@daily", json!({}), "needs count")]
    {
        let spec =
            json!({"cluster": "demo", "destination": {"url": "gs://a"}, "schedule": times, "retention": retention});
        let errors =
            format!("{:?}", validate_cel(&StorageBackupSchedule::new("s", serde_json::from_value(spec).unwrap())));
        assert!(errors.contains(reason), "{errors}");
    }
}

#[test]
fn a_keyspace_keeps_its_store_and_restores_from_one_source() {
    let keyspace = |spec: Value| StorageKeyspace::new("k", serde_json::from_value(spec).unwrap());
    let old = keyspace(json!({"cluster": "demo"}));
    assert!(validate_cel_update(&keyspace(json!({"cluster": "demo", "restore": {"backup": "b"}})), &old).is_ok());
    for (spec, reason) in [
        (json!({"cluster": "other"}), "cluster can't be changed"),
        (json!({"cluster": "demo", "restore": {"backup": "b", "schedule": "s"}}), "can't be combined"),
    ] {
        let errors = format!("{:?}", validate_cel_update(&keyspace(spec), &old));
        assert!(errors.contains(reason), "{errors}");
    }
}
