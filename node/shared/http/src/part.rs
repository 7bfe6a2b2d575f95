//! A part of a response body that a task produces.

use bytes::Bytes;

#[derive(Debug)]
pub(crate) struct Part {
    pub(crate) bytes: Bytes,
    /// If the part starts a chunk of HTTP/1.1: the bytes of further parts in that chunk.
    pub(crate) following_bytes: usize,
}
