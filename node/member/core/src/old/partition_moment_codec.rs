//! The handwritten encodings of `partition/moment/codec.rs`.

use crate::codec::{Result, Writer};
use crate::group::old::{read_position, write_position};
use crate::old::{Reader, read_tally, write_tally};
use crate::partition::codec::old::{read_key, read_records, read_scan, write_records, write_scan};
use crate::partition::moment::command::{Attempt, Command, Moment, Read, RecordsQuery, Request, Response};
use crate::partition::txn::codec::old as txn;
use annulus_types::id::MomentId;
use bytes::Bytes;

const RECORD_VERSION: u8 = 1;
const IS_SETTLED: u8 = 1;
const HAS_KEYSPACES: u8 = 2;

pub(crate) fn encode_moment(moment: &Moment) -> Bytes {
    let mut writer = Writer::with_capacity(64);
    writer.u8(RECORD_VERSION);
    write_moment(&mut writer, moment);
    writer.finish()
}

pub(crate) fn decode_moment(bytes: Bytes) -> Result<Moment> {
    let mut reader = Reader::new(bytes, "moment");
    reader.version(RECORD_VERSION)?;
    let moment = read_moment(&mut reader)?;
    reader.end().map(|()| moment)
}

fn write_moment(writer: &mut Writer, moment: &Moment) {
    let Moment { id, version, clock_ms, deadline_ms, is_settled, bytes, saved_bytes, max_saved_bytes, keyspaces } =
        *moment;
    for number in [id.0, version, clock_ms, deadline_ms, bytes, saved_bytes, max_saved_bytes] {
        writer.u64(number);
    }
    writer.u8(u8::from(is_settled) * IS_SETTLED + u8::from(keyspaces > 0) * HAS_KEYSPACES);
    if keyspaces > 0 {
        writer.u32(keyspaces);
    }
}

fn read_moment(reader: &mut Reader) -> Result<Moment> {
    let (id, version, clock_ms, deadline_ms) = (read_id(reader)?, reader.u64()?, reader.u64()?, reader.u64()?);
    let (bytes, saved_bytes, max_saved_bytes, flags) = (reader.u64()?, reader.u64()?, reader.u64()?, reader.u8()?);
    let keyspaces = match flags & !IS_SETTLED {
        0 => 0,
        HAS_KEYSPACES => reader.u32()?,
        _ => return Err(reader.unknown(flags)),
    };
    let is_settled = flags & IS_SETTLED != 0;
    Ok(Moment { id, version, clock_ms, deadline_ms, is_settled, bytes, saved_bytes, max_saved_bytes, keyspaces })
}

fn write_kind_and_id(writer: &mut Writer, kind: u8, id: MomentId) {
    writer.u8(kind);
    writer.u64(id.0);
}

fn read_id(reader: &mut Reader) -> Result<MomentId> {
    reader.u64().map(MomentId)
}

pub(crate) fn write_command(writer: &mut Writer, command: &Command) {
    match command {
        Command::Mark { id, after, max_moments, spare_bytes } => {
            write_kind_and_id(writer, 1, *id);
            write_position(writer, *after);
            writer.u32(*max_moments);
            writer.u64(*spare_bytes);
        }
        Command::Settle { id, included, keep_ms } => {
            write_kind_and_id(writer, 2, *id);
            writer.list(included, |writer, version| writer.u64(*version));
            writer.u64(*keep_ms);
        }
        Command::Keep { id, keep_ms } => {
            write_kind_and_id(writer, 3, *id);
            writer.u64(*keep_ms);
        }
        Command::End { id } => write_kind_and_id(writer, 4, *id),
    }
}

pub(crate) fn read_command(reader: &mut Reader) -> Result<Command> {
    let (kind, id) = (reader.u8()?, read_id(reader)?);
    Ok(match kind {
        1 => {
            Command::Mark { id, after: read_position(reader)?, max_moments: reader.u32()?, spare_bytes: reader.u64()? }
        }
        2 => Command::Settle { id, included: reader.list(Reader::u64)?, keep_ms: reader.u64()? },
        3 => Command::Keep { id, keep_ms: reader.u64()? },
        4 => Command::End { id },
        kind => return Err(reader.unknown(kind)),
    })
}

pub(crate) fn write_request(writer: &mut Writer, request: &Request) {
    match request {
        Request::Pause { id, duration_us } => {
            write_kind_and_id(writer, 1, *id);
            writer.u64(*duration_us);
        }
        Request::Resume { id } => write_kind_and_id(writer, 2, *id),
        Request::Change(command) => {
            writer.u8(3);
            write_command(writer, command);
        }
        Request::Read(Read::Tally { id }) => write_kind_and_id(writer, 8, *id),
        Request::Read(Read::List) => writer.u8(4),
        Request::Read(Read::Get { id, key }) => {
            write_kind_and_id(writer, 5, *id);
            writer.bytes(key.bytes());
        }
        Request::Read(Read::Scan { id, scan }) => {
            write_kind_and_id(writer, 6, *id);
            write_scan(writer, scan);
        }
        Request::Read(Read::Records(query)) => write_query(writer, 7, query),
        Request::Read(Read::Keyspaces(query)) => write_query(writer, 9, query),
    }
}

fn write_query(writer: &mut Writer, kind: u8, RecordsQuery { id, since, from }: &RecordsQuery) {
    write_kind_and_id(writer, kind, *id);
    writer.option(since.map(|since| since.0), Writer::u64);
    writer.bytes(from);
}

fn read_query(reader: &mut Reader) -> Result<RecordsQuery> {
    Ok(RecordsQuery { id: read_id(reader)?, since: reader.option(read_id)?, from: reader.bytes()? })
}

pub(crate) fn read_request(reader: &mut Reader) -> Result<Request> {
    Ok(match reader.u8()? {
        1 => Request::Pause { id: read_id(reader)?, duration_us: reader.u64()? },
        2 => Request::Resume { id: read_id(reader)? },
        3 => Request::Change(read_command(reader)?),
        4 => Request::Read(Read::List),
        5 => Request::Read(Read::Get { id: read_id(reader)?, key: read_key(reader)? }),
        6 => Request::Read(Read::Scan { id: read_id(reader)?, scan: read_scan(reader)? }),
        7 => Request::Read(Read::Records(read_query(reader)?)),
        8 => Request::Read(Read::Tally { id: read_id(reader)? }),
        9 => Request::Read(Read::Keyspaces(read_query(reader)?)),
        kind => return Err(reader.unknown(kind)),
    })
}

pub(crate) fn write_response(writer: &mut Writer, response: &Response) {
    match response {
        Response::Paused(position) => {
            writer.u8(1);
            write_position(writer, *position);
        }
        Response::Marked { attempts, paused_us } => {
            writer.u8(2);
            writer.list(attempts, |writer, Attempt { id, prepared, participants }| {
                txn::write_id(writer, id);
                writer.option(*prepared, Writer::u64);
                txn::write_participants(writer, participants);
            });
            writer.u64(*paused_us);
        }
        Response::Kept(moment) => {
            writer.u8(3);
            write_moment(writer, moment);
        }
        Response::Done => writer.u8(4),
        Response::Interrupted => writer.u8(5),
        Response::TooMany => writer.u8(6),
        Response::Undecided => writer.u8(7),
        Response::Gone => writer.u8(8),
        Response::Moments { clock_ms, moments } => {
            writer.u8(9);
            writer.u64(*clock_ms);
            writer.list(moments, write_moment);
        }
        Response::Records { records, next } => {
            writer.u8(10);
            write_records(writer, records);
            writer.option(next.as_deref(), Writer::bytes);
        }
        Response::Throttled { wait_us } => {
            writer.u8(11);
            writer.u64(*wait_us);
        }
        Response::Tally(tally) => {
            writer.u8(12);
            writer.option(*tally, write_tally);
        }
    }
}

pub(crate) fn read_response(reader: &mut Reader) -> Result<Response> {
    let attempt = |reader: &mut Reader| {
        let (id, prepared) = (txn::read_id(reader)?, reader.option(Reader::u64)?);
        Ok(Attempt { id, prepared, participants: txn::read_participants(reader)? })
    };
    Ok(match reader.u8()? {
        1 => Response::Paused(read_position(reader)?),
        2 => Response::Marked { attempts: reader.list(attempt)?, paused_us: reader.u64()? },
        3 => Response::Kept(read_moment(reader)?),
        4 => Response::Done,
        5 => Response::Interrupted,
        6 => Response::TooMany,
        7 => Response::Undecided,
        8 => Response::Gone,
        9 => Response::Moments { clock_ms: reader.u64()?, moments: reader.list(read_moment)? },
        10 => Response::Records { records: read_records(reader)?, next: reader.option(Reader::bytes)? },
        11 => Response::Throttled { wait_us: reader.u64()? },
        12 => Response::Tally(reader.option(read_tally)?),
        kind => return Err(reader.unknown(kind)),
    })
}

#[test]
fn records_are_the_same() {
    crate::old::Comparison::new("none", 5000)
        .record("moment", encode_moment, decode_moment, super::encode_moment, super::decode_moment)
        .finish();
}
