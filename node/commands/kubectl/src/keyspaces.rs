//! `kube keyspaces`: manages keyspaces through the admin port of a member.

use std::time::Duration;

use annulus_api::backup as api;
use annulus_api::problem::Kind;
use annulus_api::route::Route;
use annulus_client::backup::LoadMode;
use annulus_client::keyspaces::{Keyspace, List};
use annulus_command::exit::Failure;
use annulus_command::keyspaces::{Action, Keyspaces, Store, outcome_unknown, unsupported};
use annulus_command::troubleshooting;
use annulus_etcd_import::Target;
use annulus_types::keyspace::{Name, Settings};
use annulus_types::keyspace_record::Origin;
use annulus_types::record::{self, Record};
use annulus_types::tally::Tally;
use bytes::Bytes;
use http::{Method, StatusCode};
use serde::de::DeserializeOwned;
use serde_json::json;

use crate::args::ClusterOption;
use crate::connect::Server;
use crate::members::{ADMIN_PORT, LONG_TIMEOUT, Members, SHORT_TIMEOUT};
use crate::port_error::Error;
use crate::ports::Request;

/// Time for which a member waits for the leaders of the partitions.
const STORE_TIMEOUT: &str = "5s";
/// Time for the whole request, including the token, the tunnel and the handshake.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(10);
const MAX_TRIED_MEMBERS: usize = 5;

/// The member that gets the requests.
struct Pod<'a> {
    members: Members<'a>,
    name: &'a str,
}

/// Runs the command. A change is sent only once, so this first finds a member that responds.
pub(crate) async fn run(server: &Server, arguments: &Keyspaces<ClusterOption>) -> Result<(), Failure> {
    let cluster = server.cluster(arguments.selection().cluster.as_deref()).await?;
    let (members, mut candidates) = (Members::of(server, &cluster), Vec::from_iter(cluster.members()));
    candidates.sort_by_key(|member| !member.ready);
    let mut last = "the store has no members yet".to_owned();
    for name in candidates.iter().take(MAX_TRIED_MEMBERS).map(|member| member.name.as_str()) {
        let response = members.send(Request::get(name, ADMIN_PORT, Route::Health.path()), SHORT_TIMEOUT).await;
        match response.and_then(|response| response.text()) {
            Ok(_) => return arguments.run(&Pod { members, name }, annulus_etcd_import::run).await,
            Err(error @ Error::Forbidden { .. }) => return Err(Failure::Refused(error.to_string())),
            Err(Error::Failed(reason)) => last = format!("{name}: {reason}"),
        }
    }
    Err(Failure::Unavailable(format!("no member responds; {last}")).see(troubleshooting::FIRST_STEPS))
}

impl Pod<'_> {
    async fn request<T: DeserializeOwned>(&self, method: Method, path: &str, body: String) -> Result<T, Failure> {
        let response = self.exchange(method, path, body.into(), REQUEST_TIMEOUT).await?;
        serde_json::from_slice(&response).map_err(|error| unreadable(self.name, error))
    }

    /// Returns the body of a successful response.
    async fn exchange(&self, method: Method, path: &str, body: Bytes, limit: Duration) -> Result<Bytes, Failure> {
        let separator = if path.contains('?') { '&' } else { '?' };
        let (pod, is_read, path) =
            (self.name, method == Method::GET, format!("{path}{separator}timeout={STORE_TIMEOUT}"));
        let failure = |error| match error {
            Error::Forbidden { .. } => Failure::Refused(format!("{error}. Nothing was changed.")),
            Error::Failed(reason) if is_read => Failure::Unavailable(format!("{pod}: {reason}")),
            Error::Failed(reason) => outcome_unknown(&format!("{pod}: {reason}")),
        };
        let request = Request { pod, port: ADMIN_PORT, method, path: &path, body };
        let response = self.members.send(request, limit).await.map_err(failure)?;
        let reason = || format!("{pod}: {}", response.reason());
        match (response.problem(), response.status) {
            (Some(problem), _) if problem.ends_with(Kind::UnknownPath.slug()) => Err(unsupported()),
            (
                Some(_),
                StatusCode::TOO_MANY_REQUESTS | StatusCode::SERVICE_UNAVAILABLE | StatusCode::INSUFFICIENT_STORAGE,
            ) => Err(Failure::Unavailable(reason())),
            (_, status) if status.is_client_error() => Err(Failure::Refused(reason())),
            (_, status) if status.is_success() => Ok(response.body),
            _ => Err(failure(Error::Failed(response.reason()))),
        }
    }
}

fn unreadable(pod: &str, error: impl std::fmt::Display) -> Failure {
    Failure::Unavailable(format!("the response of {pod} can't be read: {error}"))
}

impl Store for Pod<'_> {
    async fn list(&self) -> Result<List, Failure> {
        self.request(Method::GET, Route::AdminKeyspaces.path(), String::new()).await
    }

    async fn send(&self, name: &str, action: Action) -> Result<Keyspace, Failure> {
        let (method, body) = match action {
            Action::Get => (Method::GET, String::new()),
            Action::Create(settings) => (Method::POST, json!(settings).to_string()),
            Action::Change(settings) => (Method::PATCH, json!(settings).to_string()),
            Action::Delete { .. } => (Method::DELETE, String::new()),
        };
        let query = if matches!(action, Action::Delete { keeps_rules: true }) { "?keep_rules=true" } else { "" };
        self.request(method, &(Route::AdminKeyspace.path_with(name) + query), body).await
    }
}

impl Target for Pod<'_> {
    async fn begin(
        &self,
        name: &Name,
        restore: u64,
        mode: LoadMode,
        settings: Settings,
    ) -> Result<(u64, u64), Failure> {
        let mode = if mode == LoadMode::Import { api::LoadMode::Import } else { api::LoadMode::ImportReplace };
        let body = json!(api::KeyspaceLoadBegin::new(restore, mode, settings)).to_string();
        let load: api::KeyspaceLoad =
            self.request(Method::PUT, &Route::AdminRestoreKeyspace.path_with(name), body).await?;
        Ok((load.id, load.step))
    }

    async fn read(&self, load: &Origin, from: &str) -> Result<(Vec<Record>, Option<String>), Failure> {
        let path = format!("{}?id={}", Route::AdminLoadedRecords.path_with(&load.name), load.id);
        let page = self.exchange(Method::POST, &path, from.to_owned().into(), LONG_TIMEOUT).await?;
        record::decode_page(page).map_err(|error| unreadable(self.name, error))
    }

    async fn write(&self, load: &Origin, step: u64, rows: &[Record]) -> Result<(), Failure> {
        let path = format!("{}?keyspace={}&id={}&step={step}", Route::AdminRestoreKeys.path(), load.name, load.id);
        self.exchange(Method::POST, &path, record::encode(rows), LONG_TIMEOUT).await.map(drop)
    }

    async fn finish(&self, load: &Origin, tally: Tally, above: u64) -> Result<u64, Failure> {
        let body = json!(api::KeyspaceLoadFinish { id: load.id, tally: tally.to_string(), highest_version: above });
        let path = Route::AdminRestoreKeyspace.path_with(&load.name);
        let load: api::KeyspaceLoad = self.request(Method::POST, &path, body.to_string()).await?;
        Ok(load.revision.unwrap_or_default())
    }

    async fn cancel(&self, load: &Origin) -> Result<(), Failure> {
        let path = format!("{}?id={}", Route::AdminRestoreKeyspace.path_with(&load.name), load.id);
        self.exchange(Method::DELETE, &path, Bytes::new(), REQUEST_TIMEOUT).await.map(drop)
    }
}
