//! The connection to a keyspace, and the errors of its calls.

use std::cell::RefCell;
use std::fs::File;
use std::io::Read;
use std::path::{Path, PathBuf};
use std::time::Duration;

use annulus_api::problem::Kind;
use annulus_api::route::Route;
use annulus_api::timeline::Revisions;
use annulus_client::{Client, Error};
use annulus_command::connect::Connect;
use annulus_command::exit::Failure;
use annulus_command::problem::kind_of;
use annulus_etcd::{Code, Status};
use annulus_etcd_client::reader::{PINGS, Reader, is_temporary};
use annulus_etcd_client::{Channel, Failure as CallFailure, parse_endpoint};
use annulus_tls::Connector;
use annulus_types::keyspace::Name;
use serde::de::DeserializeOwned;

use super::remedy;

/// Time that a member needs to gather a report from the others.
const REPORT_TIME: Duration = Duration::from_secs(3);
/// A longer token is cut, and is then rejected by the client.
const MAX_TOKEN_BYTES: u64 = 32 * 1024;

/// A keyspace, whose existence is not checked yet.
pub(super) struct Keyspace {
    pub(super) name: Name,
    pub(super) reader: Reader,
    client: Client,
}

impl Keyspace {
    /// Finds the members. So a wrong address or wrong credentials get the same errors as for `/v1`.
    pub(super) async fn connect(name: &Name, connect: &Connect) -> Result<Self, Failure> {
        let (options, token_file) = connect.credentials.files();
        let token = token_file.as_deref().and_then(read_token);
        // A pipe can be read only once.
        let piped = token.clone().filter(|_| token_file.as_ref().is_some_and(|path| !path.is_file()));
        let client = piped.into_iter().fold(connect.builder(), annulus_client::Builder::token).build()?;
        connect.watch(&client);
        let ring = client.ring().await?;
        // The endpoints come first, because they may be the only reachable addresses.
        let addresses = connect.endpoint.iter().chain(ring.members.iter().map(|member| &member.client_address));
        let addresses = Vec::from_iter(addresses.filter_map(|text| Some(parse_endpoint(text).ok()?.0)));
        if addresses.is_empty() {
            return Err(Failure::Usage("with --keyspace, --endpoint must be HOST:PORT".to_owned()));
        }
        let tls = client.uses_tls().then(|| Connector::for_http2(options)).transpose();
        let channel = Channel::new(addresses, tls.map_err(|error| Failure::Usage(error.to_string()))?, PINGS);
        let reader = Reader::new(channel, name, Box::new(current_token(token_file, token)), connect.timeout);
        Ok(Self { name: name.clone(), reader, client })
    }

    /// Returns the times of its revisions.
    pub(super) async fn revisions(&self) -> Result<Revisions, Failure> {
        let revisions: Revisions =
            self.report(&Route::KeyspaceRevisions.path_with(self.name.as_str()), "--time").await?;
        if !revisions.coverage.missing.is_empty() {
            let names = annulus_command::output::escape_line(revisions.coverage.missing.join(", ").as_bytes());
            annulus_command::eprintln!(
                "annulus: warning: no response from {names}, so the times that were recorded there are missing"
            );
        }
        Ok(revisions)
    }

    /// Reads a report about it. `option` is the one that needs the report.
    pub(super) async fn report<T: DeserializeOwned>(&self, path: &str, option: &str) -> Result<T, Failure> {
        match self.client.report(path, REPORT_TIME).await {
            Ok(body) => serde_json::from_slice(&body)
                .map_err(|error| Error::UnexpectedAnswer { reason: error.to_string() }.into()),
            Err(Error::Refused(problem)) if kind_of(&problem) == Some(Kind::Forbidden) => Err(self.denied().await),
            Err(Error::Refused(problem)) if kind_of(&problem) == Some(Kind::UnknownPath) => Err(Failure::Refused(
                format!("the release of the members is too old for {option} with --keyspace; upgrade them"),
            )),
            Err(error) => Err(error.into()),
        }
    }

    /// Adds the remedy to the failure of a call.
    pub(super) async fn explain<T>(&self, result: Result<T, CallFailure>) -> Result<T, Failure> {
        let (name, failure) = match result {
            Ok(value) => return Ok(value),
            Err(failure) => (&self.name, failure),
        };
        let text = format!("the keyspace `{name}` can't be read: {failure}");
        Err(match &failure {
            CallFailure::Status(status) if *status == Status::PERMISSION_DENIED => self.denied().await,
            CallFailure::Status(status) if *status == Status::COMPACTED => self.compacted("the revision is compacted"),
            CallFailure::Status(status) if *status == Status::FUTURE_REVISION => Failure::Refused(format!(
                "the keyspace `{name}` has not reached this revision; `annulus keyspaces` shows its current one"
            )),
            CallFailure::Status(status) if status.message.starts_with("the keyspace does not exist") => {
                Failure::Refused(format!("not found: there is no keyspace `{name}`; `annulus keyspaces` lists them"))
            }
            CallFailure::Status(status)
                if status.code == Code::Unauthenticated || *status == Status::NO_CREDENTIALS =>
            {
                Failure::Refused(format!(
                    "{text}\n  Pass a valid token with --token-file, or a certificate with --cert and --cert-key."
                ))
            }
            CallFailure::Status(status) if status.code == Code::Unimplemented => {
                Failure::Refused(format!("{text}\n  --endpoint must be the client port of a member, not a sidecar."))
            }
            failure if is_temporary(failure) => Failure::Unavailable(format!(
                "{text}\n  Try again, or increase --timeout. `annulus status` lists the members."
            )),
            _ => Failure::Refused(text),
        })
    }

    /// Returns the error for a state that the keyspace no longer has.
    pub(super) fn compacted(&self, reason: &str) -> Failure {
        let name = &self.name;
        Failure::Refused(format!(
            "{reason}.\n  The changes that are kept: `annulus get KEY --keyspace {name} --history`\n  \
             An older state: `annulus backup get URL KEY --keyspace {name} --time TIME`, or `annulus backup scan`\n  \
             A longer history from now on: `annulus keyspaces change {name} --history 1d`. Its size is limited too, so raise \
             --quota if the keyspace has many writes."
        ))
    }

    async fn denied(&self) -> Failure {
        Failure::Refused(remedy::for_denial(&self.name, remedy::caller(&self.client).await))
    }
}

fn read_token(path: &Path) -> Option<String> {
    let mut text = String::new();
    File::open(path).ok()?.take(MAX_TOKEN_BYTES).read_to_string(&mut text).ok()?;
    Some(text.trim_start_matches('\u{feff}').trim().to_owned()).filter(|token| !token.is_empty())
}

/// Returns a function that reads a renewed token, and keeps the last one if that fails.
fn current_token(file: Option<PathBuf>, first: Option<String>) -> impl Fn() -> Option<String> {
    let last = RefCell::new(first);
    move || {
        if let Some(token) = file.as_deref().filter(|path| path.is_file()).and_then(read_token) {
            last.replace(Some(token));
        }
        last.borrow().clone()
    }
}
