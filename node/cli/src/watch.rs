//! `annulus watch`: receives the changes of keys and locks.

use std::pin::pin;
use std::time::Duration;

use annulus_api::problem::Kind as ProblemKind;
use annulus_client::Error;
use annulus_client::watch::{self, Request};
use annulus_command::exit::Failure;
use annulus_command::{input, stdout};
use serde_json::Map;

use crate::args::Watch;
use crate::key_output::print_status;
use crate::keyspace_data;
use crate::watch_output::{Event, Kind, Reporter, noting_silence};

/// A working store sends progress events more often than this.
const SILENCE: Duration = Duration::from_secs(8);

const INVALID_ID: &str = "--from needs the whole id of an event, as `annulus watch -o json` prints it, or of a listing";

/// Runs `annulus watch`.
pub(crate) async fn run(arguments: Watch) -> Result<(), Failure> {
    if let Some(keyspace) = &arguments.keyspace {
        return Box::pin(keyspace_data::watch(keyspace, &arguments)).await;
    }
    if arguments.from.as_deref() == Some("") {
        return Err(Failure::Usage(INVALID_ID.to_owned()));
    }
    let mut watch = request(&arguments)?.start().await.map_err(start_failure)?;
    print_status(&arguments.write, "watching; press Ctrl-C to stop");
    let (mut reporter, mut closed) = (Reporter::new(&arguments), pin!(stdout::closed()));
    while !reporter.is_done() {
        let event = tokio::select! {
            biased;
            event = noting_silence(SILENCE, watch.next()) => event?,
            failure = &mut closed => return Err(failure),
        };
        reporter.report(&convert(event)).await?;
    }
    Ok(())
}

fn convert(event: watch::Event) -> Event {
    let kind = match event.kind {
        watch::Kind::Put(entry) => Kind::Put(entry),
        watch::Kind::Delete { key, version, is_expired, .. } => {
            Kind::Delete { key, version: Some(version), is_expired: Some(is_expired) }
        }
        watch::Kind::Lock { name, holders, .. } => Kind::Lock { name, holders },
        watch::Kind::Reset { reason, .. } => Kind::Reset { reason },
        _ => Kind::Progress,
    };
    Event { id: event.id, kind, details: Map::new() }
}

fn request(arguments: &Watch) -> Result<Request, Failure> {
    let values = arguments.values || arguments.exec.is_some();
    let client = arguments.connect.builder().follow_replaced_store(true).build()?;
    arguments.connect.watch(&client);
    let mut request = client.watch().values(values).current(arguments.current);
    request = arguments.prefixes.iter().fold(request, |request, prefix| request.prefix(input::name(prefix)));
    request = arguments.keys.iter().chain(&arguments.until).fold(request, |request, key| request.key(input::name(key)));
    request = arguments.locks.iter().fold(request, |request, name| request.lock(input::name(name)));
    request = arguments.lock_prefixes.iter().fold(request, |request, prefix| request.lock_prefix(input::name(prefix)));
    Ok(arguments.from.iter().fold(request, Request::after))
}

fn start_failure(error: Error) -> Failure {
    match error {
        Error::Refused(problem) if problem.kind() == ProblemKind::InvalidHeader.slug() => {
            Failure::Usage(INVALID_ID.to_owned())
        }
        Error::Refused(problem) if problem.kind() == ProblemKind::InvalidParameter.slug() => {
            Failure::Usage(problem.detail)
        }
        error => error.into(),
    }
}
