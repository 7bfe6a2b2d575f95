//! The head of an HTTP/2 frame (RFC 9113, section 4.1).

/// Length of the preface, which a client sends before its first frame.
pub(crate) const PREFACE_BYTES: usize = 24;
pub(crate) const HEAD_BYTES: usize = 9;
/// Largest payload that the server accepts.
pub(crate) const MAX_BYTES: usize = 16 * 1024;

/// Kinds of frames.
pub(crate) const DATA: u8 = 0;
pub(crate) const HEADERS: u8 = 1;
pub(crate) const RESET: u8 = 3;

/// Flags.
pub(crate) const END_STREAM: u8 = 0x01;
pub(crate) const PADDED: u8 = 0x08;
pub(crate) const PRIORITY: u8 = 0x20;

/// A head without the id of its stream.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Head {
    /// Bytes of the payload.
    pub(crate) length: usize,
    pub(crate) kind: u8,
    pub(crate) flags: u8,
}

impl Head {
    /// Returns `None` if the head is incomplete.
    pub(crate) fn read(bytes: &[u8]) -> Option<Self> {
        let [high, middle, low, kind, flags, ..] = *bytes.first_chunk::<HEAD_BYTES>()?;
        Some(Self { length: u32::from_be_bytes([0, high, middle, low]) as usize, kind, flags })
    }
}
