//! Encoding of the commands, the responses and the record of a partition's role.

use annulus_types::id::{ClusterId, MomentId};
use annulus_types::keyspace::Name;
use annulus_types::keyspace_record::{Row, Summary};
use bytes::Bytes;

use crate::codec::{RecordFormat, encodings};
use crate::partition::codec::Records;
use crate::partition::keyspace::Planned;
use crate::partition::standby::command::{
    Action, Command, Point, Reason, Request, Response, Role, Section, Stage, Status,
};

pub(super) const RECORD: RecordFormat = RecordFormat { what: "role", version: 1, usual_bytes: 256 };

/// The record of a partition's role.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub(super) struct Stored {
    pub(super) run: u64,
    pub(super) role: Role,
    pub(super) promoted_version: u64,
    /// The clock of the first point.
    pub(super) first_clock_ms: u64,
    /// The keyspaces that the next point changes.
    pub(super) keyspaces: Vec<Planned>,
    /// The saved record at which `Undo` continues.
    pub(super) undo_from: Bytes,
}

encodings! {
    struct Stored {
        run: u64, role: Role, promoted_version: u64, first_clock_ms: u64, keyspaces: Vec<Planned>, undo_from: Bytes,
    }
    enum Role {
        1 => Primary,
        2 => Closed { reason: Reason, version: u64, run: u64 },
        3 => Standby { point: Option<Point>, next: Option<(Point, Stage)> },
    }
    enum Reason {
        1 => Joining,
        2 => HandingOver,
        3 => HandedOver,
        4 => Replaced,
    }
    enum Stage {
        1 => Loading,
        2 => Sealed,
        3 => Mismatch,
        4 => Undoing,
    }
    struct Point { id: MomentId, store: ClusterId, chain: String, number: u64, time_ms: u64, version: u64, elapsed_ms: u64 }
    struct Planned { name: Name, summary: Option<Summary>, is_new: bool }

    struct Command { run: u64, action: Action }
    enum Action {
        1 => Claim,
        2 => Close(reason: Reason),
        3 => Open,
        4 => Enter,
        5 => Begin { point: Point, keyspaces: Vec<Planned> },
        6 => Keys(records: Records),
        7 => Rows(name: Name, rows: Vec<Row>),
        8 => Seal,
        9 => Commit(id: MomentId),
        10 => Undo(id: MomentId),
        11 => Locks(records: Records),
        12 => Promote(version: u64),
    }
    enum Request {
        1 => Change(command: Command),
        2 => Status,
        3 => Records { section: Section, from: Bytes },
    }
    enum Section {
        1 => Keys,
        2 => Keyspace(name: Name),
        3 => Locks,
    }
    enum Response {
        1 => Status(status: Box<Status>),
        2 => Records { records: Records, next: Option<Bytes> },
    }
    struct Status {
        run: u64, role: Role, promoted_version: u64, version: u64, bytes: u64, is_empty: bool, is_restoring: bool,
        idle_ms: u64,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::codec::pinned::Examples;

    #[test]
    fn records_keep_their_bytes() {
        Examples::new(include_str!("../../../tests/fixtures/pinned/standby.txt"))
            .record("role", |stored| RECORD.encode(stored), |bytes| RECORD.decode::<Stored>(bytes))
            .finish();
    }
}
