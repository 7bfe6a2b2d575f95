//! Connects to the Kubernetes API server, and converts its errors to messages with a remedy.

use std::fmt::{Debug, Display};
use std::future::Future;
use std::path::{Path, PathBuf};
use std::time::Duration;

use annulus_command::exit::Failure;
use annulus_crds::StorageCluster;
use annulus_files::yaml::Documents;
use annulus_files::{Error as FileError, load};
use k8s_openapi::jiff::Timestamp;
use k8s_openapi::jiff::fmt::rfc2822;
use kube::api::{Api, ListParams};
use kube::client::Body;
use kube::config::{KubeConfigOptions, Kubeconfig, KubeconfigError};
use kube::core::{ApiResource, DynamicObject, Status};
use kube::{Client, Config, Error};
use serde::de::DeserializeOwned;

use crate::args::Target;
use crate::cluster::{self, Cluster};
use crate::transport;

/// Field manager name for patches.
pub(crate) const MANAGER: &str = "kubectl-annulus";
const REQUEST_TIMEOUT: Duration = Duration::from_secs(30);
const MAX_KUBECONFIG_BYTES: u64 = 16 << 20;
/// Listing stops after about this many objects.
const MAX_OBJECTS: usize = 10_000;
/// Objects in one response.
const PAGE: u32 = 500;

/// A connection to an API server, with the selected namespace.
#[derive(Clone)]
pub(crate) struct Server {
    pub(crate) client: Client,
    pub(crate) namespace: String,
    /// Used in error messages.
    url: String,
}

impl Server {
    /// Loads the configuration as kubectl does. Sends no request.
    pub(crate) async fn find(target: &Target) -> Result<Self, Failure> {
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
    pub(crate) fn in_namespace(&self, namespace: &str) -> Self {
        Self { namespace: namespace.to_owned(), ..self.clone() }
    }

    /// The clusters of the namespace.
    pub(crate) fn clusters(&self) -> Api<DynamicObject> {
        let resource = ApiResource::erase::<StorageCluster>(&());
        Api::namespaced_with(self.client.clone(), &self.namespace, &resource)
    }

    /// The cluster of this name, or the only one.
    pub(crate) async fn cluster(&self, name: Option<&str>) -> Result<Cluster, Failure> {
        match name {
            Some(name) => self.named(name).await,
            None => cluster::only(self.all().await?, &self.namespace),
        }
    }

    /// All clusters of the namespace.
    pub(crate) async fn all(&self) -> Result<Vec<Cluster>, Failure> {
        let (api, mut parameters) = (self.clusters(), ListParams::default().limit(PAGE));
        let mut clusters = Vec::new();
        loop {
            let page = self.read("list StorageClusters", api.list(&parameters)).await?;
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
        match with_timeout(api.get(name)).await {
            Ok(object) => Cluster::read(&object),
            Err(ApiError::Failed(Error::Api(status))) if is_absent(&status) => {
                // A user with the `get` permission may lack `list`.
                Err(cluster::unknown(name, &self.all().await.unwrap_or_default(), &self.namespace))
            }
            Err(error) => Err(self.failure("read the StorageCluster", error)),
        }
    }

    /// Time of the API server, because the clock of this machine can be wrong.
    pub(crate) async fn time(&self) -> Timestamp {
        let future = async {
            let request = http::Request::get("/version").body(Body::empty()).map_err(Error::HttpError)?;
            self.client.send(request).await
        };
        let response = with_timeout(future).await.ok();
        let date = response.as_ref().and_then(|response| response.headers().get(http::header::DATE)?.to_str().ok());
        let date = date.and_then(|date| rfc2822::parse(date).ok());
        date.map_or_else(Timestamp::now, |date| date.timestamp())
    }

    /// Awaits a read request. `what` describes it in errors.
    pub(crate) async fn read<T>(
        &self,
        what: &str,
        future: impl Future<Output = Result<T, Error>>,
    ) -> Result<T, Failure> {
        with_timeout(future).await.map_err(|error| self.failure(what, error))
    }

    /// Awaits a write request. Without a response, the outcome is unknown.
    pub(crate) async fn write<T>(
        &self,
        what: &str,
        future: impl Future<Output = Result<T, Error>>,
    ) -> Result<T, Failure> {
        with_timeout(future).await.map_err(|error| match self.failure(what, error) {
            Failure::Unavailable(reason) => Failure::OutcomeUnknown(format!(
                "{reason}\n  The change may have been made; it is safe to run the command again."
            )),
            failure => failure,
        })
    }

    pub(crate) fn failure(&self, what: &str, error: ApiError) -> Failure {
        match error {
            ApiError::Timeout => Failure::Unavailable(format!(
                "the API server {} did not respond within {} s to a request to {what}",
                self.url,
                REQUEST_TIMEOUT.as_secs()
            )),
            ApiError::Failed(Error::Api(status)) => refused(what, &self.namespace, &status),
            ApiError::Failed(error @ Error::Auth(_)) => Failure::Refused(format!(
                "there are no credentials for {}: {}.\n  Does `kubectl get pods` work with the same kubeconfig and context?",
                self.url,
                chain(&error)
            )),
            ApiError::Failed(Error::SerdeError(error)) => {
                Failure::Refused(format!("the API server {} sent an invalid response: {error}", self.url))
            }
            ApiError::Failed(error) => Failure::Unavailable(format!(
                "the API server {} can't be reached to {what}: {}.\n  Check the context, or select another one with --context or --kubeconfig.",
                self.url,
                chain(&error)
            )),
        }
    }
}

/// Error of a request to the API server.
#[derive(Debug)]
pub(crate) enum ApiError {
    Timeout,
    Failed(Error),
}

/// Awaits a request for at most [`REQUEST_TIMEOUT`].
pub(crate) async fn with_timeout<T>(future: impl Future<Output = Result<T, Error>>) -> Result<T, ApiError> {
    match tokio::time::timeout(REQUEST_TIMEOUT, future).await {
        Ok(answer) => answer.map_err(ApiError::Failed),
        Err(_) => Err(ApiError::Timeout),
    }
}

/// All objects of a kind, up to about [`MAX_OBJECTS`].
pub(crate) async fn list<K>(api: Api<K>, parameters: &ListParams) -> Result<Vec<K>, ApiError>
where
    K: Clone + DeserializeOwned + Debug,
{
    let mut parameters = parameters.clone().limit(PAGE);
    let mut objects = Vec::new();
    loop {
        let page = with_timeout(api.list(&parameters)).await?;
        objects.extend(page.items);
        match page.metadata.continue_.filter(|token| !token.is_empty()) {
            Some(token) if objects.len() < MAX_OBJECTS => parameters = parameters.continue_token(&token),
            _ => return Ok(objects),
        }
    }
}

impl Display for ApiError {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match self {
            Self::Timeout => write!(f, "no response within {} s", REQUEST_TIMEOUT.as_secs()),
            Self::Failed(Error::Api(status)) if status.code == 403 => write!(f, "forbidden: {}", status.message),
            Self::Failed(Error::Api(status)) => write!(f, "{} ({})", status.message.trim_end(), status.code),
            Self::Failed(error) => f.write_str(&chain(error)),
        }
    }
}

/// Reads an object that may not exist. Unlike `get_opt`, this fails if its kind is not installed.
pub(crate) async fn find<K: Clone + DeserializeOwned + Debug>(api: Api<K>, name: &str) -> Result<Option<K>, Error> {
    match api.get(name).await {
        Err(Error::Api(status)) if is_absent(&status) => Ok(None),
        read => read.map(Some),
    }
}

/// Returns whether a 404 refers to the object, and not to its kind.
fn is_absent(status: &Status) -> bool {
    status.code == 404 && status.details.as_ref().is_some_and(|details| !details.name.is_empty())
}

/// Converts an error response to a failure with a remedy.
fn refused(what: &str, namespace: &str, status: &Status) -> Failure {
    let message = status.message.trim_end();
    Failure::Refused(match status.code {
        401 => format!(
            "the API server rejected your credentials: {message}.\n  Log in again; does `kubectl get pods` work with the same \
             kubeconfig and context?"
        ),
        403 => format!(
            "you may not {what} in namespace `{namespace}`: {message}.\n  Ask for that permission, or select another namespace \
             with -n."
        ),
        404 if !is_absent(status) => {
            "the custom resource StorageCluster is not installed in this cluster: install the chart annulus-crds.\n  If this is the \
             wrong cluster, select another one with --context."
                .to_owned()
        }
        409 => format!("another client changed the resource at the same time: {message}. Try again."),
        500.. => return Failure::Unavailable(format!("the API server could not {what}: {message} ({})", status.code)),
        code => format!("the API server refused to {what}: {message} ({code})"),
    })
}

/// The configuration, and the proxy that the kubeconfig names.
async fn config(target: &Target) -> Result<(Config, Option<String>), Failure> {
    let unusable = |reason: &dyn Display| Failure::Usage(format!("the kubeconfig can't be used: {reason}"));
    let paths = paths(target);
    for path in &paths {
        // kube panics on a truncated UTF-16 character.
        if let Err(error @ FileError::Mistake { .. }) = load(path, MAX_KUBECONFIG_BYTES) {
            return Err(unusable(&error));
        }
    }
    let kubeconfig = match read(&paths) {
        Ok(kubeconfig) => kubeconfig,
        // In a pod, the in-cluster configuration replaces the kubeconfig.
        Err(error) if target.kubeconfig.is_none() && target.context.is_none() && is_missing(&error) => {
            let config = Config::incluster().map_err(|_| {
                Failure::Usage(format!("there is no kubeconfig: {}.\n  Set --kubeconfig or KUBECONFIG.", chain(&error)))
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
    let exists = |path: &&PathBuf| path.try_exists().unwrap_or(true);
    let existing: Vec<&PathBuf> = paths.iter().filter(exists).collect();
    match (existing.is_empty(), paths.first()) {
        (true, None) => Err(KubeconfigError::FindPath),
        (true, Some(first)) => Kubeconfig::read_from(first),
        (false, _) => {
            existing.iter().try_fold(Kubeconfig::default(), |merged, path| merged.merge(Kubeconfig::read_from(path)?))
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

/// Locates the mistake in a kubeconfig that kube has rejected, because kube's own message is hard to read.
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

/// Returns an error that lists the existing contexts if the selected one is missing.
fn wrong_context(kubeconfig: &Kubeconfig, wanted: Option<&str>) -> Option<Failure> {
    let names: Vec<&str> = kubeconfig.contexts.iter().map(|context| context.name.as_str()).collect();
    let existing = if names.is_empty() { "it has none".to_owned() } else { format!("it has {}", names.join(", ")) };
    match wanted.or(kubeconfig.current_context.as_deref()).filter(|name| !name.is_empty()) {
        Some(name) if names.contains(&name) => None,
        Some(name) => Some(Failure::Usage(format!("there is no context `{name}` in the kubeconfig; {existing}."))),
        None => Some(Failure::Usage(format!(
            "the kubeconfig has no current context: select one with --context, or set it with `kubectl config use-context`; {existing}."
        ))),
    }
}

/// Formats an error with its sources. Skips repeated text, because many kube errors include their source.
pub(crate) fn chain(error: &dyn std::error::Error) -> String {
    let mut text = error.to_string();
    let mut source = error.source();
    while let Some(cause) = source {
        let cause_text = cause.to_string();
        if !text.contains(&cause_text) {
            text.push_str(": ");
            text.push_str(&cause_text);
        }
        source = cause.source();
    }
    text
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
    fn api_errors_name_the_request_and_a_remedy() {
        let failure = |code, name| refused("list StorageClusters", "shop", &status(code, name));
        assert!(failure(404, None).to_string().contains("install the chart annulus-crds"));
        assert!(
            failure(403, None).to_string().contains("may not list StorageClusters in namespace `shop`: it says no")
        );
        assert!(failure(401, None).to_string().contains("Log in again"));
        assert!(failure(422, Some("demo")).to_string().contains("it says no (422)"));
        assert!(matches!(failure(503, None), Failure::Unavailable(_)));
        assert!(is_absent(&status(404, Some("demo"))) && !is_absent(&status(404, None)));
    }

    #[test]
    fn the_error_for_an_unknown_context_lists_the_existing_ones() {
        let text =
            "contexts: [{name: a, context: {cluster: c}}, {name: b, context: {cluster: c}}]\ncurrent-context: b\n";
        let kubeconfig = Kubeconfig::from_yaml(text).unwrap();
        assert!(wrong_context(&kubeconfig, None).is_none() && wrong_context(&kubeconfig, Some("a")).is_none());
        let wrong = wrong_context(&kubeconfig, Some("x")).unwrap();
        assert!(
            matches!(&wrong, Failure::Usage(message) if message.contains("`x`") && message.contains("it has a, b")),
            "{wrong}"
        );
        let none = wrong_context(&Kubeconfig::default(), None).unwrap().to_string();
        assert!(none.contains("no current context") && none.contains("it has none"), "{none}");
    }

    #[tokio::test]
    async fn an_explicit_kubeconfig_must_exist() {
        let target = Target { namespace: None, context: None, kubeconfig: Some("/nowhere/kubeconfig".into()) };
        let failure = config(&target).await.unwrap_err();
        assert!(matches!(&failure, Failure::Usage(message) if message.contains("/nowhere/kubeconfig")), "{failure}");
    }

    #[tokio::test]
    async fn kubeconfig_encodings_are_accepted_and_errors_have_a_line() {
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
