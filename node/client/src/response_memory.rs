//! Memory limits for response bodies, per response and in total.
//!
//! Memory for a buffered body is reserved before reading, and released when the last reference is dropped. For a
//! forwarded response, that is after it has been written. A large response can be streamed instead, which reserves
//! [`LONG_BODY_BYTES`].

use bytes::Bytes;
use http::uri::Authority;
use http_body_util::BodyExt;
use hyper::body::Body;

use crate::error::Error;
use crate::long_body::{LONG_BODY_BYTES, LongBody, READ_BUFFER_BYTES};
#[cfg(not(feature = "sidecar"))]
use crate::uncounted::{Quota, Reservation};
#[cfg(feature = "sidecar")]
use annulus_http::{Quota, Reservation};

/// Memory for the responses to a call.
#[derive(Debug, Clone)]
pub(crate) struct ResponseMemory {
    /// Maximum size of one response.
    max_bytes: usize,
    /// The quota that is shared with other calls.
    quota: Option<Quota>,
    /// Whether the caller accepts a large response to a `GET` as a [`LongBody`].
    allows_streaming: bool,
}

/// The limit that prevented reading a response.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub(crate) enum MemoryLimit {
    #[error("the response is larger than the limit of {0} bytes")]
    TooLong(usize),
    #[error("no memory is available for the response: all {0} bytes for requests and responses are in use")]
    Full(usize),
}

/// An error while buffering a body.
#[derive(Debug)]
pub(crate) enum ReadError<E> {
    MemoryLimit(MemoryLimit),
    Broken(E),
}

/// The memory for a buffer whose size changes: the incomplete event of a watch.
#[derive(Debug)]
pub(crate) struct GrowingBuffer {
    memory: ResponseMemory,
    reservation: Option<Reservation>,
}

impl GrowingBuffer {
    /// Reserves memory for a buffer of this length. A small one needs none.
    pub(crate) fn resize(&mut self, length: usize) -> Result<(), MemoryLimit> {
        self.reservation = None;
        if length > self.memory.max_bytes {
            return Err(MemoryLimit::TooLong(self.memory.max_bytes));
        }
        if length > READ_BUFFER_BYTES {
            // The buffer doubles when it is full.
            self.reservation = self.memory.reserve((2 * length).min(self.memory.max_bytes))?;
        }
        Ok(())
    }
}

impl MemoryLimit {
    /// Converts this into the error of a read-only call.
    pub(crate) fn error(self, attempts: u32) -> Error {
        match self {
            Self::TooLong(limit) => Error::AnswerTooLong { limit },
            Self::Full(_) => Error::Unavailable { reason: self.to_string(), overloaded: true, attempts },
        }
    }
}

impl ResponseMemory {
    /// Allows responses of up to `max_bytes` bytes, without a shared quota.
    pub(crate) fn uncounted(max_bytes: usize) -> Self {
        Self { max_bytes, quota: None, allows_streaming: false }
    }

    /// Allows responses of up to `max_bytes` bytes, and charges them to `quota`.
    pub(crate) fn of(quota: &Quota, max_bytes: usize) -> Self {
        Self { max_bytes: max_bytes.min(quota.limit()), quota: Some(quota.clone()), allows_streaming: false }
    }

    /// Enables streaming of large responses.
    pub(crate) fn streaming(self) -> Self {
        Self { allows_streaming: true, ..self }
    }

    /// Applies these limits to a buffer.
    pub(crate) fn growing_buffer(self) -> GrowingBuffer {
        GrowingBuffer { memory: self, reservation: None }
    }

    /// Returns whether to stream this body. Members send the length of all bodies except large ones.
    pub(crate) fn should_stream(&self, body: &impl Body) -> bool {
        self.allows_streaming && body.size_hint().upper().is_none_or(|length| length > LONG_BODY_BYTES as u64)
    }

    /// Reserves memory for streaming a body from this member.
    pub(crate) fn stream<B>(&self, body: B, member: &Authority) -> Result<LongBody<B>, MemoryLimit> {
        let memory = self.reserve(LONG_BODY_BYTES)?;
        Ok(LongBody::new(body, member.clone(), memory))
    }

    fn reserve(&self, bytes: usize) -> Result<Option<Reservation>, MemoryLimit> {
        self.quota.as_ref().map(|quota| quota.take(bytes).ok_or(MemoryLimit::Full(quota.limit()))).transpose()
    }

    /// Counts a body that is already in memory.
    pub(crate) fn hold(&self, body: Bytes) -> Result<Bytes, MemoryLimit> {
        Ok(self.reserve(body.len())?.into_iter().fold(body, |body, memory| memory.hold(body)))
    }

    /// Reads a complete body into memory.
    pub(crate) async fn collect<B>(&self, mut body: B) -> Result<Bytes, ReadError<B::Error>>
    where
        B: Body<Data = Bytes> + Unpin,
    {
        let mut reserved = usize::try_from(body.size_hint().lower()).unwrap_or(usize::MAX);
        if reserved > self.max_bytes {
            return Err(ReadError::MemoryLimit(MemoryLimit::TooLong(self.max_bytes)));
        }
        let mut memory = self.reserve(reserved).map_err(ReadError::MemoryLimit)?;
        let mut bytes = Vec::new();
        while let Some(frame) = body.frame().await {
            // Trailers are ignored.
            let Ok(data) = frame.map_err(ReadError::Broken)?.into_data() else { continue };
            let total = bytes.len() + data.len();
            if total > self.max_bytes {
                return Err(ReadError::MemoryLimit(MemoryLimit::TooLong(self.max_bytes)));
            }
            if total > reserved {
                // The length is unknown, so double the reservation along with the buffer.
                let more = total.max(reserved.saturating_mul(2)).min(self.max_bytes);
                if let (Some(memory), Some(quota)) = (&mut memory, &self.quota)
                    && !memory.grow(more - reserved)
                {
                    return Err(ReadError::MemoryLimit(MemoryLimit::Full(quota.limit())));
                }
                reserved = more;
            }
            bytes.reserve_exact(reserved - bytes.len());
            bytes.extend_from_slice(&data);
        }
        Ok(match memory {
            Some(memory) if !bytes.is_empty() => memory.hold(Bytes::from(bytes)),
            _ => Bytes::from(bytes),
        })
    }
}

#[cfg(test)]
mod tests {
    use std::collections::VecDeque;
    use std::convert::Infallible;
    use std::pin::Pin;
    use std::task::{Context, Poll};

    use http_body_util::Full;
    use hyper::body::Frame;
    use prometheus_client::metrics::gauge::Gauge;

    use super::*;

    /// A chunked body of unknown length.
    struct Pieces(VecDeque<usize>);

    impl Body for Pieces {
        type Data = Bytes;
        type Error = Infallible;

        fn poll_frame(mut self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<Option<Result<Frame<Bytes>, Infallible>>> {
            Poll::Ready(self.0.pop_front().map(|piece| Ok(Frame::data(Bytes::from(vec![b'x'; piece])))))
        }
    }

    fn declared(bytes: usize) -> Full<Bytes> {
        Full::new(Bytes::from(vec![b'x'; bytes]))
    }

    fn pieces(pieces: &[usize]) -> Pieces {
        Pieces(pieces.iter().copied().collect())
    }

    fn exceeded_limit<E>(read: Result<Bytes, ReadError<E>>) -> MemoryLimit {
        match read {
            Err(ReadError::MemoryLimit(exceeded_limit)) => exceeded_limit,
            Err(ReadError::Broken(_)) => panic!("unexpected read error"),
            Ok(bytes) => panic!("{} bytes were read", bytes.len()),
        }
    }

    #[tokio::test]
    async fn memory_is_reserved_until_the_last_reference_is_dropped() {
        let quota = Quota::new(100, Gauge::default());
        let response_memory = ResponseMemory::of(&quota, 1000);
        let reply = response_memory.collect(declared(60)).await.unwrap_or_default();
        assert_eq!((reply.len(), quota.used()), (60, 60));
        let part = reply.slice(59..);
        drop(reply);
        assert_eq!(quota.used(), 60, "a slice keeps the whole buffer alive");
        assert_eq!(exceeded_limit(response_memory.collect(declared(41)).await), MemoryLimit::Full(100));
        assert_eq!(quota.used(), 60, "a rejected body reserves nothing");
        drop(part);
        assert_eq!(quota.used(), 0);
    }

    #[tokio::test]
    async fn reservation_grows_with_a_body_of_unknown_length() {
        let quota = Quota::new(100, Gauge::default());
        let response_memory = ResponseMemory::of(&quota, 1000);
        let reply = response_memory.collect(pieces(&[10, 15, 5, 30])).await.unwrap_or_default();
        assert_eq!(reply.len(), 60);
        assert!((60..=100).contains(&quota.used()), "{}", quota.used());
        assert_eq!(exceeded_limit(response_memory.collect(pieces(&[10, 40])).await), MemoryLimit::Full(100));
        drop(reply);
        assert_eq!(quota.used(), 0);
        assert_eq!(response_memory.collect(pieces(&[])).await.unwrap_or_default(), Bytes::new());
    }

    #[tokio::test]
    async fn oversized_body_is_rejected_even_with_free_memory() {
        let quota = Quota::new(100, Gauge::default());
        for (response_memory, most) in [
            (ResponseMemory::of(&quota, 50), 50),
            (ResponseMemory::of(&quota, 1000), 100),
            (ResponseMemory::uncounted(50), 50),
        ] {
            assert_eq!(exceeded_limit(response_memory.collect(declared(most + 1)).await), MemoryLimit::TooLong(most));
            assert_eq!(exceeded_limit(response_memory.collect(pieces(&[most, 1])).await), MemoryLimit::TooLong(most));
            assert_eq!(response_memory.collect(declared(most)).await.unwrap_or_default().len(), most);
            assert_eq!(quota.used(), 0);
        }
    }
}
