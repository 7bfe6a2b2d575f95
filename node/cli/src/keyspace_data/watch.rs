//! `annulus watch` for a keyspace.
//!
//! ```text
//!  --current ─▶ reset: list the keys at one revision ─▶ follow the changes after it ─▶ reconnect at the last revision
//!                 ▲                                        │ compacted, restored or created again
//!                 └────────────────────────────────────────┘
//! ```
//!
//! The id of an event is the revision up to which the output is complete. Within a reset it is 0.
//!
//! # Why one watch covers all prefixes
//!
//! The etcd API orders the events of one watch, but not those of several. So the command watches one range that includes all
//! its keys, and skips the others.

use std::time::Duration;

use annulus_command::exit::Failure;
use annulus_command::{eprintln, input, stdout};
use annulus_etcd::Status;
use annulus_etcd::messages::{self, DELETE};
use annulus_etcd_client::Failure as CallFailure;
use annulus_etcd_client::reader::{Changes, Pages, Range, Update, is_temporary};
use annulus_types::keyspace::Name;
use serde_json::Map;

use super::item;
use super::keyspace::Keyspace;
use crate::args::Watch;
use crate::key_output::print_status;
use crate::watch_output::{Event, Kind, Reporter, noting_silence};

/// A working member sends progress more often than this.
const SILENCE: Duration = Duration::from_secs(12);
const PAGE: u32 = 1000;
/// Reason of a reset that replaces lost changes.
const UNAVAILABLE: &str = "changes-unavailable";

struct Session<'a> {
    keyspace: Keyspace,
    reporter: Reporter<'a>,
    selected: Vec<Range>,
    /// It includes all of `selected`.
    range: Range,
    has_values: bool,
}

/// The state up to which the output is complete.
#[derive(Clone, Copy)]
struct Position {
    revision: i64,
    keyspace_id: u64,
}

/// Runs `annulus watch --keyspace`.
pub(crate) async fn watch(name: &Name, arguments: &Watch) -> Result<(), Failure> {
    let invalid =
        || Failure::Usage("with --keyspace, --from needs a revision, or an id of `annulus watch -o json`".to_owned());
    let from = arguments
        .from
        .as_ref()
        .map(|id| id.parse::<i64>().ok().filter(|id| *id >= 0).ok_or_else(invalid))
        .transpose()?;
    let keys = Vec::from_iter(arguments.keys.iter().chain(&arguments.until).map(|key| input::name(key)));
    if keys.iter().any(Vec::is_empty) {
        return Err(Failure::Usage("a key must not be empty".to_owned()));
    }
    let prefixes = arguments.prefixes.iter().map(|prefix| Range::prefix(&input::name(prefix)));
    let selected = Vec::from_iter(prefixes.chain(keys.iter().map(|key| Range::key(key))));
    let range = selected.iter().cloned().reduce(Range::joined).unwrap_or_else(|| Range::prefix(b""));
    let keyspace = Keyspace::connect(name, &arguments.connect).await?;
    // Only this first call has a timeout.
    let header = keyspace.explain(keyspace.reader.changes(&range, None).await).await?.header;
    print_status(&arguments.write, "watching; press Ctrl-C to stop");
    let start = match from {
        None if arguments.current => Err("requested"),
        Some(0) => Err("interrupted"),
        Some(revision) if revision > header.revision => Err(UNAVAILABLE),
        from => Ok(Position { revision: from.unwrap_or(header.revision), keyspace_id: header.cluster_id }),
    };
    let has_values = arguments.values || arguments.exec.is_some();
    Session { keyspace, reporter: Reporter::new(arguments), selected, range, has_values }.run(start).await
}

impl Session<'_> {
    /// `start` is a position, or the reason for a reset.
    async fn run(&mut self, mut start: Result<Position, &'static str>) -> Result<(), Failure> {
        while !self.reporter.is_done() {
            let position = match start {
                Ok(position) => Some(position),
                Err(reason) => self.reset(reason).await?,
            };
            if let Some(position) = position {
                self.report(position.revision, Kind::Progress, Map::new()).await?;
                self.follow(position).await?;
            }
            start = Err(UNAVAILABLE);
        }
        Ok(())
    }

    /// Reports the current keys. Returns `None` if their revision is lost before the last page.
    async fn reset(&mut self, reason: &str) -> Result<Option<Position>, Failure> {
        let (mut pages, mut position) = (Pages::new(self.range.clone(), 0, PAGE, self.has_values), None);
        loop {
            let reading = async {
                loop {
                    match self.keyspace.reader.page(&mut pages).await {
                        Err(failure) if is_temporary(&failure) => {}
                        result => return result,
                    }
                }
            };
            let page = match noting_silence(SILENCE, reading).await {
                Ok(None) => return Ok(position),
                Err(CallFailure::Status(_)) if position.is_some() => return Ok(None),
                result => self.keyspace.explain(result).await?.unwrap_or_default(),
            };
            if position.is_none() {
                position = Some(Position {
                    revision: pages.revision(),
                    keyspace_id: page.header.unwrap_or_default().cluster_id,
                });
                self.report(0, Kind::Reset { reason: reason.to_owned() }, Map::new()).await?;
            }
            for item in page.kvs {
                if self.is_selected(&item.key) {
                    let details = item::revisions(&item);
                    self.report(0, Kind::Put(item::entry(item)), details).await?;
                }
            }
        }
    }

    /// Reports changes until `--until` is reached, or until the next ones are lost.
    async fn follow(&mut self, mut position: Position) -> Result<(), Failure> {
        let mut changes = None;
        while !self.reporter.is_done() {
            match stdout::unless_closed(noting_silence(SILENCE, self.next(&mut changes, position))).await? {
                Ok((events, revision)) => {
                    self.report_changes(events).await?;
                    position.revision = position.revision.max(revision);
                }
                Err(cause) => {
                    let revision = position.revision;
                    eprintln!(
                        "annulus: the changes after revision {revision} can't be shown, because {cause}; the current keys follow"
                    );
                    break;
                }
            }
        }
        Ok(())
    }

    /// Returns the next events with their last revision, or the cause of their loss.
    async fn next(
        &self,
        slot: &mut Option<Changes>,
        position: Position,
    ) -> Result<Result<(Vec<messages::Event>, i64), &'static str>, Failure> {
        let reader = &self.keyspace.reader;
        loop {
            let mut changes = match slot.take() {
                Some(changes) => changes,
                None => match reader.resume(&self.range, position.revision).await {
                    Err(failure) if is_temporary(&failure) => continue,
                    result => self.keyspace.explain(result).await?,
                },
            };
            if changes.header.cluster_id != position.keyspace_id {
                return Ok(Err("the keyspace was restored or created again"));
            }
            match changes.next().await {
                Ok(Update::Events { events, revision }) => {
                    *slot = Some(changes);
                    return Ok(Ok((events, revision)));
                }
                Ok(Update::Compacted(_)) => {
                    return Ok(Err("they are compacted, or the keyspace was restored or deleted"));
                }
                Err(CallFailure::Status(status)) if status == Status::RESPONSE_TOO_LARGE => {
                    return Ok(Err("one revision has too many of them"));
                }
                // The next start fails if the cause is permanent, such as a revoked right.
                Err(_) => reader.leave(changes).await,
            }
        }
    }

    async fn report_changes(&mut self, events: Vec<messages::Event>) -> Result<(), Failure> {
        let items = events.into_iter().filter_map(|event| Some((event.kind, event.kv?)));
        let mut items = Vec::from_iter(items.filter(|(_, item)| self.is_selected(&item.key))).into_iter().peekable();
        while let Some((kind, item)) = items.next().filter(|_| !self.reporter.is_done()) {
            let is_last = items.peek().is_none_or(|(_, next)| next.mod_revision > item.mod_revision);
            let (id, details) = (item.mod_revision - i64::from(!is_last), item::revisions(&item));
            let kind = if kind == DELETE {
                Kind::Delete { key: item.key, version: None, is_expired: None }
            } else {
                Kind::Put(item::entry(item))
            };
            self.report(id, kind, details).await?;
        }
        Ok(())
    }

    fn is_selected(&self, key: &[u8]) -> bool {
        self.selected.is_empty() || self.selected.iter().any(|range| range.contains(key))
    }

    async fn report(&mut self, id: i64, kind: Kind, details: Map<String, serde_json::Value>) -> Result<(), Failure> {
        self.reporter.report(&Event { id: id.to_string(), kind, details }).await
    }
}
