//! Metrics of the operator and of a sidecar over https, with certificates from Secrets.

use annulus_crds::inject::{DEFAULT_STATUS_PORT, INJECT, METRICS_TLS_SECRET};
use annulus_tls::issue::{Authority, Validity};
use annulus_tls::unix_time;
use serde_json::json;

use crate::caller::Caller;
use crate::cluster::{WAIT_LIMIT, list, text};
use crate::injection::pod;
use crate::kubernetes::SYSTEM;
use crate::scenario::Scenario;
use crate::wait::{ensure, until};

const SECRET: &str = "metrics-tls";
const OPERATOR_PORT: u16 = 8080;

/// Writes a certificate of a new CA to the Secrets of both namespaces. Returns the CA.
async fn issue(scenario: &Scenario) -> String {
    let validity = Validity::starting(unix_time(), 3600);
    let ca = Authority::new("metrics", validity).expect("a CA");
    let pair = ca.server("metrics", &["localhost".to_owned()], validity).expect("a certificate");
    let secret = json!({"apiVersion": "v1", "kind": "Secret", "metadata": {"name": SECRET},
                        "stringData": {"tls.crt": pair.certificate, "tls.key": pair.key}});
    for namespace in [SYSTEM, &scenario.namespace] {
        scenario.kubernetes.apply(namespace, &secret).await;
    }
    ca.0.certificate
}

#[tokio::test]
async fn the_operator_and_a_sidecar_serve_https_and_reload_their_certificates() {
    let Some(scenario) = Scenario::begin("metrics").await else { return };
    let (kubernetes, store, first_ca) = (&scenario.kubernetes, scenario.cluster("demo"), issue(&scenario).await);
    kubernetes.install(&["--set", &format!("metrics.tls.secretName={SECRET}"), "--set", "replicas=1"]).await;
    let operator = until("only the new operator runs", WAIT_LIMIT, async || {
        let path =
            format!("/api/v1/namespaces/{SYSTEM}/pods?labelSelector=app.kubernetes.io%2Fname%3Dannulus-operator");
        let pods = kubernetes.get(&path).await?;
        ensure(list(&pods, "/items").len() == 1, || pods.to_string())?;
        Ok(text(&pods, "/items/0/metadata/name").to_owned())
    })
    .await;
    store.create(3, &json!({})).await;
    store.until_settled(3, WAIT_LIMIT).await;
    scenario.create(&pod("app", &["--pause-ms", "1000"], &json!({INJECT: "demo", METRICS_TLS_SECRET: SECRET}))).await;

    let servers = [
        (SYSTEM, operator.as_str(), OPERATOR_PORT, "annulus_operator_"),
        (&scenario.namespace, "app", DEFAULT_STATUS_PORT, "annulus_sidecar_"),
    ];
    let check = async |ca: &str, round: &str| {
        for (namespace, pod, port, prefix) in servers {
            // A change of the pod makes the kubelet update its volumes now.
            kubernetes.kubectl(&["annotate", "--overwrite", "pod", pod, round, "--namespace", namespace], "").await;
            let plain = Caller::plain(kubernetes, namespace, pod).with_admin_port(port);
            assert!(plain.with_ca(ca).until(200, "GET /metrics").await.text().contains(prefix));
            plain.expect(200, "GET /healthz", "").await;
        }
    };
    check(&first_ca, "round=1").await;
    check(&issue(&scenario).await, "round=2").await;

    kubernetes.install(&[]).await;
    kubernetes.kubectl(&["delete", "secret", SECRET, "--namespace", SYSTEM], "").await;
    scenario.end().await;
}
