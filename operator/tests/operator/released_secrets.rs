//! The operator continues with the Secrets of release 0.1.0, and writes the same format. This file spells out that
//! format, and uses no name or function of the operator for it.

use std::collections::BTreeMap;

use annulus_tls::issue::{Authority, Pair, Validity};
use k8s_openapi::ByteString;
use k8s_openapi::api::core::v1::Secret;
use kube::ResourceExt;
use serde_json::{Value, from_value, json};
use sha2::{Digest, Sha256};

use crate::member_security::Files;
use crate::nodes::NAMESPACE;
use crate::scene::{OPERATOR_NAMESPACE, Scene};

const LIFETIME_S: i64 = 90 * 86_400;
const CA_LIFETIME_S: i64 = 3650 * 86_400;
const NAMES: &str = "demo-members.default.svc demo-members.default.svc.cluster.local *.demo-members.default.svc \
                     *.demo-members.default.svc.cluster.local demo.default.svc demo.default.svc.cluster.local \
                     demo.default demo localhost 127.0.0.1 ::1";

fn digest(text: &str) -> String {
    Sha256::digest(text)[..16].iter().map(|byte| format!("{byte:02x}")).collect()
}

fn secret(namespace: &str, name: &str, mut annotations: Value, data: &[(&str, &str)]) -> Secret {
    annotations["annulus.dev/cluster"] = json!("demo.default");
    let labels = json!({
        "app.kubernetes.io/name": "annulus", "app.kubernetes.io/instance": "demo",
        "app.kubernetes.io/managed-by": "annulus-operator",
    });
    let metadata = json!({"name": name, "namespace": namespace, "labels": labels, "annotations": annotations});
    let data = data.iter().map(|(key, text)| ((*key).to_owned(), ByteString(text.as_bytes().to_vec())));
    Secret { metadata: from_value(metadata).unwrap(), data: Some(BTreeMap::from_iter(data)), ..Secret::default() }
}

fn ca_secret(scene: &Scene, ca: &Pair) -> Secret {
    let annotations = json!({"annulus.dev/cluster-uid": scene.resource().unwrap().uid(), "annulus.dev/rotate-ca": ""});
    let data = [("tls.crt", &*ca.certificate), ("tls.key", &*ca.key)];
    secret(OPERATOR_NAMESPACE, "annulus-ca.demo.default", annotations, &data)
}

fn member_secret(Files { pair, bundle }: &Files, signer: &Pair) -> Secret {
    let annotations = json!({
        "annulus.dev/signer": digest(&signer.certificate),
        "annulus.dev/request": digest(&format!("{LIFETIME_S} {NAMES}")),
        "annulus.dev/certificates": digest(&format!("{bundle}{}", pair.certificate)),
    });
    let data = [("ca.crt", &**bundle), ("tls.crt", &*pair.certificate), ("tls.key", &*pair.key)];
    secret(NAMESPACE, "demo-tls", annotations, &data)
}

fn install(scene: &Scene, secret: &Secret) {
    scene.cluster.remove::<Secret>(&secret.namespace().unwrap(), &secret.name_any()).unwrap();
    scene.cluster.create(secret).unwrap();
}

fn is_stored(scene: &Scene, wanted: &Secret) -> bool {
    let mut found: Secret = scene.cluster.get(&wanted.namespace().unwrap(), &wanted.name_any()).unwrap();
    // The released operator ignores these.
    found.annotations_mut().retain(|key, _| !key.starts_with("argocd.argoproj.io/"));
    (&found.data, found.annotations(), found.labels()) == (&wanted.data, wanted.annotations(), wanted.labels())
}

#[tokio::test]
async fn a_rotation_of_the_released_operator_continues_from_each_step() {
    let mut scene = Scene::secured(json!({})).await;
    let now_s = scene.cluster.now_seconds();
    let names: Vec<String> = NAMES.split(' ').map(str::to_owned).collect();
    let [(old, by_old), (new, by_new)] = [(); 2].map(|()| {
        let authority = Authority::new("annulus demo.default", Validity::starting(now_s, CA_LIFETIME_S)).unwrap();
        let pair = authority.member(&names[0], &names, Validity::starting(now_s, LIFETIME_S)).unwrap();
        (authority.0, pair)
    });
    let both = format!("{}{}", old.certificate, new.certificate);
    for (step, bundle, signer, pair) in [
        ("the new CA is created", &old.certificate, &old, &by_old),
        ("the new CA is trusted", &both, &old, &by_old),
        ("the certificate is issued", &both, &new, &by_new),
        ("the old CA is removed", &new.certificate, &new, &by_new),
    ] {
        let before = Files { pair: pair.clone(), bundle: bundle.clone() };
        install(&scene, &ca_secret(&scene, &new));
        install(&scene, &member_secret(&before, signer));
        scene.nodes.security().files.values_mut().for_each(|files| *files = before.clone());
        scene.replace_operator();
        for _ in 0..30 {
            scene.cluster.advance(9);
            scene.round().await;
            let members: Vec<Files> = scene.nodes.security().files.values().cloned().collect();
            let is_trusted = |files: &Files| members.iter().all(|other| files.is_trusted_by(&other.bundle));
            assert!(members.iter().all(is_trusted), "{step}");
        }
        let after = Files::read(&scene.cluster).unwrap();
        assert!(after.bundle == new.certificate && after.is_trusted_by(&new.certificate), "{step}");
        assert_eq!(after.pair == before.pair, *signer == new, "{step}");
        assert!(is_stored(&scene, &ca_secret(&scene, &new)), "{step}");
        assert!(is_stored(&scene, &member_secret(&after, &new)), "{step}");
    }
}
