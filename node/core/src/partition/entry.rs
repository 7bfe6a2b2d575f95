//! The payload of a partition's log entry.

use bytes::Bytes;

use crate::codec::{Reader, Result, Writer};
use crate::group::Configure;
use crate::partition::codec::{read_fenced, read_write, write_fenced, write_write};
use crate::partition::command::{Change, Write};
use crate::partition::lock::codec::{read_command, write_command};
use crate::partition::{check, lock, moment, restore, txn};

/// The payload of a log entry: `version:u8 clock_ms:u64 kind:u8 body`. The version names the [`Rules`].
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Entry {
    /// The partition clock on the proposing leader, in milliseconds since the partition was created.
    pub clock_ms: u64,
    /// Rules by which all replicas apply the entry.
    pub rules: Rules,
    pub command: Command,
}

/// Rules for commands that every release knows but some releases apply differently. An entry names its rules, so that replicas of
/// different releases apply it in the same way.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Rules {
    /// Rules up to format level 2.
    First,
    /// Rules from format level 3 on: a lock can be released twice, and fences are removed early if there are many.
    Second,
}

impl Rules {
    /// The newest rules that all members of a store with this format level know.
    pub fn at_level(level: u16) -> Self {
        if level >= 3 { Self::Second } else { Self::First }
    }
}

/// The operation in a log entry.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Command {
    /// Change one key.
    Write(Write),
    /// Remove records that have expired at this entry's clock.
    Expire,
    /// Acquire, renew or release a lock.
    Lock(lock::Command),
    /// Run, prepare, probe or finish transactions.
    Txn(txn::Command),
    /// Extend every lock lease to at least one full TTL from this entry's clock.
    ExtendLeases,
    /// Change the group's configuration. The replica handles this, not the state machine.
    Configure(Configure),
    /// Mark, keep or end a moment. Requires format level 7.
    Moment(moment::Command),
    /// Load a backup. Requires format level 7.
    Restore(restore::Command),
    /// Count the records, or compare the replicas. Requires format level 8.
    Check(check::Command),
}

impl Command {
    /// Whether a partition rejects the command during a restore.
    pub(super) fn waits_for_restore(&self) -> bool {
        matches!(
            self,
            Self::Write(_)
                | Self::Lock(lock::Command::Acquire(_))
                | Self::Txn(txn::Command::Alone(_) | txn::Command::Prepare(_))
                | Self::Moment(moment::Command::Mark { .. })
        )
    }
}

const VERSION: u8 = 2;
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

impl Entry {
    /// Encodes the entry in the version of its rules.
    pub fn encode(&self) -> Bytes {
        let size = match &self.command {
            Command::Write(Write { key, change: Change::Put { value, .. } | Change::Update { value }, .. }) => {
                key.bytes().len() + value.len()
            }
            Command::Write(write) => write.key.bytes().len(),
            Command::Txn(txn::Command::Alone(txn::Alone { part, .. })) => part.bytes(),
            Command::Txn(txn::Command::Prepare(prepare)) => prepare.part.bytes(),
            _ => 0,
        };
        let mut writer = Writer::with_capacity(64 + size);
        writer.u8(match self.rules {
            Rules::First => 1,
            Rules::Second => 2,
        });
        writer.u64(self.clock_ms);
        match &self.command {
            Command::Write(write) => match &write.fence {
                None => {
                    writer.u8(WRITE);
                    write_write(&mut writer, write);
                }
                Some(fence) => {
                    writer.u8(FENCED_WRITE);
                    write_fenced(&mut writer, write, fence);
                }
            },
            Command::Lock(command) => {
                writer.u8(LOCK);
                write_command(&mut writer, command);
            }
            Command::Txn(command) => {
                writer.u8(TXN);
                txn::codec::write_command(&mut writer, command);
            }
            Command::Moment(command) => {
                writer.u8(MOMENT);
                moment::codec::write_command(&mut writer, command);
            }
            Command::Restore(command) => {
                writer.u8(RESTORE);
                restore::codec::write_command(&mut writer, command);
            }
            Command::Check(command) => {
                writer.u8(CHECK);
                check::codec::write_command(&mut writer, command);
            }
            Command::ExtendLeases => writer.u8(EXTEND_LEASES),
            Command::Expire => writer.u8(EXPIRE),
            Command::Configure(configure) => {
                writer.u8(CONFIGURE);
                configure.write(&mut writer);
            }
        }
        writer.finish()
    }

    /// Decodes an entry of any supported version.
    pub fn decode(bytes: Bytes) -> Result<Self> {
        let mut reader = Reader::new(bytes, "partition entry");
        let rules = if reader.version(VERSION)? == 1 { Rules::First } else { Rules::Second };
        let clock_ms = reader.u64()?;
        let command = match reader.u8()? {
            WRITE => Command::Write(read_write(&mut reader)?),
            FENCED_WRITE => Command::Write(read_fenced(&mut reader)?),
            LOCK => Command::Lock(read_command(&mut reader)?),
            TXN => Command::Txn(txn::codec::read_command(&mut reader)?),
            EXTEND_LEASES => Command::ExtendLeases,
            EXPIRE => Command::Expire,
            MOMENT => Command::Moment(moment::codec::read_command(&mut reader)?),
            RESTORE => Command::Restore(restore::codec::read_command(&mut reader)?),
            CHECK => Command::Check(check::codec::read_command(&mut reader)?),
            CONFIGURE => Command::Configure(Configure::read(&mut reader)?),
            id => return Err(reader.unknown(id)),
        };
        reader.end()?;
        Ok(Self { clock_ms, rules, command })
    }
}
