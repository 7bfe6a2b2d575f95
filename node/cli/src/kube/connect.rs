//! The API server: how it is found, and what it means when it says no.

use std::fmt::{Debug, Display};
use std::future::Future;
use std::path::{Path, PathBuf};
use std::time::Duration;

use annulus_crds::StorageCluster;
use annulus_node::files::yaml::Documents;
use annulus_node::files::{Error as FileError, load};
use k8s_openapi::jiff::Timestamp;
use k8s_openapi::jiff::fmt::rfc2822;
use kube::api::{Api, ListParams};
use kube::client::Body;
use kube::config::{KubeConfigOptions, Kubeconfig, KubeconfigError};
use kube::core::{ApiResource, DynamicObject, Status};
use kube::{Client, Config, Error};
use serde::de::DeserializeOwned;

use super::args::Target;
use super::cluster::{self, Cluster};
use super::transport;
use crate::exit::Failure;

/// How long an answer may take.
const PATIENCE: Duration = Duration::from_secs(30);
/// Largest kubeconfig.
const MAX_KUBECONFIG_BYTES: u64 = 16 << 20;
/// Most objects in a list.
const MAX_OBJECTS: usize = 10_000;
/// Objects in one response.
const PAGE: u32 = 500;

/// A cluster of Kubernetes, and the namespace in it that is meant.
#[derive(Clone)]
pub(super) struct Server {
    pub(super) client: Client,
    pub(super) namespace: String,
    /// Where it is, for people.
    url: String,
}

impl Server {
    /// Finds it, as kubectl would. Asks nobody yet.
    pub(super) async fn find(target: &Target) -> Result<Self, Failure> {
        let (config, proxy) = config(target).await?;
        let url = config.cluster_url.to_string();
        let namespace = target.namespace.clone().unwrap_or_else(|| config.default_namespace.clone());
        let plugin = config.auth_info.exec.clone();
        let proxy = transport::proxy(&config.cluster_url, proxy.as_deref(), |name| std::env::var(name).ok())
            .map_err(Failure::Usage)?;
        let client = transport::client(config, proxy.as_ref()).map_err(|error| {
            let hint = plugin.and_then(|plugin| {
                let hint = plugin.install_hint.map(|hint| format!(" {}", hint.trim())).unwrap_or_default();
                Some(format!("\n  Credentials come from the program `{}`.{hint}", plugin.command?))
            });
            let reason = chain(&*error);
            Failure::Usage(format!("the kubeconfig can't be used for {url}: {reason}{}", hint.unwrap_or_default()))
        })?;
        Ok(Self { client, namespace, url })
    }

    /// The same API server with another namespace.
    pub(super) fn in_namespace(&self, namespace: &str) -> Self {
        Self { namespace: namespace.to_owned(), ..self.clone() }
    }

    /// The clusters of the namespace.
    pub(super) fn clusters(&self) -> Api<DynamicObject> {
        let resource = ApiResource::erase::<StorageCluster>(&());
        Api::namespaced_with(self.client.clone(), &self.namespace, &resource)
    }

    /// The cluster of this name, or the only one.
    pub(super) async fn cluster(&self, name: Option<&str>) -> Result<Cluster, Failure> {
        match name {
            Some(name) => self.named(name).await,
            None => cluster::only(self.all().await?, &self.namespace),
        }
    }

    /// All clusters of the namespace.
    pub(super) async fn all(&self) -> Result<Vec<Cluster>, Failure> {
        let (api, mut parameters) = (self.clusters(), ListParams::default().limit(PAGE));
        let mut clusters = Vec::new();
        loop {
            let page = self.asked("list StorageClusters", api.list(&parameters)).await?;
            for object in &page.items {
                clusters.push(Cluster::read(object)?);
            }
            match page.metadata.continue_.filter(|token| !token.is_empty()) {
                Some(token) => parameters = parameters.continue_token(&token),
                None => return Ok(clusters),
            }
        }
    }

    async fn named(&self, name: &str) -> Result<Cluster, Failure> {
        let api = self.clusters();
        match within(api.get(name)).await {
            Ok(object) => Cluster::read(&object),
            Err(Asked::Refused(Error::Api(status))) if is_absent(&status) => {
                // Who may read one by its name need not be allowed to list them.
                Err(cluster::unknown(name, &self.all().await.unwrap_or_default(), &self.namespace))
            }
            Err(error) => Err(self.failure("read the StorageCluster", error)),
        }
    }

    /// Time of the API server, because the clock of this machine can be wrong.
    pub(super) async fn time(&self) -> Timestamp {
        let asking = async {
            let request = http::Request::get("/version").body(Body::empty()).map_err(Error::HttpError)?;
            self.client.send(request).await
        };
        let response = within(asking).await.ok();
        let date = response.as_ref().and_then(|response| response.headers().get(http::header::DATE)?.to_str().ok());
        let date = date.and_then(|date| rfc2822::parse(date).ok());
        date.map_or_else(Timestamp::now, |date| date.timestamp())
    }

    /// Waits for an answer, which reads.
    pub(super) async fn asked<T>(
        &self,
        what: &str,
        asking: impl Future<Output = Result<T, Error>>,
    ) -> Result<T, Failure> {
        within(asking).await.map_err(|error| self.failure(what, error))
    }

    /// Waits for an answer to a change: if none comes, it may have been made.
    pub(super) async fn changed<T>(
        &self,
        what: &str,
        asking: impl Future<Output = Result<T, Error>>,
    ) -> Result<T, Failure> {
        within(asking).await.map_err(|error| match self.failure(what, error) {
            Failure::Unavailable(told) => Failure::OutcomeUnknown(format!(
                "{told}\n  The change may have been made; it is safe to give the command again."
            )),
            failure => failure,
        })
    }

    fn failure(&self, what: &str, error: Asked) -> Failure {
        match error {
            Asked::TooLong => Failure::Unavailable(format!(
                "the API server {} did not answer within {} s when asked to {what}",
                self.url,
                PATIENCE.as_secs()
            )),
            Asked::Refused(Error::Api(status)) => refused(what, &self.namespace, &status),
            Asked::Refused(error @ Error::Auth(_)) => Failure::Refused(format!(
                "there are no credentials for {}: {}.\n  Does `kubectl get pods` work with the same kubeconfig and context?",
                self.url,
                chain(&error)
            )),
            Asked::Refused(Error::SerdeError(error)) => {
                Failure::Refused(format!("the API server {} answered with what can't be read: {error}", self.url))
            }
            Asked::Refused(error) => Failure::Unavailable(format!(
                "the API server {} can't be asked to {what}: {}.\n  Is it the right context? --context and --kubeconfig name others.",
                self.url,
                chain(&error)
            )),
        }
    }
}

/// Why there is no answer.
#[derive(Debug)]
pub(super) enum Asked {
    TooLong,
    Refused(Error),
}

/// An answer, or none in time.
pub(super) async fn within<T>(asking: impl Future<Output = Result<T, Error>>) -> Result<T, Asked> {
    match tokio::time::timeout(PATIENCE, asking).await {
        Ok(answer) => answer.map_err(Asked::Refused),
        Err(_) => Err(Asked::TooLong),
    }
}

/// All objects of a kind, up to about [`MAX_OBJECTS`].
pub(super) async fn list<K>(api: Api<K>, parameters: &ListParams) -> Result<Vec<K>, Asked>
where
    K: Clone + DeserializeOwned + Debug,
{
    let mut parameters = parameters.clone().limit(PAGE);
    let mut objects = Vec::new();
    loop {
        let page = within(api.list(&parameters)).await?;
        objects.extend(page.items);
        match page.metadata.continue_.filter(|token| !token.is_empty()) {
            Some(token) if objects.len() < MAX_OBJECTS => parameters = parameters.continue_token(&token),
            _ => return Ok(objects),
        }
    }
}

impl Display for Asked {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match self {
            Self::TooLong => write!(f, "no answer within {} s", PATIENCE.as_secs()),
            Self::Refused(Error::Api(status)) if status.code == 403 => write!(f, "forbidden: {}", status.message),
            Self::Refused(Error::Api(status)) => write!(f, "{} ({})", status.message.trim_end(), status.code),
            Self::Refused(error) => f.write_str(&chain(error)),
        }
    }
}

/// Whether the named object is not there, though its kind is.
fn is_absent(status: &Status) -> bool {
    status.code == 404 && status.details.as_ref().is_some_and(|details| !details.name.is_empty())
}

/// What the API server says, and what to do.
fn refused(what: &str, namespace: &str, status: &Status) -> Failure {
    let message = status.message.trim_end();
    Failure::Refused(match status.code {
        401 => format!(
            "the API server does not accept who you are: {message}.\n  Log in again; does `kubectl get pods` work with the same \
             kubeconfig and context?"
        ),
        403 => format!(
            "you may not {what} in namespace `{namespace}`: {message}.\n  Ask for that permission, or name another namespace \
             with -n."
        ),
        404 if !is_absent(status) => {
            "the custom resource StorageCluster is not installed in this cluster: install the chart annulus-crds.\n  Is it the \
             right context? --context names another."
                .to_owned()
        }
        409 => format!("somebody else changed it at the same time, again and again: {message}. Try again."),
        500.. => return Failure::Unavailable(format!("the API server could not {what}: {message} ({})", status.code)),
        code => format!("the API server would not {what}: {message} ({code})"),
    })
}

/// The configuration, and the proxy that the kubeconfig names.
async fn config(target: &Target) -> Result<(Config, Option<String>), Failure> {
    let unusable = |reason: &dyn Display| Failure::Usage(format!("the kubeconfig can't be used: {reason}"));
    let paths = paths(target);
    for path in &paths {
        // kube panics at half a character of UTF-16.
        if let Err(error @ FileError::Mistake { .. }) = load(path, MAX_KUBECONFIG_BYTES) {
            return Err(unusable(&error));
        }
    }
    let kubeconfig = match read(&paths) {
        Ok(kubeconfig) => kubeconfig,
        // In a pod there is none, and need not be.
        Err(error) if target.kubeconfig.is_none() && target.context.is_none() && is_missing(&error) => {
            let config = Config::incluster().map_err(|_| {
                Failure::Usage(format!(
                    "there is no kubeconfig: {}.\n  --kubeconfig or KUBECONFIG names one.",
                    chain(&error)
                ))
            })?;
            return Ok((config, None));
        }
        Err(error) => {
            let mistake = paths.iter().find_map(|path| mistake(path));
            return Err(mistake.map_or_else(|| unusable(&chain(&error)), |mistake| unusable(&mistake)));
        }
    };
    if let Some(wrong) = wrong_context(&kubeconfig, target.context.as_deref()) {
        return Err(wrong);
    }
    let proxy = transport::named_proxy(&kubeconfig, target.context.as_deref());
    let options = KubeConfigOptions { context: target.context.clone(), ..KubeConfigOptions::default() };
    let config =
        Config::from_custom_kubeconfig(kubeconfig, &options).await.map_err(|error| unusable(&chain(&error)))?;
    Ok((config, proxy))
}

/// Reads and merges kubeconfigs. Missing ones are skipped, unless all are missing.
fn read(paths: &[PathBuf]) -> Result<Kubeconfig, KubeconfigError> {
    let is_there = |path: &&PathBuf| path.try_exists().unwrap_or(true);
    let there: Vec<&PathBuf> = paths.iter().filter(is_there).collect();
    match (there.is_empty(), paths.first()) {
        (true, None) => Err(KubeconfigError::FindPath),
        (true, Some(first)) => Kubeconfig::read_from(first),
        (false, _) => {
            there.iter().try_fold(Kubeconfig::default(), |merged, path| merged.merge(Kubeconfig::read_from(path)?))
        }
    }
}

/// The kubeconfigs to read.
fn paths(target: &Target) -> Vec<PathBuf> {
    if let Some(path) = &target.kubeconfig {
        return vec![path.clone()];
    }
    let variable = std::env::var_os("KUBECONFIG").unwrap_or_default();
    let paths: Vec<PathBuf> = std::env::split_paths(&variable).filter(|path| !path.as_os_str().is_empty()).collect();
    if !paths.is_empty() {
        return paths;
    }
    std::env::home_dir().map(|home| home.join(".kube/config")).into_iter().collect()
}

/// The mistake in a kubeconfig that kube has rejected. Its own message is for programmers.
fn mistake(path: &Path) -> Option<FileError> {
    let text = load(path, MAX_KUBECONFIG_BYTES).ok()?;
    let read = || Documents::parse(&text)?.iter().try_for_each(|document| document.read::<Kubeconfig>().map(drop));
    read().err().map(|mistake| FileError::mistake(path, mistake))
}

fn is_missing(error: &KubeconfigError) -> bool {
    match error {
        KubeconfigError::FindPath => true,
        KubeconfigError::ReadConfig(error, _) => error.kind() == std::io::ErrorKind::NotFound,
        _ => false,
    }
}

/// Says which contexts there are when the wanted one is not among them.
fn wrong_context(kubeconfig: &Kubeconfig, wanted: Option<&str>) -> Option<Failure> {
    let names: Vec<&str> = kubeconfig.contexts.iter().map(|context| context.name.as_str()).collect();
    let there = if names.is_empty() { "it has none".to_owned() } else { format!("it has {}", names.join(", ")) };
    match wanted.or(kubeconfig.current_context.as_deref()).filter(|name| !name.is_empty()) {
        Some(name) if names.contains(&name) => None,
        Some(name) => Some(Failure::Usage(format!("there is no context `{name}` in the kubeconfig; {there}."))),
        None => Some(Failure::Usage(format!(
            "the kubeconfig has no current context: name one with --context, or set it with `kubectl config use-context`; {there}."
        ))),
    }
}

/// An error with what lies behind it. Many of kube's repeat their source.
pub(super) fn chain(error: &dyn std::error::Error) -> String {
    let mut told = error.to_string();
    let mut source = error.source();
    while let Some(cause) = source {
        let cause_text = cause.to_string();
        if !told.contains(&cause_text) {
            told.push_str(": ");
            told.push_str(&cause_text);
        }
        source = cause.source();
    }
    told
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn status(code: u16, name: Option<&str>) -> Status {
        let details = name.map(|name| json!({"name": name, "kind": "storageclusters"}));
        serde_json::from_value(json!({"status": "Failure", "message": "it says no", "code": code, "details": details}))
            .unwrap()
    }

    #[test]
    fn a_refusal_says_what_was_asked_and_what_to_do() {
        let told = |code, name| refused("list StorageClusters", "shop", &status(code, name));
        assert!(told(404, None).to_string().contains("install the chart annulus-crds"));
        assert!(told(403, None).to_string().contains("may not list StorageClusters in namespace `shop`: it says no"));
        assert!(told(401, None).to_string().contains("Log in again"));
        assert!(told(422, Some("demo")).to_string().contains("it says no (422)"));
        assert!(matches!(told(503, None), Failure::Unavailable(_)));
        assert!(is_absent(&status(404, Some("demo"))) && !is_absent(&status(404, None)));
    }

    #[test]
    fn a_context_that_is_not_there_is_told_with_those_that_are() {
        let text =
            "contexts: [{name: a, context: {cluster: c}}, {name: b, context: {cluster: c}}]\ncurrent-context: b\n";
        let kubeconfig = Kubeconfig::from_yaml(text).unwrap();
        assert!(wrong_context(&kubeconfig, None).is_none() && wrong_context(&kubeconfig, Some("a")).is_none());
        let wrong = wrong_context(&kubeconfig, Some("x")).unwrap();
        assert!(
            matches!(&wrong, Failure::Usage(told) if told.contains("`x`") && told.contains("it has a, b")),
            "{wrong}"
        );
        let none = wrong_context(&Kubeconfig::default(), None).unwrap().to_string();
        assert!(none.contains("no current context") && none.contains("it has none"), "{none}");
    }

    #[tokio::test]
    async fn a_kubeconfig_that_is_named_has_to_be_there() {
        let target = Target { namespace: None, context: None, kubeconfig: Some("/nowhere/kubeconfig".into()) };
        let failure = config(&target).await.unwrap_err();
        assert!(matches!(&failure, Failure::Usage(told) if told.contains("/nowhere/kubeconfig")), "{failure}");
    }

    #[tokio::test]
    async fn a_kubeconfig_is_read_as_people_save_it_and_a_mistake_has_its_line() {
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path().join("config");
        let text = "clusters: [{name: c, cluster: {server: 'http://127.0.0.1:1', insecure-skip-tls-verify: yes}}]\r\n\
                    contexts: [{name: a, context: {cluster: c, user: u}}]\r\nusers: [{name: u, user: {}}]\r\ncurrent-context: a\r\n";
        let target = Target { namespace: None, context: None, kubeconfig: Some(path.clone()) };
        let utf16: Vec<u8> = "\u{FEFF}".encode_utf16().chain(text.encode_utf16()).flat_map(u16::to_le_bytes).collect();
        for bytes in [text.as_bytes(), &["\u{FEFF}", text].concat().into_bytes(), &utf16] {
            std::fs::write(&path, bytes).unwrap();
            assert!(config(&target).await.is_ok(), "{:?}", config(&target).await);
        }
        for (bytes, place) in [
            (&utf16[..utf16.len() - 1], "config:4:"),
            (b"clusters: []\ncontexts: 5\n", "config:2:11: contexts: a list is expected, not `5`"),
            (b"clusters:\n- name: [\n", "config:3:1: "),
        ] {
            std::fs::write(&path, bytes).unwrap();
            let failure = config(&target).await.unwrap_err().to_string();
            assert!(failure.contains(place), "{failure}");
        }
    }

    #[tokio::test]
    async fn the_namespace_is_that_of_the_context_unless_another_is_named() {
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path().join("config");
        let text = "clusters: [{name: c, cluster: {server: 'http://127.0.0.1:1'}}]\n\
                    contexts: [{name: a, context: {cluster: c, user: u, namespace: shop}}]\n\
                    users: [{name: u, user: {}}]\ncurrent-context: a\n";
        std::fs::write(&path, text).unwrap();
        let mut target = Target { namespace: None, context: None, kubeconfig: Some(path) };
        assert_eq!(Server::find(&target).await.unwrap().namespace, "shop");
        target.namespace = Some("other".to_owned());
        assert_eq!(Server::find(&target).await.unwrap().namespace, "other");
    }
}
