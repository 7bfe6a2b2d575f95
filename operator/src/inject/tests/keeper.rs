//! The keeper of certificates against a simulated API server.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicI64, Ordering};
use std::time::Duration;

use annulus_fake_kubernetes::Cluster;
use annulus_tls::issue::{Authority, Pair, Validity};
use k8s_openapi::ByteString;
use k8s_openapi::api::admissionregistration::v1::MutatingWebhookConfiguration;
use k8s_openapi::api::core::v1::Secret;
use k8s_openapi::jiff::Timestamp;
use serde_json::json;
use tokio::time::advance;

use super::super::certificates::{Der, read_pem};
use super::super::keeper::{Error, Keeper, SERVING, SERVING_KEY, WebhookObjects};
use super::super::server::Certificate;

const NAMESPACE: &str = "annulus-system";
const NAME: &str = "hook";
const NOW_S: i64 = 1_800_000_000;

struct Fixture {
    cluster: Cluster,
    keeper: Keeper,
    now_s: Arc<AtomicI64>,
}

fn keeper(cluster: &Cluster, now_s: &Arc<AtomicI64>) -> Keeper {
    let places = WebhookObjects {
        namespace: NAMESPACE.to_owned(),
        secret: NAME.to_owned(),
        configuration: NAME.to_owned(),
        service: NAME.to_owned(),
    };
    let now_s = Arc::clone(now_s);
    let clock = move || Timestamp::from_second(now_s.load(Ordering::Relaxed)).unwrap();
    Keeper::new(cluster.client(), places, Arc::new(clock))
}

fn configuration() -> MutatingWebhookConfiguration {
    let webhook = |name: &str| {
        json!({
            "name": name, "sideEffects": "None", "admissionReviewVersions": ["v1"],
            "clientConfig": {"service": {"name": NAME, "namespace": NAMESPACE, "path": "/inject"}},
        })
    };
    serde_json::from_value(json!({"metadata": {"name": NAME}, "webhooks": [webhook("a.x.y"), webhook("b.x.y")]}))
        .unwrap()
}

impl Fixture {
    fn new() -> Self {
        let cluster = Cluster::new(1);
        let now_s = Arc::new(AtomicI64::new(NOW_S));
        cluster.create(&configuration()).unwrap();
        Self { keeper: keeper(&cluster, &now_s), cluster, now_s }
    }

    /// Runs steps until the keeper is idle. Checks after each step that `served` is still trusted.
    async fn settle(&mut self, served: Option<&Der>) {
        for _ in 0..20 {
            let wait = self.keeper.step().await.unwrap();
            if let Some(served) = served {
                assert!(is_trusted(served, &self.bundles()[0]));
            }
            if wait >= Duration::from_secs(600) {
                return;
            }
            advance(wait).await;
            self.now_s.fetch_add(i64::try_from(wait.as_secs()).unwrap(), Ordering::Relaxed);
        }
        panic!("the keeper did not become idle");
    }

    fn data(&self) -> BTreeMap<String, Vec<u8>> {
        let secret = self.cluster.get::<Secret>(NAMESPACE, NAME).unwrap();
        secret.data.unwrap().into_iter().map(|(key, bytes)| (key, bytes.0)).collect()
    }

    fn serving(&self) -> Der {
        read_pem(&self.data()[SERVING]).remove(0)
    }

    fn bundles(&self) -> Vec<Vec<Der>> {
        let configuration = self.cluster.get::<MutatingWebhookConfiguration>("", NAME).unwrap();
        let webhooks = configuration.webhooks.unwrap().into_iter();
        webhooks.map(|webhook| read_pem(&webhook.client_config.ca_bundle.unwrap_or_default().0)).collect()
    }

    fn set_bundle(&self, index: usize, bundle: &str) {
        self.cluster
            .edit::<MutatingWebhookConfiguration>("", NAME, |configuration| {
                let webhook = &mut configuration.webhooks.as_mut().unwrap()[index];
                webhook.client_config.ca_bundle = Some(ByteString(bundle.as_bytes().to_vec()));
            })
            .unwrap();
    }
}

fn is_trusted(serving: &Der, bundle: &[Der]) -> bool {
    use x509_parser::prelude::{FromDer, X509Certificate};

    let (_, serving) = X509Certificate::from_der(serving).unwrap();
    bundle.iter().any(|authority| {
        let (_, authority) = X509Certificate::from_der(authority).unwrap();
        serving.verify_signature(Some(authority.public_key())).is_ok()
    })
}

#[tokio::test(start_paused = true)]
async fn new_installation_gets_a_trusted_certificate_without_extra_writes() {
    let mut fixture = Fixture::new();
    fixture.settle(None).await;
    let bundles = fixture.bundles();
    assert_eq!(bundles.len(), 2);
    assert!(bundles.iter().all(|bundle| bundle.len() == 1 && is_trusted(&fixture.serving(), bundle)));
    let data = fixture.data();
    Certificate::default().set(&data[SERVING], &data[SERVING_KEY]).unwrap();
    let secret = fixture.cluster.get::<Secret>(NAMESPACE, NAME).unwrap();
    assert_eq!(secret.type_.as_deref(), Some("kubernetes.io/tls"));
    assert_eq!(secret.metadata.owner_references.unwrap()[0].kind, "MutatingWebhookConfiguration");
    let version = fixture.cluster.version();
    fixture.settle(None).await;
    assert_eq!(fixture.cluster.version(), version, "a settled webhook is left alone");
}

#[tokio::test(start_paused = true)]
async fn modified_configuration_is_repaired() {
    let mut fixture = Fixture::new();
    fixture.settle(None).await;
    let right = fixture.bundles();
    for (index, bundle) in [(0, ""), (1, "-----BEGIN CERTIFICATE-----\nAAAA\n-----END CERTIFICATE-----\n"), (1, "junk")]
    {
        fixture.set_bundle(index, bundle);
        let serving = fixture.serving();
        fixture.settle(None).await;
        assert_eq!((fixture.bundles(), fixture.serving()), (right.clone(), serving), "{bundle}");
    }
    // Reinstall the configuration. The Secret may or may not be deleted with its owner.
    fixture.cluster.remove::<MutatingWebhookConfiguration>("", NAME).unwrap();
    assert!(matches!(fixture.keeper.step().await, Err(Error::NoConfiguration(_))));
    fixture.cluster.create(&configuration()).unwrap();
    fixture.settle(None).await;
    assert_eq!(fixture.bundles(), right);
}

#[tokio::test(start_paused = true)]
async fn deleted_or_damaged_secret_is_recreated_without_losing_trust() {
    let mut fixture = Fixture::new();
    fixture.settle(None).await;
    for damage in ["deleted", "ca.key", "ca.crt", "tls.key", "tls.crt"] {
        let (served, before) = (fixture.serving(), fixture.bundles());
        if damage == "deleted" {
            fixture.cluster.remove::<Secret>(NAMESPACE, NAME).unwrap();
        } else {
            let patch = json!({"data": {(damage): "anVuaw=="}});
            fixture.cluster.patch::<Secret>(NAMESPACE, NAME, &patch).unwrap();
        }
        // Another operator takes over in the middle.
        fixture.keeper.step().await.unwrap();
        fixture.keeper = keeper(&fixture.cluster, &fixture.now_s);
        loop {
            let wait = fixture.keeper.step().await.unwrap();
            assert!(is_trusted(&served, &fixture.bundles()[0]), "{damage}");
            let is_new = read_pem(&fixture.data()[SERVING]).first().is_some_and(|serving| *serving != served);
            if is_new {
                break;
            }
            advance(wait).await;
        }
        assert!(is_trusted(&fixture.serving(), &fixture.bundles()[1]), "{damage}");
        // After an hour only the newest is trusted.
        fixture.now_s.fetch_add(2 * 3600, Ordering::Relaxed);
        fixture.settle(None).await;
        assert_eq!(fixture.bundles()[0].len(), 1, "{damage}");
        assert_eq!(fixture.bundles()[0] == before[0], damage.starts_with("tls"), "{damage}");
    }
}

#[tokio::test(start_paused = true)]
async fn certificates_are_renewed_in_time_and_stay_trusted() {
    let mut fixture = Fixture::new();
    fixture.settle(None).await;
    for days in [61, 61, 2400, 1] {
        let served = fixture.serving();
        fixture.now_s.fetch_add(days * 24 * 3600, Ordering::Relaxed);
        fixture.settle(Some(&served)).await;
        assert!(is_trusted(&fixture.serving(), &fixture.bundles()[0]));
        assert_eq!(fixture.serving() == served, days == 1);
    }
}

/// Creates a Secret as release 0.1.0 writes it: the newest CA first, and only its key.
fn released_secret(authorities: &[&Pair], serving: &Pair) -> Secret {
    let bundle: String = authorities.iter().map(|authority| &*authority.certificate).collect();
    let data = [
        ("ca.crt", &bundle),
        ("ca.key", &authorities[0].key),
        ("tls.crt", &serving.certificate),
        ("tls.key", &serving.key),
    ];
    let mut secret: Secret = serde_json::from_value(
        json!({"metadata": {"name": NAME, "namespace": NAMESPACE}, "type": "kubernetes.io/tls"}),
    )
    .unwrap();
    secret.data = Some(data.map(|(key, text)| (key.to_owned(), ByteString(text.clone().into_bytes()))).into());
    secret
}

#[tokio::test(start_paused = true)]
async fn a_rotation_of_the_released_operator_continues_from_each_step() {
    const DAY_S: i64 = 24 * 3600;
    let validity = |days| Validity { not_before_s: NOW_S - 3600, not_after_s: NOW_S - 3600 + days * DAY_S };
    let names = ["hook", "hook.annulus-system", "hook.annulus-system.svc"].map(str::to_owned);
    let [(old, by_old), (new, by_new)] = [(); 2].map(|()| {
        let authority = Authority::new("annulus-operator webhook", validity(3650)).unwrap();
        let serving = authority.server("annulus-operator webhook", &names, validity(90)).unwrap();
        (authority.0, serving)
    });
    let both = [&new, &old];
    for (step, stored, trusted, serving) in [
        ("begin", &both[..], &[&old][..], &by_old),
        ("trust", &both, &both, &by_old),
        ("issue", &both, &both, &by_new),
        ("forget", &[&new], &both, &by_new),
        ("done", &[&new], &[&new], &by_new),
    ] {
        let mut fixture = Fixture::new();
        fixture.cluster.create(&released_secret(stored, serving)).unwrap();
        let bundle: String = trusted.iter().map(|authority| &*authority.certificate).collect();
        (0..2).for_each(|index| fixture.set_bundle(index, &bundle));
        let (served, version) = (fixture.serving(), fixture.cluster.version());
        fixture.settle(Some(&served)).await;
        assert_eq!(fixture.serving() == served, *serving == by_new, "{step}");
        fixture.now_s.fetch_add(2 * 3600, Ordering::Relaxed);
        fixture.settle(Some(&fixture.serving())).await;

        let text = |key: &str| String::from_utf8(fixture.data().remove(key).unwrap()).unwrap();
        let serving = Pair { certificate: text("tls.crt"), key: text("tls.key") };
        assert!(serving.is_matching() && serving.is_signed_by(&new.certificate), "{step}");
        let secret = fixture.cluster.get::<Secret>(NAMESPACE, NAME).unwrap();
        assert!(secret.data == released_secret(&[&new], &serving).data, "{step}");
        assert_eq!(fixture.bundles(), vec![read_pem(new.certificate.as_bytes()); 2], "{step}");
        assert_eq!(fixture.cluster.version() == version, step == "done", "{step}");
    }
}
