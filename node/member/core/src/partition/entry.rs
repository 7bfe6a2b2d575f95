//! The payload of a partition's log entry.

use bytes::Bytes;

use crate::codec::{Codec, Except, Omitted, Present, Reader, Result, Writer, encodings};
use crate::group::Configure;
use crate::partition::codec::WriteWith;
use crate::partition::command::Write;
use crate::partition::fence::Fence;
use crate::partition::{check, keyspace, lock, moment, restore, standby, txn};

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
    /// Rules from format level 11 on: the outcomes of transactions with generated names share records.
    Third,
    /// Rules from format level 13 on: the quota of a keyspace does not count the values that a transaction replaces.
    Fourth,
    /// Rules from format level 16 on: a keyspace that compacts itself records the deleted keys, and writes share entries and the records of their outcomes.
    Fifth,
    /// Rules from format level 17 on: the partition records that it has deleted a keyspace.
    Sixth,
}

impl Rules {
    /// The newest rules that all members of a store with this format level know.
    pub fn at_level(level: u16) -> Self {
        match level {
            0..3 => Self::First,
            3..11 => Self::Second,
            11..13 => Self::Third,
            13..16 => Self::Fourth,
            16 => Self::Fifth,
            17.. => Self::Sixth,
        }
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
    /// Change a keyspace. Requires format level 12.
    Keyspace(keyspace::Name, keyspace::Command),
    /// Apply a command that [can take steps](Command::can_take_steps), and then finish transactions. Requires format level 11.
    WithSteps(Box<Command>, Vec<txn::FinishStep>),
    /// Apply independent writes of different keys, in this order. Requires format level 16.
    Writes(Vec<Write>),
    /// Change the role of the partition, or load a point of a standby. Requires format level 16.
    Standby(standby::Command),
    /// Start the versions above [`Map::first_version`](crate::map::Map::first_version). Only stores with such a map have it.
    Start(u64),
}

impl Command {
    /// Whether finish steps can share the entry of this command.
    pub fn can_take_steps(&self) -> bool {
        matches!(
            self,
            Self::Write(_)
                | Self::Writes(_)
                | Self::Lock(_)
                | Self::Txn(txn::Command::Alone(_) | txn::Command::Prepare(_))
        )
    }

    /// Returns the command without the finish steps that share its entry.
    pub fn without_steps(&self) -> &Self {
        if let Self::WithSteps(command, _) = self { command } else { self }
    }

    /// Returns its steps that finish transactions.
    pub fn steps(&self) -> &[txn::FinishStep] {
        if let Self::WithSteps(_, steps) | Self::Txn(txn::Command::Finish(steps)) = self { steps } else { &[] }
    }

    /// Returns its puts and deletes of single keys.
    pub fn writes(&self) -> &[Write] {
        match self.without_steps() {
            Self::Write(write) => std::slice::from_ref(write),
            Self::Writes(writes) => writes,
            _ => &[],
        }
    }

    /// Whether the command can read many records that it does not name.
    pub(crate) fn can_read_many_pages(&self) -> bool {
        match self {
            Self::Keyspace(_, command) => {
                command.reads_ranges()
                    || matches!(command, keyspace::Command::Revoke(_) | keyspace::Command::RevokeWithin(..))
            }
            Self::Standby(standby::Command { action, .. }) => {
                matches!(action, standby::Action::Close(_) | standby::Action::Enter | standby::Action::Undo(_))
            }
            _ => matches!(
                self,
                Self::Expire | Self::Check(check::Command::Count) | Self::Restore(restore::Command::Cancel)
            ),
        }
    }

    /// Whether it can be applied while some records are only in memory. Other commands are rare, and those of a check read all records.
    pub(crate) fn allows_delayed_writes(&self) -> bool {
        let command = self.without_steps();
        matches!(
            command,
            Self::Write(_) | Self::Writes(_) | Self::Lock(_) | Self::Txn(_) | Self::Keyspace(..) | Self::Expire
        )
    }

    /// Returns the size of the keys and values of a write or a transaction.
    pub(crate) fn payload_bytes(&self) -> usize {
        match self {
            Self::Write(_) | Self::Writes(_) => self.writes().iter().map(Write::size).sum(),
            Self::Txn(txn::Command::Alone(txn::Alone { part, .. })) => part.bytes(),
            Self::Txn(txn::Command::Prepare(prepare)) => prepare.part.bytes(),
            Self::WithSteps(command, _) => command.payload_bytes(),
            Self::Keyspace(name, keyspace::Command::Txn(txn)) => name.bytes().len() + txn.bytes(),
            Self::Keyspace(_, command) => command.added_bytes().unwrap_or_default(),
            Self::Standby(command) => command.action.added_bytes().unwrap_or_default(),
            _ => 0,
        }
    }

    /// Returns the usual size of the encoding without the payload. A smaller buffer would be copied when it grows.
    fn overhead_bytes(&self) -> usize {
        match self {
            Self::Txn(txn::Command::Finish(steps)) => STEP_BYTES * (1 + steps.len()),
            Self::Txn(_) | Self::Keyspace(..) => 192,
            Self::WithSteps(command, steps) => command.overhead_bytes() + STEP_BYTES * steps.len(),
            Self::Writes(writes) => 64 * writes.len(),
            _ => 64,
        }
    }

    /// Whether only a primary applies the command.
    pub(super) fn needs_primary(&self) -> bool {
        use lock::Command::{Acquire, Release, Renew};
        matches!(
            self,
            Self::Write(_)
                | Self::Writes(_)
                | Self::Lock(Acquire(_) | Renew { .. } | Release { .. })
                | Self::Txn(txn::Command::Alone(_) | txn::Command::Prepare(_))
                | Self::Keyspace(..)
                | Self::Restore(_)
        )
    }

    /// Whether a partition rejects the command during a restore.
    pub(super) fn waits_for_restore(&self) -> bool {
        matches!(
            self,
            Self::Write(_)
                | Self::Writes(_)
                | Self::Lock(lock::Command::Acquire(_))
                | Self::Txn(txn::Command::Alone(_) | txn::Command::Prepare(_))
                | Self::Moment(moment::Command::Mark { .. })
        ) || matches!(self, Self::Keyspace(_, command) if command.waits_for_restore())
    }
}

/// Usual size of an encoded finish step.
const STEP_BYTES: usize = 56;

const VERSION: u8 = 6;
const WITH_STEPS: u8 = 11;

encodings! {
    enum Command {
        1 => Write(write: WriteWith<Omitted>) if write.fence.is_none(),
        2 => Expire,
        3 => Configure(configure: Configure),
        4 => Write(write: WriteWith<Present<Fence>>),
        5 => Lock(command: lock::Command),
        6 => ExtendLeases,
        7 => Txn(command: txn::Command),
        8 => Moment(command: moment::Command),
        9 => Restore(command: restore::Command),
        10 => Check(command: check::Command),
        WITH_STEPS => WithSteps(command: Box<BeforeSteps>, steps: Vec<txn::FinishStep>),
        12 => Keyspace(name: keyspace::Name, command: keyspace::Command),
        13 => Writes(writes: Vec<WriteWith<Option<Fence>>>),
        14 => Standby(command: standby::Command),
        15 => Start(first_version: u64),
    }
}

/// A command that shares its entry with finish steps.
struct BeforeSteps;

impl Codec<Command> for BeforeSteps {
    fn write(writer: &mut Writer, command: &Command) {
        assert!(command.can_take_steps(), "replicas can decode the entry");
        Command::write(writer, command);
    }

    fn read(reader: &mut Reader) -> Result<Command> {
        let command = Except::<Command, WITH_STEPS>::read(reader)?;
        if command.can_take_steps() { Ok(command) } else { Err(reader.out_of_range()) }
    }
}

impl Entry {
    /// Encodes the entry in the version of its rules.
    pub fn encode(&self) -> Bytes {
        let mut writer = Writer::with_capacity(self.command.overhead_bytes() + self.command.payload_bytes());
        writer.u8(match self.rules {
            Rules::First => 1,
            Rules::Second => 2,
            Rules::Third => 3,
            Rules::Fourth => 4,
            Rules::Fifth => 5,
            Rules::Sixth => 6,
        });
        writer.u64(self.clock_ms);
        Command::write(&mut writer, &self.command);
        writer.finish()
    }

    /// Decodes an entry of any supported version.
    pub fn decode(bytes: Bytes) -> Result<Self> {
        let mut reader = Reader::new(bytes, "partition entry");
        let rules = match reader.version(VERSION)? {
            1 => Rules::First,
            2 => Rules::Second,
            3 => Rules::Third,
            4 => Rules::Fourth,
            5 => Rules::Fifth,
            _ => Rules::Sixth,
        };
        let clock_ms = reader.u64()?;
        let command = Command::read(&mut reader)?;
        reader.end()?;
        Ok(Self { clock_ms, rules, command })
    }
}
