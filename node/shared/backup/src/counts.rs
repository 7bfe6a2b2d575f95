//! Counts the records of a part or a mark, and compares the rows of keyspaces with their summaries.

use annulus_types::keyspace_record::{Entry, Row};
use annulus_types::record::Record;
use annulus_types::tally::Tally;

use crate::model::{Moment, Section};

/// The sums over some records.
#[derive(Default)]
pub(crate) struct Counts {
    pub keys: u64,
    /// Size of the keys and values.
    pub bytes: u64,
    keyspaces: u32,
    summaries: Tally,
    rows: Tally,
    has_invalid: bool,
}

impl Counts {
    pub(crate) fn add(&mut self, section: Section, record: &Record) {
        if section == Section::Keys {
            self.keys += 1;
            self.bytes += logical_bytes(record);
            return;
        }
        match Entry::decode(record) {
            Ok((_, Entry::Summary(Some(summary)))) => {
                self.keyspaces += 1;
                self.summaries += summary.tally;
            }
            Ok((_, Entry::Summary(None))) => {}
            Ok((_, Entry::Row(row))) => {
                self.keys += u64::from(matches!(row, Row::Key { .. }));
                self.bytes += row.bytes() as u64;
                self.rows += row.tally();
            }
            Err(_) => self.has_invalid = true,
        }
    }

    /// Checks that the records of a whole part have all its keyspaces, with all their rows. The error is a reason.
    pub(crate) fn check(&self, moment: &Moment, part: u32) -> Result<(), String> {
        let (Section::Keyspaces, partition) = Section::of_part(part, moment.partitions.len()) else { return Ok(()) };
        if self.has_invalid || self.keyspaces != moment.partitions[partition as usize].keyspaces {
            return Err(format!("a keyspace of partition {partition} is missing or invalid"));
        }
        self.rows.verify(self.summaries).map_err(|error| format!("keyspaces of partition {partition}: {error}"))
    }
}

/// Returns the size of a record's key and value.
pub fn logical_bytes(record: &Record) -> u64 {
    (record.key.bytes().len() + record.content.as_ref().map_or(0, |content| content.value.len())) as u64
}
