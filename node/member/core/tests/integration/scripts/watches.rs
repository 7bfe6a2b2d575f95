//! The requests of watches in lane scripts, and their responses in traces. A position is `INDEX`, or `INDEX-N` before the last N
//! changes of an entry.

use std::sync::Arc;

use annulus_core::changes::{
    Batch, Change, ChangesQuery, CurrentQuery, Effect, Filter, Name, Position, Request, Response, Rest, Selector, Space,
};
use annulus_core::id::{GroupId, MemberId, PartitionId};
use annulus_core::lane::Operation;
use bytes::Bytes;

use super::arguments::{Arguments, Result};
use super::trace::{show, ttl};

/// Parses the arguments of `changes` or `current`. The prefix selects keys and locks, and `only=yes` makes it one name.
pub fn request(command: &str, arguments: &mut Arguments) -> Result<(GroupId, Operation)> {
    let group = PartitionId(arguments.number("a partition")?).group();
    let prefix = Bytes::from(arguments.need("a prefix")?.trim_end_matches('*').to_owned());
    let select = if arguments.option("only").is_some() { Selector::exact } else { Selector::prefix };
    let selectors = [Space::Keys, Space::Locks].map(|space| select(space, prefix.clone()));
    let filter = Arc::new(Filter::new(selectors.to_vec(), true));
    let max_bytes = arguments.option_number("bytes")?.unwrap_or(65_536);
    let request = if command == "changes" {
        let after =
            Position { index: arguments.number("an index")?, left: arguments.option_number("left")?.unwrap_or(0) };
        let waiter = arguments.option_number("waiter")?.and_then(MemberId::new);
        Request::Changes(ChangesQuery { filter, after, max_bytes, waiter })
    } else {
        let after = arguments.option("after").map(|key| Name { space: Space::Keys, bytes: key.to_owned().into() });
        let since = arguments.option_number("since")?.map(Position::after);
        Request::Current(CurrentQuery { filter, after, since, max_bytes })
    };
    Ok((group, Operation::Watch(request)))
}

pub fn response(response: &Response) -> String {
    match response {
        Response::Changes { batch: found, is_current: true } => batch(found),
        Response::Changes { batch: found, is_current: false } => format!("{}, not current", batch(found)),
        Response::Current { batch: found, rest } => match rest {
            Rest::Nothing => format!("{}, end", batch(found)),
            Rest::After(name) => format!("{}, more after {}", batch(found), show(&name.bytes)),
            Rest::Unchanged => format!("{}, ask again", batch(found)),
        },
        Response::Forgotten { applied } => format!("forgotten, applied {applied}"),
        Response::Bookmark(text) => format!("bookmark {text:?}"),
    }
}

fn batch(batch: &Batch) -> String {
    let reached = format!("reached {}", position(batch.reached));
    batch.changes.iter().map(change).chain([reached]).collect::<Vec<_>>().join("; ")
}

fn change(change: &Change) -> String {
    let name = show(&change.name.bytes);
    let what = match &change.effect {
        Effect::Put { version, value, ttl_ms } => format!("put {name}={} v{version}{}", show(value), ttl(*ttl_ms)),
        Effect::Delete { version, is_expired: false } => format!("delete {name} v{version}"),
        Effect::Delete { version, is_expired: true } => format!("expire {name} v{version}"),
        Effect::Holders(holders) => {
            let holders: Vec<_> = holders.iter().map(|it| format!("{}#{}", show(&it.owner), it.token)).collect();
            format!("lock {name} [{}]", holders.join(" "))
        }
    };
    format!("{} {what}", position(change.position))
}

fn position(Position { index, left }: Position) -> String {
    if left == 0 { index.to_string() } else { format!("{index}-{left}") }
}
