//! A simulated disk that syncs only on command.

use std::collections::VecDeque;

use annulus_core::codec::{Reader, Writer};
use annulus_core::lane::{Durable, GroupWrite, Writes};
use annulus_core::state::MemoryState;
use annulus_core::wal::{self, read_groups, write_groups};

/// A member's durable data and pending writes.
#[derive(Default)]
pub struct Disk {
    /// The state of the last checkpoint.
    pub state: MemoryState,
    /// Durable WAL records, starting at the segment that the checkpoint needs.
    pub wal: Vec<Vec<GroupWrite>>,
    waiting: VecDeque<Waiting>,
    checkpoint: Option<Checkpoint>,
    /// An earlier state and WAL.
    copy: Option<(MemoryState, Vec<Vec<GroupWrite>>)>,
}

enum Waiting {
    Round(Writes),
    Base(Vec<GroupWrite>),
}

/// A checkpoint in progress: the frozen state, and the WAL position of its base once that is durable.
struct Checkpoint {
    frozen: MemoryState,
    base_at: Option<usize>,
}

impl Disk {
    /// Queues a round's writes.
    pub fn write(&mut self, writes: Writes) {
        self.waiting.push_back(Waiting::Round(writes));
    }

    /// Begins a checkpoint of this state, with this base.
    pub fn begin_checkpoint(&mut self, base: Vec<GroupWrite>, frozen: MemoryState) {
        self.waiting.push_back(Waiting::Base(base));
        self.checkpoint = Some(Checkpoint { frozen, base_at: None });
    }

    /// Returns the number of records that are not durable yet.
    pub fn waiting(&self) -> usize {
        self.waiting.len()
    }

    /// Makes the next record durable.
    pub fn persist(&mut self) -> Option<Durable> {
        match self.waiting.pop_front()? {
            Waiting::Round(writes) => {
                self.wal.push(reread(writes.groups()));
                Some(writes.into_durable())
            }
            Waiting::Base(base) => {
                if let Some(checkpoint) = &mut self.checkpoint {
                    checkpoint.base_at = Some(self.wal.len());
                }
                self.wal.push(reread(&base));
                None
            }
        }
    }

    /// Commits the frozen state. The base must be durable first, so that the state is never ahead of the WAL.
    pub fn finish_checkpoint(&mut self) -> Result<(), String> {
        match &self.checkpoint {
            Some(Checkpoint { frozen, base_at: Some(_) }) => self.state = frozen.clone(),
            Some(_) => return Err("the base is not durable yet".to_owned()),
            None => return Err("there is no checkpoint in progress".to_owned()),
        }
        Ok(())
    }

    /// Drops the WAL before the base.
    pub fn drop_wal(&mut self) -> Result<(), String> {
        let checkpoint = self.checkpoint.take().ok_or("there is no checkpoint in progress")?;
        self.wal.drain(..checkpoint.base_at.ok_or("the base is not durable yet")?);
        Ok(())
    }

    /// Copies the durable data.
    pub fn save(&mut self) {
        self.copy = Some((self.state.clone(), self.wal.clone()));
    }

    /// Replaces the durable data with the copy.
    pub fn revert(&mut self) -> Result<(), String> {
        (self.state, self.wal) = self.copy.take().ok_or("the volume was not saved")?;
        Ok(())
    }

    /// Discards everything that is not durable.
    pub fn lose_power(&mut self) {
        self.waiting.clear();
        self.checkpoint = None;
    }
}

/// Encodes and decodes the writes, as a restart would.
fn reread(groups: &[GroupWrite]) -> Vec<GroupWrite> {
    let mut writer = Writer::default();
    write_groups(&mut writer, groups);
    let bytes = writer.finish();
    assert!(Reader::new(bytes.clone(), "WAL record").remaining() > 0);
    let read = read_groups(bytes, wal::VERSION).expect("the record round-trips");
    assert_eq!(read, groups);
    read
}
