//! Splits the body of a request into messages: gRPC frames, or consecutive JSON objects.

use std::io::Read;

use annulus_types::keyspace::RequestLimits;
use bytes::{Buf, Bytes, BytesMut};
use flate2::bufread::GzDecoder;

use crate::format::{Format, PREFIX_BYTES};
use crate::limits::{MAX_JSON_BYTES, check_frame, max_frame_bytes};
use crate::status::Status;

const GZIP_START: &[u8] = &[0x1f, 0x8b];

/// The received bytes that are not yet returned as messages. A message that arrives in one part is not copied.
#[derive(Debug)]
pub struct Splitter {
    format: Format,
    buffer: Bytes,
    object: Object,
    limits: RequestLimits,
    max_unpacked_bytes: usize,
}

/// The progress in a JSON object, so that each byte is examined once.
#[derive(Debug, Default)]
struct Object {
    length: usize,
    depth: usize,
    is_in_string: bool,
}

impl Splitter {
    /// Creates an empty splitter.
    pub fn new(format: Format) -> Self {
        let limits = RequestLimits::DEFAULT;
        Self {
            format,
            buffer: Bytes::new(),
            object: Object::default(),
            limits,
            max_unpacked_bytes: max_frame_bytes(limits),
        }
    }

    /// Replaces the default limits on gRPC frames. A frame that has exceeded those can then be returned.
    pub fn raise_limits(&mut self, limits: RequestLimits) {
        (self.limits, self.max_unpacked_bytes) = (limits, max_frame_bytes(limits));
    }

    /// Lowers the limit on a compressed message after its decompression.
    pub fn limit_unpacked(&mut self, bytes: usize) {
        self.max_unpacked_bytes = bytes.min(self.max_unpacked_bytes);
    }

    /// Adds a part of the body.
    pub fn push(&mut self, part: Bytes) {
        if self.buffer.is_empty() {
            self.buffer = part;
        } else {
            let mut joined = BytesMut::from(std::mem::take(&mut self.buffer));
            joined.extend_from_slice(&part);
            self.buffer = joined.freeze();
        }
    }

    /// Returns the number of bytes that it holds.
    pub fn buffered(&self) -> usize {
        self.buffer.len()
    }

    /// Returns the next message, if it is complete. A compressed one is unpacked, and can be much larger than its frame.
    pub fn pop(&mut self) -> Result<Option<Bytes>, Status> {
        let message = match self.format {
            Format::Grpc => self.pop_frame()?,
            Format::Json => self.find_object()?.map(|length| self.buffer.split_to(length)),
        };
        if self.buffer.is_empty() {
            // An idle stream must not keep the allocation.
            self.buffer = Bytes::new();
        }
        Ok(message)
    }

    /// The header `grpc-encoding` is not needed, because gzip has a signature.
    fn unpack(&self, packed: &[u8]) -> Result<Bytes, Status> {
        if !packed.starts_with(GZIP_START) {
            return Err(Status::COMPRESSED);
        }
        let (mut message, mut unpacked) = (Vec::new(), GzDecoder::new(packed).take(self.max_unpacked_bytes as u64 + 1));
        unpacked
            .read_to_end(&mut message)
            .map_err(|error| Status::invalid(format!("the gzip data is damaged: {error}")))?;
        if message.len() > self.max_unpacked_bytes {
            Err(Status::TOO_LARGE)
        } else {
            Ok(message.into_boxed_slice().into())
        }
    }

    fn pop_frame(&mut self) -> Result<Option<Bytes>, Status> {
        let Some(&[flag, ref length @ ..]) = self.buffer.first_chunk::<PREFIX_BYTES>() else { return Ok(None) };
        let length = u32::from_be_bytes(*length) as usize;
        match flag {
            0 | 1 => check_frame(length, self.limits)?,
            _ => return Err(Status::invalid("the body is not a gRPC frame")),
        }
        if self.buffer.len() < PREFIX_BYTES + length {
            return Ok(None);
        }
        let unpacked = (flag == 1).then(|| self.unpack(&self.buffer[PREFIX_BYTES..][..length])).transpose()?;
        self.buffer.advance(PREFIX_BYTES);
        let frame = self.buffer.split_to(length);
        Ok(Some(unpacked.unwrap_or(frame)))
    }

    fn find_object(&mut self) -> Result<Option<usize>, Status> {
        let Self { buffer, object, .. } = self;
        buffer.advance(buffer.len() - buffer.trim_ascii_start().len());
        if buffer.first().is_some_and(|byte| *byte != b'{') {
            return Err(Status::invalid("each request of a stream must be a JSON object"));
        }
        while let Some(byte) = buffer.get(object.length) {
            object.length += 1;
            match (byte, object.is_in_string) {
                _ if object.length > MAX_JSON_BYTES => return Err(Status::TOO_LARGE),
                (b'"', _) => object.is_in_string = !object.is_in_string,
                (b'\\', true) => object.length += 1,
                (b'{', false) => object.depth += 1,
                (b'}', false) if object.depth == 1 => return Ok(Some(std::mem::take(object).length)),
                (b'}', false) => object.depth -= 1,
                _ => {}
            }
        }
        Ok(None)
    }
}
