//! A change of one record, as a checkpoint writes it.

use crate::overlay::OverlayTable;
use crate::pieces::is_large;

#[derive(Debug, Clone, Copy)]
pub(super) struct Change<'a> {
    pub(super) key: &'a [u8],
    /// `None` for a deletion.
    pub(super) value: Option<&'a [u8]>,
}

impl<'a> Change<'a> {
    /// Returns the changes of a table in the order of their keys.
    pub(super) fn all_of(table: &'a OverlayTable) -> Vec<Self> {
        table.records.iter().map(|(key, value)| Self { key: key.bytes(), value: value.as_deref() }).collect()
    }

    pub(super) fn bytes(&self) -> usize {
        self.key.len() + self.value.map_or(0, <[u8]>::len)
    }

    pub(super) fn is_large(&self) -> bool {
        self.value.is_some_and(|value| is_large(self.key, value))
    }
}
