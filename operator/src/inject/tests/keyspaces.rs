//! Pods that name a StorageKeyspace.

use annulus_crds::inject::{ETCD_PORT, INJECT, KEYSPACE};
use serde_json::{Value, json};

use super::{NAMESPACE, outcome, pod, read, rules};
use crate::inject::keyspace;
use crate::inject::patch::{Found, Outcome};
use crate::inject::request::{Requested, Store};

fn decided(pod: &Value) -> Outcome {
    outcome(&rules(), &read(pod), None, Found::Plain)
}

#[test]
fn the_sidecar_gets_a_token_and_the_keyspace_of_the_pods_namespace() {
    let mut pod = pod(json!({KEYSPACE: "db"}), json!({}));
    let Outcome::Patched(steps) = decided(&pod) else { panic!("no patch") };
    json_patch::patch(&mut pod, &serde_json::from_value::<json_patch::Patch>(json!(steps)).unwrap()).unwrap();
    let arguments = pod["spec"]["initContainers"][0]["args"].to_string();
    for part in
        ["https://demo.stores.svc:7070", "--token-file", r#""--keyspace","shop.db","--etcd-listen","127.0.0.1:2379""#]
    {
        assert!(arguments.contains(part), "{arguments}");
    }
    assert_eq!(decided(&pod), Outcome::Untouched(None));
    pod["metadata"]["annotations"][KEYSPACE] = json!("another");
    assert!(matches!(decided(&pod), Outcome::Refused(refusal) if refusal.0.contains("the requested keyspace")));
}

#[test]
fn a_wrong_name_or_a_port_in_use_is_rejected() {
    for (annotations, container, expected) in [
        (json!({KEYSPACE: "other/db"}), json!({}), "must be the name of a StorageKeyspace"),
        (json!({KEYSPACE: "db", ETCD_PORT: "7070"}), json!({}), "another port of the sidecar"),
        (json!({KEYSPACE: "db"}), json!({"ports": [{"containerPort": 2379}]}), ETCD_PORT),
    ] {
        let outcome = decided(&pod(annotations, container));
        assert!(matches!(&outcome, Outcome::Refused(refusal) if refusal.0.contains(expected)), "{outcome:?}");
    }
    assert!(matches!(decided(&pod(json!({KEYSPACE: "db", INJECT: "false"}), json!({}))), Outcome::Untouched(Some(_))));
}

#[test]
fn the_resource_decides_the_store_and_the_service_accounts() {
    let store = |name: &str| Store { name: name.to_owned(), namespace: "stores".to_owned() };
    let check = |accounts: Value, other| {
        let spec = json!({"cluster": "demo.stores", "serviceAccounts": accounts});
        keyspace::store(NAMESPACE, &read(&pod(json!({}), json!({}))), "db", &spec, &other).map_err(|refusal| refusal.0)
    };
    assert_eq!(check(Value::Null, Requested::Nothing(None)), Ok(store("demo")));
    assert_eq!(check(json!(["default"]), Requested::Cluster(store("demo"))), Ok(store("demo")));
    assert!(check(json!([]), Requested::Nothing(None)).unwrap_err().contains("spec.serviceAccounts"));
    assert!(check(Value::Null, Requested::Cluster(store("other"))).unwrap_err().contains("serves one store"));
}
