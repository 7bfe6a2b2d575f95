//! Encoding of moments, their requests and their responses. Commands and moments are also stored.

use annulus_types::id::MomentId;
use annulus_types::key::Key;
use annulus_types::tally::Tally;
use bytes::Bytes;

use crate::codec::{Codec, Copied, Omitted, Reader, RecordFormat, Result, Writer, encodings};
use crate::group::LogPosition;
use crate::partition::codec::{Records, ScanWith};
use crate::partition::moment::command::{Attempt, Command, Moment, Read, RecordsQuery, Request, Response};
use crate::partition::txn::Id;
use crate::partition::txn::codec::Participants;

const RECORD: RecordFormat = RecordFormat { what: "moment", version: 1, usual_bytes: 64 };

encodings! {
    struct Moment {
        id: MomentId, version: u64, clock_ms: u64, deadline_ms: u64, bytes: u64, saved_bytes: u64, max_saved_bytes: u64,
        is_settled & keyspaces: Copied<Flags>,
    }
    /// Whether a moment is settled, and the number of its keyspaces. Keyspaces exist only from format level 12, so
    /// older members get only the first two ids.
    enum Flags for (bool, u32) {
        0 => [(false, 0)],
        1 => [(true, 0)],
        2 => [(false, keyspaces)] { keyspaces: u32 },
        3 => [(true, keyspaces)] { keyspaces: u32 },
    }

    enum CommandRows for Command {
        1 => Mark { id: MomentId, after: LogPosition, max_moments: u32, spare_bytes: u64 },
        2 => Settle { id: MomentId, included: Vec<u64>, keep_ms: u64 },
        3 => Keep { id: MomentId, keep_ms: u64 },
        4 => End { id: MomentId },
    }
    enum Request {
        1 => Pause { id: MomentId, duration_us: u64 },
        2 => Resume { id: MomentId },
        3 => Change(command: Command),
        4 => [Request::Read(Read::List)],
        5 => [Request::Read(Read::Get { id, key })] { id: MomentId, key: Key },
        6 => [Request::Read(Read::Scan { id, scan })] { id: MomentId, scan: ScanWith<Omitted> },
        7 => [Request::Read(Read::Records(query))] { query: RecordsQuery },
        8 => [Request::Read(Read::Tally { id })] { id: MomentId },
        9 => [Request::Read(Read::Keyspaces(query))] { query: RecordsQuery },
    }
    struct RecordsQuery { id: MomentId, since: Option<MomentId>, from: Bytes }

    enum Response {
        1 => Paused(position: LogPosition),
        2 => Marked { attempts: Vec<Attempt>, paused_us: u64 },
        3 => Kept(moment: Moment),
        4 => Done,
        5 => Interrupted,
        6 => TooMany,
        7 => Undecided,
        8 => Gone,
        9 => Moments { clock_ms: u64, moments: Vec<Moment> },
        10 => Records { records: Records, next: Option<Bytes> },
        11 => Throttled { wait_us: u64 },
        12 => Tally(tally: Option<Tally>),
    }
    struct Attempt { id: Id, prepared: Option<u64>, participants: Participants }
}

impl Codec for Command {
    fn write(writer: &mut Writer, command: &Self) {
        CommandRows::write(writer, command);
    }

    fn read(reader: &mut Reader) -> Result<Self> {
        // A command without the id of its moment is truncated, even if its kind is unknown.
        reader.need(1 + size_of::<u64>())?;
        CommandRows::read(reader)
    }
}

/// Encodes the record of a moment.
pub(super) fn encode_moment(moment: &Moment) -> Bytes {
    RECORD.encode(moment)
}

/// Decodes the record of a moment.
pub(super) fn decode_moment(bytes: Bytes) -> Result<Moment> {
    RECORD.decode(bytes)
}
