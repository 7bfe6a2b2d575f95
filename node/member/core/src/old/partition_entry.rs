//! The handwritten encodings of `partition/entry.rs`.

use super::{Command, Entry, Rules};
use crate::codec::{Result, Writer};
use crate::group::Configure;
use crate::old::Reader;
use crate::partition::codec::old::{read_fenced, read_write, write_fenced, write_write};
use crate::partition::{check, keyspace, lock, moment, restore, txn};
use bytes::Bytes;

const VERSION: u8 = 4;
const WRITE: u8 = 1;
const EXPIRE: u8 = 2;
const CONFIGURE: u8 = 3;
const FENCED_WRITE: u8 = 4;
const LOCK: u8 = 5;
const EXTEND_LEASES: u8 = 6;
const TXN: u8 = 7;
const MOMENT: u8 = 8;
const RESTORE: u8 = 9;
const CHECK: u8 = 10;
const WITH_STEPS: u8 = 11;
const KEYSPACE: u8 = 12;

fn write_command(writer: &mut Writer, command: &Command) {
    match command {
        Command::Write(write) => match &write.fence {
            None => {
                writer.u8(WRITE);
                write_write(writer, write);
            }
            Some(fence) => {
                writer.u8(FENCED_WRITE);
                write_fenced(writer, write, fence);
            }
        },
        Command::Lock(command) => {
            writer.u8(LOCK);
            lock::codec::old::write_command(writer, command);
        }
        Command::Txn(command) => {
            writer.u8(TXN);
            txn::codec::old::write_command(writer, command);
        }
        Command::Moment(command) => {
            writer.u8(MOMENT);
            moment::codec::old::write_command(writer, command);
        }
        Command::Restore(command) => {
            writer.u8(RESTORE);
            restore::codec::old::write_command(writer, command);
        }
        Command::Check(command) => {
            writer.u8(CHECK);
            check::codec::old::write_command(writer, command);
        }
        Command::Keyspace(name, command) => {
            writer.u8(KEYSPACE);
            keyspace::codec::old::write_command(writer, name, command);
        }
        Command::ExtendLeases => writer.u8(EXTEND_LEASES),
        Command::Expire => writer.u8(EXPIRE),
        Command::Configure(configure) => {
            writer.u8(CONFIGURE);
            configure.old_write(writer);
        }
        Command::WithSteps(command, steps) => {
            assert!(command.can_take_steps(), "replicas can decode the entry");
            writer.u8(WITH_STEPS);
            write_command(writer, command);
            writer.list(steps, txn::codec::old::write_finish_step);
        }
    }
}

fn read_command(reader: &mut Reader, kind: u8) -> Result<Command> {
    Ok(match kind {
        WRITE => Command::Write(read_write(reader)?),
        FENCED_WRITE => Command::Write(read_fenced(reader)?),
        LOCK => Command::Lock(lock::codec::old::read_command(reader)?),
        TXN => Command::Txn(txn::codec::old::read_command(reader)?),
        EXTEND_LEASES => Command::ExtendLeases,
        EXPIRE => Command::Expire,
        MOMENT => Command::Moment(moment::codec::old::read_command(reader)?),
        RESTORE => Command::Restore(restore::codec::old::read_command(reader)?),
        CHECK => Command::Check(check::codec::old::read_command(reader)?),
        KEYSPACE => {
            Command::Keyspace(keyspace::codec::old::read_name(reader)?, keyspace::codec::old::read_command(reader)?)
        }
        CONFIGURE => Command::Configure(Configure::old_read(reader)?),
        id => return Err(reader.unknown(id)),
    })
}

impl Entry {
    pub(crate) fn old_encode(&self) -> Bytes {
        let mut writer = Writer::with_capacity(self.command.overhead_bytes() + self.command.payload_bytes());
        writer.u8(match self.rules {
            Rules::First => 1,
            Rules::Second => 2,
            Rules::Third => 3,
            Rules::Fourth => 4,
        });
        writer.u64(self.clock_ms);
        write_command(&mut writer, &self.command);
        writer.finish()
    }

    pub(crate) fn old_decode(bytes: Bytes) -> Result<Self> {
        let mut reader = Reader::new(bytes, "partition entry");
        let rules = match reader.version(VERSION)? {
            1 => Rules::First,
            2 => Rules::Second,
            3 => Rules::Third,
            _ => Rules::Fourth,
        };
        let clock_ms = reader.u64()?;
        let command = match reader.u8()? {
            WITH_STEPS => {
                let kind = reader.u8()?;
                let command = read_command(&mut reader, kind)?;
                if !command.can_take_steps() {
                    return Err(reader.out_of_range());
                }
                Command::WithSteps(Box::new(command), reader.list(txn::codec::old::read_finish_step)?)
            }
            kind => read_command(&mut reader, kind)?,
        };
        reader.end()?;
        Ok(Self { clock_ms, rules, command })
    }
}
