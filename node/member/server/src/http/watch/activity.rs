//! Describes the events of a watch for `top`.

use annulus_core::changes::{Change, Effect, Space};
use annulus_core::watch::{Event, EventKind};

use crate::activity::sample::{Access, Work};
use crate::activity::top::List;
use crate::http::admission::meter::Meter;

/// Counts a batch of events. `values`: the watch sends the values.
pub(super) fn count(meter: &Meter, events: &[Event], values: bool) {
    let changes = events.iter().filter_map(|event| match &event.kind {
        EventKind::Change(published) => Some(&published.change),
        _ => None,
    });
    let work = |Change { name, effect, .. }: &Change| match effect {
        Effect::Put { value, .. } if values => Work::of_key(name.bytes.len() + value.len()),
        _ => Work::of_key(name.bytes.len()),
    };
    meter.count(changes.clone().map(work).sum(), |sample, _| {
        for change in changes {
            if change.name.space == Space::Keys {
                sample.count_key(None, &change.name.bytes, Access::Read, work(change));
            } else if sample.count_work(work(change)) {
                sample.count_name(List::Locks, None, &change.name.bytes, Access::Read, work(change));
            }
        }
    });
}
