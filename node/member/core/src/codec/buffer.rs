//! Writing to a buffer and reading from it, and the errors of decoding.

use bytes::{Buf, Bytes};

/// A decoding error. `what` names the structure that was being decoded.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum Error {
    #[error("{what} is truncated")]
    Truncated { what: &'static str },
    /// An id or a flag that this version does not know.
    #[error("{what} has the unknown id {id}")]
    UnknownId { what: &'static str, id: u8 },
    /// Written by a newer program.
    #[error("{what} has format version {found}, and this program reads up to {known}")]
    NewerVersion {
        what: &'static str,
        found: u8,
        /// Highest version that this release reads.
        known: u8,
    },
    /// Written in a store whose format level this release does not support.
    #[error(
        "the store has format level {found}, and this release supports levels up to {supported}; start this member with the \
         release that the other members run, or a newer one"
    )]
    NewerLevel {
        /// Format level of the store.
        found: u16,
        /// Highest format level that this release supports.
        supported: u16,
    },
    #[error("{what} is out of range")]
    OutOfRange { what: &'static str },
    #[error("{0} bytes are left over")]
    Trailing(usize),
    #[error("the checksum does not match")]
    Checksum,
}

impl Error {
    /// Whether the data was written by a newer release. Then it is not damaged.
    pub fn is_newer(&self) -> bool {
        matches!(self, Self::NewerVersion { .. } | Self::NewerLevel { .. })
    }
}

/// The result of decoding.
pub type Result<T> = std::result::Result<T, Error>;

/// Appends encoded values to a buffer.
#[derive(Debug, Default)]
pub struct Writer {
    buffer: Vec<u8>,
}

impl Writer {
    /// Creates a writer with the given capacity in bytes.
    pub fn with_capacity(bytes: usize) -> Self {
        Self { buffer: Vec::with_capacity(bytes) }
    }

    /// Creates a writer that appends to `buffer`.
    pub fn after(buffer: Vec<u8>) -> Self {
        Self { buffer }
    }

    /// Returns the buffer, with the encoded bytes at its end.
    pub fn into_buffer(self) -> Vec<u8> {
        self.buffer
    }

    /// Returns the number of bytes written.
    pub fn len(&self) -> usize {
        self.buffer.len()
    }

    /// Whether nothing was written.
    pub fn is_empty(&self) -> bool {
        self.buffer.is_empty()
    }

    /// Writes one byte.
    #[inline]
    pub fn u8(&mut self, value: u8) {
        self.buffer.push(value);
    }

    /// Writes a little-endian `u16`.
    #[inline]
    pub fn u16(&mut self, value: u16) {
        self.raw(&value.to_le_bytes());
    }

    /// Writes a little-endian `u32`.
    #[inline]
    pub fn u32(&mut self, value: u32) {
        self.raw(&value.to_le_bytes());
    }

    /// Writes a little-endian `u64`.
    #[inline]
    pub fn u64(&mut self, value: u64) {
        self.raw(&value.to_le_bytes());
    }

    /// Writes one byte, 0 or 1.
    #[inline]
    pub fn bool(&mut self, value: bool) {
        self.u8(u8::from(value));
    }

    /// Writes a length-prefixed byte string.
    #[inline]
    pub fn bytes(&mut self, value: &[u8]) {
        self.u32(u32::try_from(value.len()).expect("no byte string is 4 GiB long"));
        self.raw(value);
    }

    /// Writes bytes without a length prefix.
    #[inline]
    pub fn raw(&mut self, value: &[u8]) {
        self.buffer.extend_from_slice(value);
    }

    /// Writes a presence flag, then the value if there is one.
    pub fn option<T>(&mut self, value: Option<T>, write: impl FnOnce(&mut Self, T)) {
        self.bool(value.is_some());
        if let Some(value) = value {
            write(self, value);
        }
    }

    /// Writes a count, then each value.
    pub fn list<T>(&mut self, values: &[T], mut write: impl FnMut(&mut Self, &T)) {
        self.u32(u32::try_from(values.len()).expect("no list has 2^32 values"));
        for value in values {
            write(self, value);
        }
    }

    /// Returns the bytes written so far, so that the caller can fill in a length or checksum.
    pub fn written(&mut self) -> &mut [u8] {
        &mut self.buffer
    }

    /// Returns the encoded bytes.
    pub fn finish(self) -> Bytes {
        self.buffer.into()
    }
}

/// Decodes values from the front of a buffer. Byte strings share the buffer and are not copied.
#[derive(Debug)]
pub struct Reader {
    buffer: Bytes,
    what: &'static str,
    /// Number of running calls of [`Self::nested`].
    depth: usize,
}

impl Reader {
    /// Creates a reader. `what` names the content in errors.
    pub fn new(buffer: Bytes, what: &'static str) -> Self {
        Self { buffer, what, depth: 0 }
    }

    /// Returns the number of unread bytes.
    pub fn remaining(&self) -> usize {
        self.buffer.len()
    }

    /// Fails if fewer bytes remain.
    pub(crate) fn need(&self, bytes: usize) -> Result<()> {
        if self.buffer.len() < bytes { Err(Error::Truncated { what: self.what }) } else { Ok(()) }
    }

    /// Returns the error for an invalid value.
    pub fn out_of_range(&self) -> Error {
        Error::OutOfRange { what: self.what }
    }

    /// Returns the error for an unknown id.
    pub fn unknown(&self, id: u8) -> Error {
        Error::UnknownId { what: self.what, id }
    }

    /// Reads a version byte, which must be in `1..=known`.
    pub fn version(&mut self, known: u8) -> Result<u8> {
        match self.u8()? {
            0 => Err(self.unknown(0)),
            found if found > known => Err(Error::NewerVersion { what: self.what, found, known }),
            found => Ok(found),
        }
    }

    /// Returns the next byte, and leaves it unread.
    pub(crate) fn peek(&self) -> Result<u8> {
        self.need(1).map(|()| self.buffer[0])
    }

    /// Reads `N` bytes as a copy.
    #[inline]
    pub(crate) fn array<const N: usize>(&mut self) -> Result<[u8; N]> {
        let array = *self.buffer.first_chunk().ok_or(Error::Truncated { what: self.what })?;
        self.buffer.advance(N);
        Ok(array)
    }

    /// Reads one byte.
    #[inline]
    pub fn u8(&mut self) -> Result<u8> {
        self.array().map(u8::from_le_bytes)
    }

    /// Reads a little-endian `u16`.
    #[inline]
    pub fn u16(&mut self) -> Result<u16> {
        self.array().map(u16::from_le_bytes)
    }

    /// Reads a little-endian `u32`.
    #[inline]
    pub fn u32(&mut self) -> Result<u32> {
        self.array().map(u32::from_le_bytes)
    }

    /// Reads a little-endian `u64`.
    #[inline]
    pub fn u64(&mut self) -> Result<u64> {
        self.array().map(u64::from_le_bytes)
    }

    /// Reads one byte, which must be 0 or 1.
    #[inline]
    pub fn bool(&mut self) -> Result<bool> {
        match self.u8()? {
            0 => Ok(false),
            1 => Ok(true),
            id => Err(self.unknown(id)),
        }
    }

    /// Reads a length-prefixed byte string.
    #[inline]
    pub fn bytes(&mut self) -> Result<Bytes> {
        let length = self.u32()? as usize;
        self.raw(length)
    }

    /// Reads exactly `length` bytes.
    #[inline]
    pub fn raw(&mut self, length: usize) -> Result<Bytes> {
        self.need(length)?;
        Ok(self.buffer.split_to(length))
    }

    /// Reads a length-prefixed UTF-8 string.
    pub fn text(&mut self) -> Result<String> {
        String::from_utf8(self.bytes()?.to_vec()).map_err(|_| self.out_of_range())
    }

    /// Reads a presence flag, then the value if the flag is set.
    pub fn option<T>(&mut self, read: impl FnOnce(&mut Self) -> Result<T>) -> Result<Option<T>> {
        if self.bool()? { read(self).map(Some) } else { Ok(None) }
    }

    /// Reads a count, then each value. A value takes at least one byte, so a forged count cannot cause a large
    /// allocation.
    pub fn list<T>(&mut self, mut read: impl FnMut(&mut Self) -> Result<T>) -> Result<Vec<T>> {
        let count = self.u32()? as usize;
        self.need(count)?;
        let mut values = Vec::with_capacity(count.min(4096));
        for _ in 0..count {
            values.push(read(self)?);
        }
        Ok(values)
    }

    /// Reads a value of a recursive type. The limit keeps forged input from overflowing the stack.
    pub(crate) fn nested<T>(&mut self, max_depth: usize, read: impl FnOnce(&mut Self) -> Result<T>) -> Result<T> {
        if self.depth >= max_depth {
            return Err(self.out_of_range());
        }
        self.depth += 1;
        let value = read(self);
        self.depth -= 1;
        value
    }

    /// Fails if unread bytes remain.
    pub fn end(self) -> Result<()> {
        if self.buffer.is_empty() { Ok(()) } else { Err(Error::Trailing(self.buffer.len())) }
    }
}
