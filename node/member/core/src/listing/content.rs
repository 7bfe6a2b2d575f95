//! The requests and replies that differ between listings of keys and of locks.

use annulus_types::id::MomentId;
use bytes::Bytes;

use crate::changes::Space;
use crate::listing::query::{Error, Limits};
use crate::partition::lock::{
    MAX_DESCRIPTION_BYTES, MAX_HOLDERS, MAX_OWNER_BYTES, MAX_WAITING_SHOWN, Name, PlaceView, View,
};
use crate::partition::moment::{Read, Request, SKIPPED_VERSION};
use crate::partition::{Consistency, Item, Key, MAX_SCAN_KEYS, Page, Scan, TxnReport};
use crate::request::{Operation, Reply};

/// The data that a page has for each name.
pub trait Content: Sized {
    const SPACE: Space;
    /// Maximum number of names that a partition returns at once.
    const MAX_NAMES: u32;

    /// Returns the maximum size of the content of one name, with or without its value.
    fn max_bytes(limits: Limits, values: bool) -> usize;

    /// Builds the request for a page of one partition.
    fn scan(scan: Scan, consistency: Consistency) -> Operation;

    /// Decodes the reply to [`Self::scan`].
    fn part(reply: Reply) -> Result<Part<Self>, Error>;

    /// Builds the request for the content of one name.
    fn get(name: Bytes, consistency: Consistency) -> Result<Operation, Error>;

    /// Decodes the reply to [`Self::get`]. Returns `None` if the name no longer exists.
    fn found(reply: Reply) -> Result<Option<Self>, Error>;

    /// Returns the size without the name.
    fn bytes(&self) -> usize;

    /// Converts the result of [`Self::found`] for a listing of sizes.
    #[must_use]
    fn into_size(self) -> Self {
        self
    }

    /// Whether a partition has returned the name only as the position of its next read.
    fn is_skipped(&self) -> bool {
        false
    }
}

/// Names of one partition or of one lane, in their order.
#[derive(Debug)]
pub struct Part<T> {
    pub items: Vec<(Bytes, T)>,
    /// Whether there are more after them.
    pub more: bool,
    /// Index of the last log entry that the part contains, if the partition has reported it.
    pub index: Option<u64>,
    /// Transactions with keys of the part, if they were requested.
    pub txns: Option<TxnReport>,
}

impl Content for Item {
    const SPACE: Space = Space::Keys;
    const MAX_NAMES: u32 = MAX_SCAN_KEYS;

    fn max_bytes(limits: Limits, values: bool) -> usize {
        if values { limits.max_value_bytes } else { 0 }
    }

    fn scan(scan: Scan, consistency: Consistency) -> Operation {
        Operation::Scan { scan, consistency }
    }

    fn part(reply: Reply) -> Result<Part<Self>, Error> {
        let Reply::Scan(Page { items, more, txns }) = reply else { return Err(Error::Read(reply.into())) };
        Ok(Part { items, more, index: txns.as_ref().map(|report| report.index), txns })
    }

    fn get(name: Bytes, consistency: Consistency) -> Result<Operation, Error> {
        let key = Key::new(name).map_err(|error| Error::InvalidName(error.to_string()))?;
        Ok(Operation::Get { key, consistency })
    }

    fn found(reply: Reply) -> Result<Option<Self>, Error> {
        if let Reply::Get(item) = reply { Ok(item) } else { Err(Error::Read(reply.into())) }
    }

    fn bytes(&self) -> usize {
        self.value.len()
    }

    fn into_size(self) -> Self {
        let bytes = self.value.len();
        self.with_size(bytes)
    }

    fn is_skipped(&self) -> bool {
        self.version == SKIPPED_VERSION
    }
}

impl Content for View {
    const SPACE: Space = Space::Locks;
    const MAX_NAMES: u32 = 100;

    fn max_bytes(_: Limits, _: bool) -> usize {
        (MAX_HOLDERS + MAX_WAITING_SHOWN) * (size_of::<PlaceView>() + MAX_OWNER_BYTES + MAX_DESCRIPTION_BYTES)
    }

    fn scan(scan: Scan, consistency: Consistency) -> Operation {
        Operation::ListLocks { scan, consistency }
    }

    fn part(reply: Reply) -> Result<Part<Self>, Error> {
        let Reply::Locks { locks, more, index } = reply else { return Err(Error::Read(reply.into())) };
        let items = locks.into_iter().map(|view| (view.name.bytes().clone(), view)).collect();
        Ok(Part { items, more, index, txns: None })
    }

    fn get(name: Bytes, consistency: Consistency) -> Result<Operation, Error> {
        let name = Name::new(name).map_err(|error| Error::InvalidName(error.to_string()))?;
        Ok(Operation::ReadLock { name, consistency })
    }

    fn found(reply: Reply) -> Result<Option<Self>, Error> {
        if let Reply::LockView(view) = reply { Ok(view) } else { Err(Error::Read(reply.into())) }
    }

    fn bytes(&self) -> usize {
        let places = self.holders.iter().chain(&self.waiting);
        places.map(|place| size_of::<PlaceView>() + place.owner.len() + place.description.len()).sum()
    }
}

/// Converts a read of current keys into the same read of a moment, if there is one.
pub fn in_moment(operation: Operation, moment: Option<MomentId>) -> Operation {
    match (operation, moment) {
        (Operation::Get { key, .. }, Some(id)) => Operation::Moment(Request::Read(Read::Get { id, key })),
        (Operation::Scan { scan, .. }, Some(id)) => Operation::Moment(Request::Read(Read::Scan { id, scan })),
        (operation, _) => operation,
    }
}

/// Copies a name. The original is a slice of a message, and would keep the whole message in memory.
pub(super) fn detach(name: &Bytes) -> Bytes {
    Bytes::copy_from_slice(name)
}
