//! Executes the rotation steps that `certificates` plans. Runs only on the leader.
//!
//! It writes one Secret and the `caBundle` fields of one webhook configuration. Each write is conditional on the
//! resource version that was read, so a concurrent change causes a retry.

use std::sync::Arc;
use std::time::Duration;

use annulus_crds::labels;
use k8s_openapi::ByteString;
use k8s_openapi::api::admissionregistration::v1::MutatingWebhookConfiguration;
use k8s_openapi::api::core::v1::Secret;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::OwnerReference;
use k8s_openapi::jiff::Timestamp;
use kube::api::{Api, ObjectMeta, Patch, PatchParams, PostParams};
use kube::{Client, Resource, ResourceExt};
use serde_json::{Value, json};
use tokio::sync::Notify;
use tokio::time::{Instant, sleep, timeout};

use super::certificates::{Der, Kept, Step, decide, read_pem};
use super::issue::{self, Pair, belongs};
use crate::kubernetes::absence::Find;
use crate::kubernetes::troubles::Troubles;
use crate::text::chain;

const SECRET_TYPE: &str = "kubernetes.io/tls";
const AUTHORITIES: &str = "ca.crt";
const AUTHORITY_KEY: &str = "ca.key";
/// The Secret field with the serving certificate.
pub const SERVING: &str = "tls.crt";
/// The Secret field with the private key of the serving certificate.
pub const SERVING_KEY: &str = "tls.key";
/// The field manager for writes.
const MANAGER: &str = "annulus-operator";
/// The key under which errors appear in the operator's health status.
const HEALTH_KEY: &str = "certificates";
const STEP_TIMEOUT: Duration = Duration::from_secs(10);
/// Delay after a failed step.
const RETRY_DELAY: Duration = Duration::from_secs(5);

/// The names of the webhook's Kubernetes objects.
#[derive(Debug, Clone)]
pub struct WebhookObjects {
    /// The operator's own namespace.
    pub namespace: String,
    pub secret: String,
    /// The `MutatingWebhookConfiguration`.
    pub configuration: String,
    /// The Service that the API server calls.
    pub service: String,
}

impl WebhookObjects {
    /// Returns the DNS names that the certificate must cover. The API server uses the last one.
    pub fn names(&self) -> Vec<String> {
        let Self { namespace, service, .. } = self;
        vec![service.clone(), format!("{service}.{namespace}"), format!("{service}.{namespace}.svc")]
    }
}

/// Creates and rotates the webhook's certificates.
pub struct Keeper {
    client: Client,
    places: WebhookObjects,
    clock: Arc<dyn Fn() -> Timestamp + Send + Sync>,
    /// The stored CAs, and the time since which the configuration has been seen to trust them.
    trusted_since: Option<(Instant, Vec<Der>)>,
}

/// The error of a rotation step.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// The webhook configuration is missing, for example after an incomplete installation of the chart.
    #[error(
        "there is no MutatingWebhookConfiguration {0}: no pod gets a sidecar; install the chart annulus-operator of this version"
    )]
    NoConfiguration(String),
    /// A request to the API server failed.
    #[error("the operator could not {what}")]
    Api {
        /// The failed action.
        what: String,
        source: Box<kube::Error>,
    },
    /// The step timed out.
    #[error("the API server did not respond in time")]
    Silent,
    /// Creating a certificate failed.
    #[error(transparent)]
    Issue(#[from] issue::Error),
}

impl Keeper {
    /// Creates a keeper for these objects.
    pub fn new(client: Client, places: WebhookObjects, clock: Arc<dyn Fn() -> Timestamp + Send + Sync>) -> Self {
        Self { client, places, clock, trusted_since: None }
    }

    /// Runs until the process exits. `wake` triggers an immediate check.
    pub async fn run(mut self, wake: &Notify, troubles: &Troubles) -> std::convert::Infallible {
        loop {
            let wait = match timeout(STEP_TIMEOUT, self.step()).await.unwrap_or(Err(Error::Silent)) {
                Ok(wait) => {
                    troubles.set(HEALTH_KEY, None);
                    wait
                }
                Err(error) => {
                    troubles.set(HEALTH_KEY, Some(format!("webhook: {}", chain(&error))));
                    RETRY_DELAY
                }
            };
            // The wait is at most an hour, which covers missed events.
            let _ = timeout(wait, wake.notified()).await;
            // Limit the rate of checks during a burst of changes.
            sleep(Duration::from_millis(100)).await;
        }
    }

    /// Runs one step. Returns the time until the next step is due.
    pub async fn step(&mut self) -> Result<Duration, Error> {
        let secrets: Api<Secret> = Api::namespaced(self.client.clone(), &self.places.namespace);
        let failed = |what: String| move |source| Error::Api { what, source: Box::new(source) };
        let read = secrets.find(&self.places.secret).await;
        let secret = read.map_err(failed(format!("read the Secret {}", self.places.secret)))?;
        let configurations: Api<MutatingWebhookConfiguration> = Api::all(self.client.clone());
        let name = &self.places.configuration.clone();
        let read = configurations.find(name).await;
        let configuration = read.map_err(failed(format!("read the MutatingWebhookConfiguration {name}")))?;
        let configuration = configuration.ok_or_else(|| Error::NoConfiguration(name.clone()))?;

        let kept = secret.as_ref().map(kept);
        let trusted = trusted(&configuration);
        let trusted_for_s = self.trusted_for_s(kept.as_ref(), &trusted);
        let now_s = (self.clock)().as_second();
        let step = decide(kept.as_ref(), &trusted, trusted_for_s, now_s, &self.places.names());
        match &step {
            Step::Wait(seconds) => return Ok(Duration::from_secs(u64::try_from(*seconds).unwrap_or(1))),
            Step::Begin { beside } => {
                let pair = issue::authority(now_s)?;
                let mut data = secret.as_ref().and_then(|secret| secret.data.clone()).unwrap_or_default();
                let authorities = pair.certificate + &beside.iter().map(|der| pem(der)).collect::<String>();
                data.insert(AUTHORITIES.to_owned(), ByteString(authorities.into_bytes()));
                data.insert(AUTHORITY_KEY.to_owned(), ByteString(pair.key.into_bytes()));
                self.write(&secrets, secret, &configuration, data).await?;
            }
            Step::Trust => {
                let bundle = secret.and_then(|secret| secret.data?.remove(AUTHORITIES)).unwrap_or_default();
                let patch = self.patch(&configuration, &bundle);
                let patched = configurations.patch(name, &PatchParams::default(), &patch).await;
                patched.map_err(failed(format!("write caBundle of the MutatingWebhookConfiguration {name}")))?;
            }
            Step::Issue => {
                let mut data = secret.as_ref().and_then(|secret| secret.data.clone()).unwrap_or_default();
                let text =
                    |key: &str| String::from_utf8_lossy(&data.get(key).cloned().unwrap_or_default().0).into_owned();
                let newest = read_pem(text(AUTHORITIES).as_bytes()).first().map(|der| pem(der)).unwrap_or_default();
                let authority = Pair { certificate: newest, key: text(AUTHORITY_KEY) };
                let pair = issue::serving(&authority, &self.places.names(), now_s)?;
                data.insert(SERVING.to_owned(), ByteString(pair.certificate.into_bytes()));
                data.insert(SERVING_KEY.to_owned(), ByteString(pair.key.into_bytes()));
                self.write(&secrets, secret, &configuration, data).await?;
            }
            Step::Forget => {
                let mut data = secret.as_ref().and_then(|secret| secret.data.clone()).unwrap_or_default();
                let newest = kept.iter().flat_map(|kept| &kept.authorities).next().map(|der| pem(der));
                data.insert(AUTHORITIES.to_owned(), ByteString(newest.unwrap_or_default().into_bytes()));
                self.write(&secrets, secret, &configuration, data).await?;
            }
        }
        tracing::info!(secret = self.places.secret, "{}", log_message(&step));
        Ok(Duration::ZERO)
    }

    /// Returns how long the configuration has been seen to trust exactly the stored CAs.
    fn trusted_for_s(&mut self, kept: Option<&Kept>, trusted: &[Vec<Der>]) -> i64 {
        let wanted = kept.map(|kept| kept.authorities.clone()).unwrap_or_default();
        if trusted.iter().any(|bundle| *bundle != wanted) {
            self.trusted_since = None;
            return 0;
        }
        match &self.trusted_since {
            Some((since, known)) if *known == wanted => i64::try_from(since.elapsed().as_secs()).unwrap_or(i64::MAX),
            _ => {
                self.trusted_since = Some((Instant::now(), wanted));
                0
            }
        }
    }

    async fn write(
        &self,
        secrets: &Api<Secret>,
        before: Option<Secret>,
        configuration: &MutatingWebhookConfiguration,
        mut data: std::collections::BTreeMap<String, ByteString>,
    ) -> Result<(), Error> {
        // The Secret type requires both fields, but accepts empty values.
        for key in [SERVING, SERVING_KEY] {
            data.entry(key.to_owned()).or_default();
        }
        let name = &self.places.secret;
        let failed = |source| Error::Api { what: format!("write the Secret {name}"), source: Box::new(source) };
        let parameters = PostParams { field_manager: Some(MANAGER.to_owned()), ..PostParams::default() };
        match before {
            Some(before) => {
                let secret = Secret { data: Some(data), ..before };
                secrets.replace(name, &parameters, &secret).await.map_err(failed)?;
            }
            None => {
                let marks = [(labels::NAME, labels::MANAGER), (labels::MANAGED_BY, labels::MANAGER)];
                let metadata = ObjectMeta {
                    name: Some(name.clone()),
                    labels: Some(marks.iter().map(|(key, value)| ((*key).to_owned(), (*value).to_owned())).collect()),
                    owner_references: Some(vec![owner(configuration)]),
                    ..ObjectMeta::default()
                };
                let secret =
                    Secret { metadata, type_: Some(SECRET_TYPE.to_owned()), data: Some(data), ..Secret::default() };
                secrets.create(&parameters, &secret).await.map_err(failed)?;
            }
        }
        Ok(())
    }

    /// Builds a patch that sets each `caBundle` if the resource version is unchanged.
    fn patch(&self, configuration: &MutatingWebhookConfiguration, bundle: &ByteString) -> Patch<()> {
        let mut steps = vec![json!({
            "op": "test", "path": "/metadata/resourceVersion", "value": configuration.resource_version(),
        })];
        for index in 0..configuration.webhooks.iter().flatten().count() {
            let path = format!("/webhooks/{index}/clientConfig/caBundle");
            steps.push(json!({"op": "add", "path": path, "value": bundle}));
        }
        Patch::Json(serde_json::from_value(Value::Array(steps)).expect("these are steps of a JSON patch"))
    }
}

/// Extracts the usable certificates from the Secret.
fn kept(secret: &Secret) -> Kept {
    let empty = ByteString::default();
    let field = |key: &str| &secret.data.as_ref().and_then(|data| data.get(key)).unwrap_or(&empty).0;
    let text = |key: &str| std::str::from_utf8(field(key)).unwrap_or_default();
    let key_matches = belongs(field(SERVING), text(SERVING_KEY));
    Kept {
        authorities: read_pem(field(AUTHORITIES)),
        has_key: belongs(field(AUTHORITIES), text(AUTHORITY_KEY)),
        serving: read_pem(field(SERVING)).into_iter().next().filter(|_| key_matches),
    }
}

fn trusted(configuration: &MutatingWebhookConfiguration) -> Vec<Vec<Der>> {
    let webhooks = configuration.webhooks.iter().flatten();
    webhooks.map(|webhook| read_pem(&webhook.client_config.ca_bundle.clone().unwrap_or_default().0)).collect()
}

/// Returns an owner reference, so that the Secret is deleted with the configuration.
fn owner(configuration: &MutatingWebhookConfiguration) -> OwnerReference {
    OwnerReference {
        api_version: MutatingWebhookConfiguration::api_version(&()).into_owned(),
        kind: MutatingWebhookConfiguration::kind(&()).into_owned(),
        name: configuration.name_any(),
        uid: configuration.uid().unwrap_or_default(),
        ..OwnerReference::default()
    }
}

fn pem(der: &[u8]) -> String {
    use base64::Engine;

    let text = base64::engine::general_purpose::STANDARD.encode(der);
    let lines = text.as_bytes().chunks(64).map(String::from_utf8_lossy).collect::<Vec<_>>().join("\n");
    format!("-----BEGIN CERTIFICATE-----\n{lines}\n-----END CERTIFICATE-----\n")
}

fn log_message(step: &Step) -> &'static str {
    match step {
        Step::Begin { .. } => "created a new CA for the webhook",
        Step::Trust => "updated the webhook's caBundle",
        Step::Issue => "issued a new certificate for the webhook",
        Step::Forget => "removed the webhook's old CAs",
        Step::Wait(_) => "there is nothing to do",
    }
}
