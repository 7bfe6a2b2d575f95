//! Read access to the records of one partition.

use bytes::Bytes;

use crate::codec;
use crate::state::{self, State, TableId, Visit};

/// A fatal error while applying a committed entry. It stops the lane.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum Error {
    /// The records can't be read.
    #[error(transparent)]
    State(#[from] state::Error),
    /// A record or an entry cannot be decoded.
    #[error("{group}: a stored record or entry can't be read", group = .table.group)]
    Damaged {
        table: TableId,
        #[source]
        source: codec::Error,
    },
}

/// The records of one partition.
#[derive(Clone, Copy)]
pub(crate) struct Table<'a> {
    state: &'a dyn State,
    id: TableId,
}

impl<'a> Table<'a> {
    pub(crate) fn new(state: &'a dyn State, id: TableId) -> Self {
        Self { state, id }
    }

    pub(crate) fn id(self) -> TableId {
        self.id
    }

    pub(crate) fn get(self, key: &[u8]) -> Result<Option<Bytes>, state::Error> {
        self.state.get(self.id, key)
    }

    /// See [`State::read_ahead`]. A loop of gets calls it after an error, so that all its pages are fetched together.
    pub(crate) fn read_ahead(self, key: &[u8]) {
        self.state.read_ahead(self.id, key);
    }

    /// Returns a decoded record.
    pub(crate) fn read<T>(
        self,
        key: &[u8],
        decode: impl FnOnce(Bytes) -> codec::Result<T>,
    ) -> Result<Option<T>, Error> {
        self.get(key)?.map(decode).transpose().map_err(|source| self.damaged(source))
    }

    /// See [`State::range`].
    pub(crate) fn range(self, from: &[u8], to: Option<&[u8]>, visit: Visit<'_>) -> Result<(), state::Error> {
        self.state.range(self.id, from, to, visit)
    }

    /// See [`State::sizes`].
    pub(crate) fn sizes(self, from: &[u8], to: &[u8], visit: Visit<'_, usize>) -> Result<(), state::Error> {
        self.state.sizes(self.id, from, to, visit)
    }

    /// Visits the records of one kind in key order.
    pub(crate) fn visit_kind(self, kind: u8, visit: Visit<'_>) -> Result<(), state::Error> {
        self.range(&[kind], Some(&[kind + 1]), visit)
    }

    pub(crate) fn damaged(self, source: codec::Error) -> Error {
        Error::Damaged { table: self.id, source }
    }
}
