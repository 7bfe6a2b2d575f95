//! Reads all keys of a moment, one page after another.

use annulus_core::id::{MomentId, PartitionId};
use annulus_core::lane::{Operation, Reply};
use annulus_core::partition::Scan;
use annulus_core::partition::moment::{Moment, Read, RecordsQuery, Request, Response};
use bytes::Bytes;

use crate::error::RunError;
use crate::moments::{Content, Keys};

/// The kind of request for the pages.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Method {
    Scan { limit: u32 },
    Records,
    Changes { since: MomentId },
}

/// A read in progress.
#[derive(Debug)]
pub struct Reading {
    pub method: Method,
    /// The keys so far. A read of changes starts with those of the earlier moment.
    pub keys: Keys,
    /// The parts that are not completely read.
    parts: Vec<Moment>,
    cursor: Option<Bytes>,
}

impl Reading {
    /// Starts to read the moment with these parts.
    pub fn new(method: Method, parts: Vec<Moment>, keys: Keys) -> Self {
        Self { method, keys, parts, cursor: None }
    }

    /// Returns the request for the next page, or `None` after the last one.
    pub fn request(&self) -> Option<(PartitionId, Operation)> {
        let id = self.parts.last()?.id;
        let records = |since| Read::Records(RecordsQuery { id, since, from: self.cursor.clone().unwrap_or_default() });
        let read = match self.method {
            Method::Scan { limit } => {
                let scan = Scan {
                    prefix: Bytes::new(),
                    after: self.cursor.clone(),
                    limit,
                    values: true,
                    sizes: false,
                    txns: None,
                };
                Read::Scan { id, scan }
            }
            Method::Records => records(None),
            Method::Changes { since } => records(Some(since)),
        };
        let partition = PartitionId(u32::try_from(self.parts.len() - 1).expect("few partitions"));
        Some((partition, Operation::Moment(Request::Read(read))))
    }

    /// Adds a page. After a rejection, the next request is the same.
    pub fn add(&mut self, reply: Reply) -> Result<(), RunError> {
        let clock_ms = self.parts.last().expect("a page was requested").clock_ms;
        self.cursor = match reply {
            Reply::Scan(page) => {
                let next = page.items.last().filter(|_| page.more).map(|(key, _)| key.clone());
                for (key, item) in page.items {
                    let deadline_ms = item.ttl_ms.map(|ttl_ms| clock_ms + ttl_ms);
                    self.keys.insert(key, Content { version: item.version, deadline_ms, value: item.value });
                }
                next
            }
            Reply::Moment(Response::Records { records, next }) => {
                for record in records {
                    self.keys.remove(record.key.bytes());
                    let Some(found) = record.content else { continue };
                    let content =
                        Content { version: found.version, deadline_ms: found.deadline_ms, value: found.value };
                    self.keys.insert(record.key.bytes().clone(), content);
                }
                next
            }
            Reply::Refused(_) | Reply::Moment(Response::Throttled { .. }) => return Ok(()),
            _ => return Err(RunError::BadResponse("a read of a moment got an unrelated response")),
        };
        if self.cursor.is_none() {
            self.parts.pop();
        }
        Ok(())
    }
}
