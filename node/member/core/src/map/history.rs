//! The most recent changes of the map, each with its reason and the resulting map.
//!
//! # Why consecutive moves are one event
//!
//! Growing from three members to five changes the map about 300 times. As separate events, these changes would push out
//! the ones that matter in an incident: what was requested, when, and by which operator. Consecutive moves are
//! therefore merged, unless a member became active or left. The cost is that intermediate maps are not kept.

use std::ops::ControlFlow;

use bytes::Bytes;

use crate::codec::{Codec, Reader, Writer, encodings};
use crate::map::change::{Change, Reason};
use crate::map::model::Map;
use crate::state::{State, TableId};
use crate::{codec, state};

/// Number of events that are kept.
pub const MAX_EVENTS: usize = 100;
/// Key prefix of events, followed by the big-endian event number.
const PREFIX: &[u8] = b"history/";
const VERSION: u8 = 1;

/// A change of the map, or several moves in a row.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Event {
    /// Epoch after the first change of this event.
    pub first_epoch: u64,
    /// Epoch after the last change of this event.
    pub epoch: u64,
    /// Unix time on the leader, or 0 if unknown.
    pub at_ms: u64,
    /// The highest operator fence at that time.
    pub fence: u64,
    pub reason: Reason,
}

/// The range of stored event numbers.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub(super) struct History {
    /// The oldest event. Unused if the history is empty.
    first: u64,
    /// One more than the newest.
    end: u64,
}

impl History {
    pub(super) fn load(state: &dyn State, table: TableId) -> Result<Self, state::Error> {
        let (mut first, mut end) = (None, 0);
        state.range(table, PREFIX, None, &mut |key, _| {
            let Some(number) = number(key) else { return ControlFlow::Break(()) };
            first.get_or_insert(number);
            end = number + 1;
            ControlFlow::Continue(())
        })?;
        Ok(Self { first: first.unwrap_or_default(), end })
    }

    /// Records a change and the resulting map.
    pub(super) fn note(
        &mut self,
        state: &mut dyn State,
        table: TableId,
        change: &Change,
        map: &Map,
    ) -> Result<(), state::Error> {
        let mut event = Event {
            first_epoch: map.epoch,
            epoch: map.epoch,
            at_ms: change.at_ms,
            fence: map.fence,
            reason: change.reason.clone(),
        };
        let last = if self.end > self.first { self.read(state, table, self.end - 1)? } else { None };
        match last.and_then(|(last, _)| join(&last, &event)) {
            Some(joined) => event = joined,
            None => self.end += 1,
        }
        state.put(table, key(self.end - 1), encode(&event, map));
        while self.end - self.first > MAX_EVENTS as u64 {
            state.delete(table, key(self.first));
            self.first += 1;
        }
        Ok(())
    }

    /// All events, the newest first.
    pub(super) fn events(&self, state: &dyn State, table: TableId) -> Result<Vec<Event>, state::Error> {
        let numbers = (self.first..self.end).rev();
        let events = numbers.map(|number| self.read(state, table, number));
        events.filter_map(Result::transpose).map(|read| read.map(|(event, _)| event)).collect()
    }

    /// Returns the encoded map of the event that ended at `epoch`.
    pub(super) fn map_at(&self, state: &dyn State, table: TableId, epoch: u64) -> Result<Option<Bytes>, state::Error> {
        for number in (self.first..self.end).rev() {
            if let Some((event, map)) = self.read(state, table, number)?
                && event.epoch == epoch
            {
                return Ok(Some(map));
            }
        }
        Ok(None)
    }

    fn read(&self, state: &dyn State, table: TableId, number: u64) -> Result<Option<(Event, Bytes)>, state::Error> {
        let Some(bytes) = state.get(table, &key(number))? else { return Ok(None) };
        let damaged = |error: codec::Error| state::Error { group: table.group, reason: format!("history: {error}") };
        decode(bytes).map(Some).map_err(damaged)
    }
}

/// Merges two consecutive move events.
fn join(last: &Event, next: &Event) -> Option<Event> {
    let Reason::Moves { started, finished, cancelled, message } = &last.reason else { return None };
    let Reason::Moves { started: more, finished: done, cancelled: undone, message: new } = &next.reason else {
        return None;
    };
    // An event in which a member joined or left stays separate.
    if !message.is_empty() || !new.is_empty() {
        return None;
    }
    let reason = Reason::Moves {
        started: started + more,
        finished: finished + done,
        cancelled: cancelled + undone,
        message: String::new(),
    };
    Some(Event { first_epoch: last.first_epoch, reason, ..next.clone() })
}

fn key(number: u64) -> Bytes {
    [PREFIX, &number.to_be_bytes()].concat().into()
}

fn number(key: &[u8]) -> Option<u64> {
    Some(u64::from_be_bytes(key.strip_prefix(PREFIX)?.try_into().ok()?))
}

fn encode(event: &Event, map: &Map) -> Bytes {
    let mut writer = Writer::with_capacity(128);
    writer.u8(VERSION);
    Event::write(&mut writer, event);
    writer.bytes(&map.encode());
    writer.finish()
}

fn decode(bytes: Bytes) -> codec::Result<(Event, Bytes)> {
    let mut reader = Reader::new(bytes, "history event");
    reader.version(VERSION)?;
    let read = (Event::read(&mut reader)?, reader.bytes()?);
    reader.end()?;
    Ok(read)
}

encodings! {
    struct Event { first_epoch: u64, epoch: u64, at_ms: u64, fence: u64, reason: Reason }
}

#[cfg(test)]
mod tests {
    use super::super::model::tests::{bootstrap, members};
    use super::*;
    use crate::id::GroupId;
    use crate::state::MemoryState;

    const TABLE: TableId = TableId { group: GroupId::MAP, generation: 1 };

    fn moves(message: &str) -> Reason {
        Reason::Moves { started: 1, finished: 2, cancelled: 3, message: message.to_owned() }
    }

    /// Records one change for each reason.
    fn history(reasons: impl IntoIterator<Item = Reason>) -> (MemoryState, History) {
        let (mut state, mut history) = (MemoryState::default(), History::default());
        let mut map = bootstrap(members(3)).unwrap();
        for reason in reasons {
            let next = Map { epoch: map.epoch + 1, fence: map.fence + 1, ..map.clone() };
            let change = Change::between(&map, &next, reason, 5).expect("the fence differs");
            history.note(&mut state, TABLE, &change, &next).unwrap();
            map = next;
        }
        (state, history)
    }

    #[test]
    fn consecutive_moves_are_merged_unless_members_changed() {
        let drain = Reason::Drain("m1".to_owned());
        let (state, history) =
            history([moves(""), moves(""), moves("m4 is active"), moves(""), drain.clone(), moves("")]);
        let events = history.events(&state, TABLE).unwrap();
        let actual: Vec<_> = events.iter().map(|event| (event.first_epoch, event.epoch, &event.reason)).collect();
        let joined = Reason::Moves { started: 2, finished: 4, cancelled: 6, message: String::new() };
        let (activated, plain) = (moves("m4 is active"), moves(""));
        assert_eq!(actual, [(7, 7, &plain), (6, 6, &drain), (5, 5, &plain), (4, 4, &activated), (2, 3, &joined)]);
    }

    #[test]
    fn keeps_the_last_hundred_events_with_their_maps() {
        let reasons = (0..150).map(|number| Reason::Drain(number.to_string()));
        let (state, history) = history(reasons);
        assert_eq!(History::load(&state, TABLE).unwrap(), history, "the history can be reloaded");
        let events = history.events(&state, TABLE).unwrap();
        assert_eq!((events.len(), events[0].epoch, events[MAX_EVENTS - 1].epoch), (MAX_EVENTS, 151, 52));
        let at = |epoch| history.map_at(&state, TABLE, epoch).unwrap().map(|map| Map::decode(map).unwrap().epoch);
        assert_eq!((at(151), at(52), at(51), at(152)), (Some(151), Some(52), None, None));
    }
}
