//! Splits a response body into messages. A message that exceeds the memory limit is returned in parts.

use annulus_etcd::{Code, Format, Status};
use annulus_http::{Quota, Reservation};
use bytes::{Bytes, BytesMut};
use http::uri::Authority;
use http::{Response, StatusCode};
use http_body_util::{BodyExt, Limited};
use hyper::body::Incoming;

use crate::link::{Failure, Link, broken};

/// Bytes of a gRPC frame before its message.
pub(crate) const PREFIX_BYTES: usize = 5;
/// A message is collected up to this size even without free memory, so that its first part has all small fields.
const MIN_PART_BYTES: usize = 4096;
const MAX_ERROR_BYTES: usize = 64 * 1024;

/// Bytes of a response, including the framing of its messages.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Piece {
    pub bytes: Bytes,
    pub starts_message: bool,
    pub ends_message: bool,
}

/// The responses of one call.
#[derive(Debug)]
pub struct Responses {
    address: Authority,
    body: Incoming,
    pieces: Pieces,
    has_ended: bool,
}

/// The part of [`Responses`] without I/O.
#[derive(Debug)]
struct Pieces {
    format: Format,
    buffer: BytesMut,
    /// The length of the buffer's start that has no line break.
    searched: usize,
    /// Set within a message whose first part was returned. In gRPC, it is the number of missing bytes.
    rest: Option<usize>,
    max_bytes: usize,
    quota: Quota,
    memory: Option<Reservation>,
}

impl Responses {
    /// Returns the error of a call that has failed before its first message. A message is collected up to `max_bytes`, if
    /// `quota` has room.
    pub async fn of(
        link: &Link,
        response: Response<Incoming>,
        format: Format,
        quota: &Quota,
        max_bytes: usize,
    ) -> Result<Self, Failure> {
        let (address, (head, body)) = (link.address().clone(), response.into_parts());
        if head.status != StatusCode::OK {
            let text = Limited::new(body, MAX_ERROR_BYTES).collect().await.map(|it| it.to_bytes()).unwrap_or_default();
            let code = if head.status.is_server_error() { Code::Unavailable } else { Code::Unimplemented };
            let other = || Status::new(code, format!("{address} responded with HTTP status {}", head.status));
            return Err(Status::from_json(&text).unwrap_or_else(other).into());
        }
        let has_ended = Status::from_trailers(&head.headers).transpose()?.is_some();
        let (buffer, quota) = (BytesMut::new(), quota.clone());
        let pieces = Pieces { format, buffer, searched: 0, rest: None, max_bytes, quota, memory: None };
        Ok(Self { address, body, pieces, has_ended })
    }

    /// Returns `None` after a successful end. Cancelling it loses nothing.
    pub async fn next(&mut self) -> Result<Option<Piece>, Failure> {
        loop {
            if let Some(piece) = self.pieces.pop(self.has_ended) {
                return match Status::from_json_line(&piece.bytes).filter(|_| piece.starts_message) {
                    Some(status) => Err(status.into()),
                    None => Ok(Some(piece)),
                };
            }
            if self.has_ended {
                let is_complete = self.pieces.buffer.is_empty() && self.pieces.rest.is_none();
                return if is_complete { Ok(None) } else { Err(self.truncated()) };
            }
            let frame = self.body.frame().await.transpose().map_err(|error| broken(&self.address, &error))?;
            match frame.map(|frame| frame.into_data()) {
                Some(Ok(part)) => self.pieces.buffer.extend_from_slice(&part),
                Some(Err(frame)) => {
                    frame.trailers_ref().and_then(Status::from_trailers).ok_or_else(|| self.truncated())??;
                    self.has_ended = true;
                }
                None if self.pieces.format == Format::Json => self.has_ended = true,
                None => return Err(self.truncated()),
            }
        }
    }

    /// Returns the next message of a gRPC call, if all of it has arrived and it has at most `max_bytes`.
    pub fn next_arrived(&mut self, max_bytes: usize) -> Option<Piece> {
        let pieces = &mut self.pieces;
        let is_at_start = pieces.format == Format::Grpc && pieces.rest.is_none();
        pieces.frame_bytes().filter(|bytes| is_at_start && *bytes <= max_bytes.min(pieces.buffer.len()))?;
        pieces.pop(self.has_ended)
    }

    /// Decodes the next message of a gRPC call. A message that exceeds the limit is an error.
    pub async fn message<M: prost::Message + Default>(&mut self) -> Result<Option<M>, Failure> {
        match self.next().await? {
            None => Ok(None),
            Some(Piece { bytes, starts_message: true, ends_message: true }) => {
                let invalid = |error| Status::new(Code::Internal, format!("a response can't be read: {error}"));
                Ok(Some(M::decode(bytes.slice(PREFIX_BYTES..)).map_err(invalid)?))
            }
            Some(_) => Err(Status::RESPONSE_TOO_LARGE.into()),
        }
    }

    fn truncated(&self) -> Failure {
        Failure::Broken(format!("{}: the response is incomplete", self.address))
    }
}

impl Pieces {
    fn pop(&mut self, has_ended: bool) -> Option<Piece> {
        let available = self.buffer.len();
        let end = match self.format {
            Format::Grpc => self.rest.or_else(|| self.frame_bytes()),
            Format::Json => {
                let found = memchr::memchr(b'\n', &self.buffer[self.searched..]).map(|at| self.searched + at + 1);
                self.searched = available;
                // The only response of a call has no line break.
                found.or((has_ended && (available > 0 || self.rest.is_some())).then_some(available))
            }
        };
        let starts_message = self.rest.is_none();
        if let Some(end) = end.filter(|end| *end <= available) {
            self.rest = None;
            return Some(Piece { bytes: self.take(end), starts_message, ends_message: true });
        }
        let needed = end.unwrap_or(available);
        if available == 0 || (starts_message && (available < MIN_PART_BYTES || self.reserve(needed))) {
            return None;
        }
        self.rest = Some(needed - available);
        Some(Piece { bytes: self.take(available), starts_message, ends_message: false })
    }

    /// Returns the size of the gRPC frame at the start of the buffer.
    fn frame_bytes(&self) -> Option<usize> {
        let [_, length @ ..] = *self.buffer.first_chunk::<PREFIX_BYTES>()?;
        Some(PREFIX_BYTES + u32::from_be_bytes(length) as usize)
    }

    fn reserve(&mut self, bytes: usize) -> bool {
        match &mut self.memory {
            _ if bytes > self.max_bytes => false,
            Some(memory) => memory.grow(bytes.saturating_sub(memory.amount())),
            None => {
                self.memory = self.quota.take(bytes);
                self.memory.is_some()
            }
        }
    }

    fn take(&mut self, length: usize) -> Bytes {
        let bytes = self.buffer.split_to(length).freeze();
        // An idle call must not keep the allocation of a large message.
        if self.buffer.len() < length {
            self.buffer = BytesMut::from(&self.buffer[..]);
        }
        self.searched = 0;
        self.memory.take().into_iter().fold(bytes, |bytes, memory| memory.hold(bytes))
    }
}

#[cfg(test)]
mod tests {
    use annulus_etcd::messages::UnlockRequest;

    use super::*;

    /// Feeds messages with keys of these sizes in parts of 1,000 bytes. Returns the number of pieces of each message.
    fn pieces(format: Format, sizes: &[usize], quota: &Quota) -> Vec<usize> {
        let messages = sizes.iter().map(|size| format.streamed(&UnlockRequest { key: vec![7; *size].into() }));
        let body = messages.collect::<Vec<_>>().concat();
        let (buffer, quota) = (BytesMut::new(), quota.clone());
        let mut pieces = Pieces { format, buffer, searched: 0, rest: None, max_bytes: 50_000, quota, memory: None };
        let (mut counts, mut joined, mut is_within) = (Vec::new(), Vec::new(), false);
        for part in body.chunks(1000) {
            pieces.buffer.extend_from_slice(part);
            while let Some(Piece { bytes, starts_message, ends_message }) = pieces.pop(false) {
                assert_eq!(starts_message, !std::mem::replace(&mut is_within, !ends_message));
                counts.extend(starts_message.then_some(0));
                *counts.last_mut().unwrap() += 1;
                joined.extend(bytes);
            }
        }
        assert_eq!((joined, is_within), (body, false));
        counts
    }

    #[test]
    fn only_a_message_beyond_the_limits_has_several_pieces() {
        for format in [Format::Grpc, Format::Json] {
            let [large, small] = [1 << 20, 10_000].map(|limit| Quota::new(limit, Default::default()));
            let is_split = |counts: Vec<usize>| Vec::from_iter(counts.into_iter().map(|count| count > 1));
            let sizes = [0, 1, 30_000, 2, 90_000, 3];
            assert_eq!(is_split(pieces(format, &sizes, &large)), [false, false, false, false, true, false]);
            assert_eq!(is_split(pieces(format, &sizes, &small)), [false, false, true, false, true, false]);
            assert_eq!([large.used(), small.used()], [0, 0]);
        }
    }
}
