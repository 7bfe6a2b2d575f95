//! Certificates and CAs: renewal, rotation, lost Secrets, cert-manager.

use std::collections::VecDeque;

use annulus_crds::annotations;
use annulus_tls::issue::{Authority, Validity};
use k8s_openapi::api::core::v1::{ConfigMap, Secret};
use kube::ResourceExt;
use serde_json::{Value, from_value, json};

use crate::access::put_secret;
use crate::member_security::Files;
use crate::nodes::NAMESPACE;
use crate::scene::{OPERATOR_NAMESPACE, Scene};
use crate::share;

const CA_SECRET: &str = "annulus-ca.demo.default";
const MEMBER_NAME: &str = "demo-members.default.svc";
const DAY_S: i64 = 86_400;

fn files(scene: &Scene) -> Files {
    Files::read(&scene.cluster).unwrap()
}

fn published(scene: &Scene) -> String {
    scene.cluster.get::<ConfigMap>(NAMESPACE, "demo-ca").unwrap().data.unwrap()["ca.crt"].clone()
}

/// Runs until the old CA is gone. At all times, each member must be trusted by all members, and by clients with a bundle of 90 s ago.
pub async fn rotate(scene: &mut Scene) {
    let (old, pods) = (files(scene), scene.pod_uids());
    let mut bundles = VecDeque::from(vec![published(scene); 10]);
    for _ in 0..80 {
        scene.cluster.advance(9);
        scene.round().await;
        if scene.session.is_cut() {
            scene.replace_operator();
        }
        bundles.pop_front();
        bundles.push_back(published(scene));
        let members: Vec<Files> = scene.nodes.security().files.values().cloned().collect();
        let all = || members.iter().map(|files| &files.bundle).chain([&bundles[0], &bundles[9]]);
        assert!(members.iter().all(|files| all().all(|bundle| files.is_trusted_by(bundle))));
        if members.iter().all(|files| !old.is_trusted_by(&files.bundle)) {
            scene.replace_operator();
            scene.until_secure().await;
            return assert_eq!((scene.pod_uids(), published(scene)), (pods, files(scene).bundle));
        }
    }
    panic!("the rotation did not finish: {:#?}", scene.security_status());
}

#[tokio::test]
async fn a_certificate_is_renewed_after_two_thirds_and_for_new_names() {
    let mut scene = Scene::secured(json!({})).await;
    let (first, pods) = (files(&scene), scene.pod_uids());
    for name in [
        "demo",
        "demo.default",
        "demo.default.svc.cluster.local",
        MEMBER_NAME,
        "*.demo-members.default.svc",
        "localhost",
    ] {
        assert!(first.certificate().has_name(name), "{name}");
    }
    scene.skip(59 * DAY_S).await;
    assert_eq!(files(&scene), first);
    scene.skip(DAY_S).await;
    assert!(files(&scene).pair.key != first.pair.key && files(&scene).bundle == first.bundle);
    assert!(scene.pods().iter().all(|pod| pod.annotations().contains_key(annotations::CERTIFICATES)));
    scene.change(json!({"tls": {"extraNames": ["store.example"]}}));
    scene.until_secure().await;
    assert!(files(&scene).certificate().has_name("store.example"));
    assert_eq!(scene.pod_uids(), pods);
}

#[tokio::test]
async fn a_rotation_keeps_trust_when_the_operator_stops_after_any_write() {
    let mut scene = Scene::secured(json!({})).await;
    for writes in (1..=36).filter(|writes| share::includes(writes + 13, 16)) {
        scene.annotate(annotations::ROTATE_CA, &writes.to_string());
        scene.session.cut_after(writes);
        rotate(&mut scene).await;
    }
}

#[tokio::test]
async fn an_old_or_lost_ca_is_replaced_with_an_overlap() {
    let mut scene = Scene::secured(json!({"tls": {"caLifetime": "3d"}})).await;
    scene.skip(2 * DAY_S - 200).await;
    assert_eq!(scene.security_status().ca_rotation, None);
    rotate(&mut scene).await;
    scene.cluster.remove::<Secret>(OPERATOR_NAMESPACE, CA_SECRET).unwrap();
    scene.replace_operator();
    rotate(&mut scene).await;
}

#[tokio::test(start_paused = true)]
async fn a_rotation_waits_for_a_member_that_does_not_respond() {
    let mut scene = Scene::secured(json!({})).await;
    let (before, lost) = (files(&scene), scene.pods()[0].name_any());
    scene.nodes.security().frozen.insert(lost.clone());
    scene.annotate(annotations::ROTATE_CA, "now");
    scene.skip(0).await;
    scene.skip(300).await;
    assert_eq!(files(&scene).pair, before.pair);
    assert_eq!(scene.security_status().message, format!("the CA rotation is waiting for {lost}"));
    scene.nodes.security().frozen.clear();
    rotate(&mut scene).await;
}

#[tokio::test]
async fn a_deleted_or_damaged_secret_returns_with_the_same_ca() {
    let mut scene = Scene::secured(json!({})).await;
    let (bundle, pods) = (published(&scene), scene.pod_uids());
    scene.cluster.remove::<ConfigMap>(NAMESPACE, "demo-ca").unwrap();
    for key in [None, Some("tls.key"), Some("ca.crt")] {
        match key {
            Some(key) => {
                drop(scene.cluster.patch::<Secret>(NAMESPACE, "demo-tls", &json!({"data": {key: "eA=="}})).unwrap())
            }
            None => scene.cluster.remove::<Secret>(NAMESPACE, "demo-tls").unwrap(),
        }
        scene.skip(60).await;
        let now = files(&scene);
        assert!(now.pair.is_matching() && now.is_trusted_by(&bundle) && now.bundle == bundle, "{key:?}");
    }
    assert_eq!((published(&scene), scene.pod_uids()), (bundle, pods));
}

#[tokio::test]
async fn a_deleted_store_leaves_no_key_and_returns_with_a_new_ca() {
    let mut scene =
        Scene::secured(json!({"security": {"clients": "Authenticated"}, "access": {"namespaces": ["a"]}})).await;
    let (before, id) = (files(&scene), scene.status().cluster_id);
    scene.delete();
    scene.until("the deletion", |scene| scene.resource().is_none()).await;
    scene.cluster.settle();
    assert!(scene.cluster.list::<Secret>(None).is_empty() && scene.cluster.list::<ConfigMap>(None).is_empty());
    scene.cluster.create(&scene.created).unwrap();
    scene.until_secure().await;
    assert!(scene.status().cluster_id == id && !before.is_trusted_by(&published(&scene)));
}

/// Writes the Secrets of all Certificates with a new CA.
async fn issue(scene: &Scene) -> String {
    let authority = Authority::new("company", Validity::starting(scene.cluster.now_seconds(), DAY_S)).unwrap();
    issue_from(scene, &authority, true).await;
    authority.0.certificate
}

/// Writes the Secrets of the Certificates, as cert-manager would.
pub async fn issue_from(scene: &Scene, authority: &Authority, with_users: bool) {
    let validity = Validity::starting(scene.cluster.now_seconds(), DAY_S);
    let request =
        http::Request::get("/apis/cert-manager.io/v1/namespaces/default/certificates").body(Vec::new()).unwrap();
    let list: Value = scene.cluster.client().request(request).await.unwrap();
    for spec in list["items"].as_array().unwrap().iter().map(|item| &item["spec"]) {
        let names: Vec<String> = from_value(spec["dnsNames"].clone()).unwrap_or_default();
        let pair = match names.first() {
            Some(name) => authority.member(name, &names, validity).unwrap(),
            None if with_users => authority.user(spec["commonName"].as_str().unwrap(), validity).unwrap(),
            None => continue,
        };
        let mut metadata = spec["secretTemplate"].clone();
        metadata["name"] = spec["secretName"].clone();
        put_secret(
            &scene.cluster,
            &metadata,
            &[("tls.crt", &pair.certificate), ("tls.key", &pair.key), ("ca.crt", &authority.0.certificate)],
        );
    }
}

#[tokio::test]
async fn changes_to_and_from_cert_manager_and_of_its_ca_have_an_overlap() {
    let mut scene = Scene::secured(json!({})).await;
    scene.change(json!({"tls": {"issuerRef": {"name": "company"}}}));
    scene.replace_operator();
    assert!(scene.until_waiting_for("CertificatePending").await.contains("demo-tls-member"));
    assert!(scene.nodes.security().credentials.connector.is_some());
    for _ in 0..2 {
        let ca = issue(&scene).await;
        rotate(&mut scene).await;
        assert_eq!(published(&scene), ca);
    }
    scene.cluster.take_writes();
    scene.skip(60).await;
    assert!(scene.cluster.take_writes().iter().all(|write| write.subresource == "status"));
    scene.change(json!({"tls": {"issuerRef": null}}));
    rotate(&mut scene).await;
}
