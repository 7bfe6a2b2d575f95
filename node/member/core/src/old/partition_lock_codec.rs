//! The handwritten encodings of `partition/lock/codec.rs`.

use crate::codec::{Result, Writer};
use crate::old::Reader;
use crate::partition::lock::command::{Acquire, Command, Holder, Outcome, PlaceView, View, is_ttl};
use crate::partition::lock::queue::{Lock, Place};
use annulus_types::lock::{Mode, Name};

const VERSION_1: u8 = 1;
const VERSION: u8 = 2;

pub(crate) fn write_name(writer: &mut Writer, name: &Name) {
    writer.bytes(name.bytes());
}

pub(crate) fn read_name(reader: &mut Reader) -> Result<Name> {
    let bytes = reader.bytes()?;
    Name::new(bytes).map_err(|_| reader.out_of_range())
}

pub(crate) fn write_command(writer: &mut Writer, command: &Command) {
    match command {
        Command::Acquire(Acquire { name, owner, request, description, mode, ttl_ms, wait_ms }) => {
            writer.u8(1);
            write_name(writer, name);
            for bytes in [owner, request, description] {
                writer.bytes(bytes);
            }
            write_mode(writer, *mode);
            writer.u64(*ttl_ms);
            writer.u64(*wait_ms);
        }
        Command::Renew { name, token, ttl_ms } => {
            writer.u8(2);
            write_name(writer, name);
            writer.u64(*token);
            writer.u64(*ttl_ms);
        }
        Command::Release { name, token } => {
            writer.u8(3);
            write_name(writer, name);
            writer.u64(*token);
        }
        Command::Leave { name, token, asked } => {
            writer.u8(4);
            write_name(writer, name);
            writer.u64(*token);
            writer.u64(*asked);
        }
        Command::Disconnect { name, token, asked } => {
            writer.u8(5);
            write_name(writer, name);
            writer.u64(*token);
            writer.u64(*asked);
        }
    }
}

pub(crate) fn read_command(reader: &mut Reader) -> Result<Command> {
    let command = match reader.u8()? {
        1 => Command::Acquire(Acquire {
            name: read_name(reader)?,
            owner: reader.bytes()?,
            request: reader.bytes()?,
            description: reader.bytes()?,
            mode: read_mode(reader)?,
            ttl_ms: reader.u64()?,
            wait_ms: reader.u64()?,
        }),
        2 => Command::Renew { name: read_name(reader)?, token: reader.u64()?, ttl_ms: reader.u64()? },
        3 => Command::Release { name: read_name(reader)?, token: reader.u64()? },
        4 => Command::Leave { name: read_name(reader)?, token: reader.u64()?, asked: reader.u64()? },
        5 => Command::Disconnect { name: read_name(reader)?, token: reader.u64()?, asked: reader.u64()? },
        id => return Err(reader.unknown(id)),
    };
    let is_valid = match &command {
        Command::Acquire(acquire) => acquire.is_valid(),
        Command::Renew { ttl_ms, .. } => is_ttl(*ttl_ms),
        Command::Release { .. } | Command::Leave { .. } | Command::Disconnect { .. } => true,
    };
    if is_valid { Ok(command) } else { Err(reader.out_of_range()) }
}

fn write_mode(writer: &mut Writer, mode: Mode) {
    writer.u8(match mode {
        Mode::Exclusive => 1,
        Mode::Shared => 2,
    });
}

fn read_mode(reader: &mut Reader) -> Result<Mode> {
    match reader.u8()? {
        1 => Ok(Mode::Exclusive),
        2 => Ok(Mode::Shared),
        id => Err(reader.unknown(id)),
    }
}

fn write_lock(writer: &mut Writer, lock: &Lock) {
    let has_absent = lock.holders.iter().chain(&lock.waiting).any(|place| place.is_absent);
    let place = |writer: &mut Writer, place: &Place| {
        writer.u64(place.token);
        writer.u64(place.asked);
        write_mode(writer, place.mode);
        for bytes in [&place.owner, &place.request, &place.description] {
            writer.bytes(bytes);
        }
        for number in [place.ttl_ms, place.since_ms, place.deadline_ms] {
            writer.u64(number);
        }
        if has_absent {
            writer.bool(place.is_absent);
        }
    };
    writer.u8(if has_absent { VERSION } else { VERSION_1 });
    writer.option(lock.expiry_ms, Writer::u64);
    writer.list(&lock.holders, place);
    writer.u32(u32::try_from(lock.waiting.len()).expect("a queue is short"));
    lock.waiting.iter().for_each(|waiting| place(writer, waiting));
}

fn read_lock(reader: &mut Reader) -> Result<Lock> {
    let version = reader.version(VERSION)?;
    let place = |reader: &mut Reader| {
        Ok(Place {
            token: reader.u64()?,
            asked: reader.u64()?,
            mode: read_mode(reader)?,
            owner: reader.bytes()?,
            request: reader.bytes()?,
            description: reader.bytes()?,
            ttl_ms: reader.u64()?,
            since_ms: reader.u64()?,
            deadline_ms: reader.u64()?,
            is_absent: version >= VERSION && reader.bool()?,
        })
    };
    Ok(Lock {
        expiry_ms: reader.option(Reader::u64)?,
        holders: reader.list(place)?,
        waiting: reader.list(place)?.into(),
    })
}

fn write_holder(writer: &mut Writer, holder: &Holder) {
    writer.u64(holder.token);
    writer.bytes(&holder.owner);
    writer.bytes(&holder.description);
}

fn read_holder(reader: &mut Reader) -> Result<Holder> {
    Ok(Holder { token: reader.u64()?, owner: reader.bytes()?, description: reader.bytes()? })
}

pub(crate) fn write_outcome(writer: &mut Writer, outcome: &Outcome) {
    match outcome {
        Outcome::Granted { token, valid_ms } => {
            writer.u8(1);
            writer.u64(*token);
            writer.u64(*valid_ms);
        }
        Outcome::Queued { token, clock_ms } => {
            writer.u8(2);
            writer.u64(*token);
            writer.u64(*clock_ms);
        }
        Outcome::Held { by, waiting } => {
            writer.u8(3);
            write_holder(writer, by);
            writer.u32(*waiting);
        }
        Outcome::Full => writer.u8(4),
        Outcome::RequestConflict => writer.u8(5),
        Outcome::Renewed { valid_ms } => {
            writer.u8(6);
            writer.u64(*valid_ms);
        }
        Outcome::Released => writer.u8(7),
        Outcome::NotHeld { by } => {
            writer.u8(8);
            writer.option(by.as_ref(), write_holder);
        }
        Outcome::Pinned => writer.u8(9),
    }
}

pub(crate) fn read_outcome(reader: &mut Reader) -> Result<Outcome> {
    Ok(match reader.u8()? {
        1 => Outcome::Granted { token: reader.u64()?, valid_ms: reader.u64()? },
        2 => Outcome::Queued { token: reader.u64()?, clock_ms: reader.u64()? },
        3 => Outcome::Held { by: read_holder(reader)?, waiting: reader.u32()? },
        4 => Outcome::Full,
        5 => Outcome::RequestConflict,
        6 => Outcome::Renewed { valid_ms: reader.u64()? },
        7 => Outcome::Released,
        8 => Outcome::NotHeld { by: reader.option(read_holder)? },
        9 => Outcome::Pinned,
        id => return Err(reader.unknown(id)),
    })
}

fn write_shown_mode(writer: &mut Writer, place: &PlaceView) {
    match (place.is_absent, place.mode) {
        (false, mode) => write_mode(writer, mode),
        (true, Mode::Exclusive) => writer.u8(3),
        (true, Mode::Shared) => writer.u8(4),
    }
}

fn read_shown_mode(reader: &mut Reader) -> Result<(Mode, bool)> {
    match reader.u8()? {
        1 => Ok((Mode::Exclusive, false)),
        2 => Ok((Mode::Shared, false)),
        3 => Ok((Mode::Exclusive, true)),
        4 => Ok((Mode::Shared, true)),
        id => Err(reader.unknown(id)),
    }
}

pub(crate) fn write_view(writer: &mut Writer, view: &View) {
    let place = |writer: &mut Writer, place: &PlaceView| {
        writer.u64(place.token);
        writer.bytes(&place.owner);
        writer.bytes(&place.description);
        write_shown_mode(writer, place);
        for number in [place.ttl_ms, place.since_ms, place.left_ms] {
            writer.u64(number);
        }
    };
    write_name(writer, &view.name);
    writer.list(&view.holders, place);
    writer.list(&view.waiting, place);
    writer.u32(view.waiting_count);
}

pub(crate) fn read_view(reader: &mut Reader) -> Result<View> {
    let place = |reader: &mut Reader| {
        let (token, owner, description) = (reader.u64()?, reader.bytes()?, reader.bytes()?);
        let (mode, is_absent) = read_shown_mode(reader)?;
        let [ttl_ms, since_ms, left_ms] = [reader.u64()?, reader.u64()?, reader.u64()?];
        Ok(PlaceView { token, owner, description, mode, ttl_ms, since_ms, left_ms, is_absent })
    };
    Ok(View {
        name: read_name(reader)?,
        holders: reader.list(place)?,
        waiting: reader.list(place)?,
        waiting_count: reader.u32()?,
    })
}

#[test]
fn records_are_the_same() {
    crate::old::Comparison::new("locks", 5000)
        .value("lock", write_lock, read_lock, super::write_lock, super::read_lock)
        .finish();
}
