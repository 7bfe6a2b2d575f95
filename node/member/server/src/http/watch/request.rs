//! Parses the parameters of a watch.

use std::time::Duration;

use annulus_api::header::{CONTINUE_RESET, LAST_EVENT_ID, prefers};
use annulus_core::changes::{Filter, Selector, Space};
use annulus_core::partition::lock::Name;
use annulus_core::partition::{Key, MAX_KEY_BYTES};
use annulus_core::watch::Id;
use annulus_http::{Kind, Problem};
use bytes::Bytes;
use http::request::Parts;

use super::access::split_scope;
use crate::http::protocol::query;
use crate::http::state::edge::Edge;
use crate::router::Router;

/// The parameters that select names. They can be repeated.
const SELECTORS: [&str; 4] = ["prefix", "key", "locks", "lock_prefix"];
const MAX_SELECTORS: usize = 64;
/// Progress events are almost all the work of idle watches. Many proxies close a connection after 60 s of silence.
const DEFAULT_PROGRESS: Duration = Duration::from_secs(45);
const MIN_PROGRESS: Duration = Duration::from_secs(1);
/// Below the idle timeout of connections.
const MAX_PROGRESS: Duration = Duration::from_secs(60);

/// The parsed parameters of a watch.
pub(super) struct WatchRequest {
    pub(super) filter: Filter,
    /// The id to continue after, and the scope that it was issued for.
    pub(super) from: Option<(Id, String)>,
    pub(super) current: bool,
    pub(super) progress: Duration,
    pub(super) timeout: Duration,
}

impl WatchRequest {
    pub(super) fn read<R: Router>(edge: &Edge<R>, parts: &Parts) -> Result<Self, Problem> {
        let (mut selectors, mut others) = (Vec::new(), Vec::new());
        for pair in parts.uri.query().unwrap_or_default().split('&') {
            let (name, value) = pair.split_once('=').unwrap_or((pair, ""));
            match SELECTORS.into_iter().find(|known| *known == name) {
                Some(name) if selectors.len() == MAX_SELECTORS => {
                    let fault = format_args!("a watch has at most {MAX_SELECTORS} prefixes, keys and locks");
                    return Err(query::invalid(name, fault).with("limit", MAX_SELECTORS));
                }
                Some(name) => selectors.push(selector(name, value)?),
                None => others.push(pair),
            }
        }
        if selectors.is_empty() {
            selectors.push(Selector::prefix(Space::Keys, Bytes::new()));
        }
        let others = others.join("&");
        let names = [
            "prefix",
            "key",
            "locks",
            "lock_prefix",
            "values",
            "current",
            "from",
            "continue_reset",
            "progress",
            "timeout",
        ];
        let [.., values, current, from, continue_reset, progress, timeout] = query::parameters(Some(&others), names)?;
        // A client that has stored only the id lacks the first part of the reset.
        let continues = query::flag("continue_reset", continue_reset)? || prefers(&parts.headers, CONTINUE_RESET);
        let from = start_id(parts, from)?.map(|(id, scope)| (if continues { id } else { id.without_cursor() }, scope));
        Ok(Self {
            filter: Filter::new(selectors, query::flag("values", values)?),
            from,
            current: query::flag("current", current)?,
            progress: progress.map_or(Ok(DEFAULT_PROGRESS), interval)?,
            timeout: edge.timeout(timeout)?,
        })
    }
}

fn selector(parameter: &'static str, value: &str) -> Result<Selector, Problem> {
    let bytes = Bytes::from(query::bytes(parameter, value)?);
    Ok(match parameter {
        "key" => Selector::exact(Space::Keys, Key::new(bytes).map_err(query::invalid_key)?.bytes().clone()),
        "locks" => Selector::exact(Space::Locks, Name::new(bytes).map_err(query::invalid_lock_name)?.bytes().clone()),
        _ if bytes.len() > MAX_KEY_BYTES => {
            return Err(query::too_long(parameter, bytes.len(), MAX_KEY_BYTES));
        }
        "prefix" => Selector::prefix(Space::Keys, bytes),
        _ => Selector::prefix(Space::Locks, bytes),
    })
}

fn interval(value: &str) -> Result<Duration, Problem> {
    let interval = query::duration("progress", value, MAX_PROGRESS).ok().filter(|interval| *interval >= MIN_PROGRESS);
    interval.ok_or_else(|| query::invalid("progress", "it must be a duration from 1s to 1m, such as 15s"))
}

/// Reads `Last-Event-ID`, or else `from`. An `EventSource` reconnects with its first URL, so the header is newer.
fn start_id(parts: &Parts, from: Option<&str>) -> Result<Option<(Id, String)>, Problem> {
    let parse = |text: &[u8]| {
        let (id, scope) = split_scope(text);
        Id::parse(id).map(|id| Some((id, String::from_utf8_lossy(scope).into_owned())))
    };
    let remedy = "send the whole id unchanged, or start without one";
    let invalid_header = |fault: &dyn std::fmt::Display| {
        Problem::new(Kind::InvalidHeader, format!("`Last-Event-ID`: {fault}")).with("header", LAST_EVENT_ID.as_str())
    };
    let mut headers = parts.headers.get_all(LAST_EVENT_ID).iter().filter(|value| !value.is_empty());
    match (headers.next(), headers.next(), from) {
        (Some(_), Some(_), _) => Err(invalid_header(&"it appears twice")),
        (Some(header), ..) => parse(header.as_bytes()).map_err(|error| invalid_header(&format!("{error}; {remedy}"))),
        (None, _, Some(from)) => {
            parse(&query::bytes("from", from)?).map_err(|error| query::invalid("from", format!("{error}; {remedy}")))
        }
        (None, _, None) => Ok(None),
    }
}
