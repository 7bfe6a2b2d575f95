//! Passes the frames of a client to h2 so that a correct client never reaches one of the limits at which h2 ends the connection.
//!
//! | h2 ends a connection that has | remedy |
//! | --- | --- |
//! | about 2,000 unread `DATA` frames below 256 bytes | They arrive in rounds. Between rounds, they are [joined](crate::request_body). |
//! | as many for bodies that the server has dropped | A dropped body is still read while frames arrive. |
//! | 100 empty `DATA` frames in its life | They are removed. |
//! | many cancelled requests that hyper has not seen yet | Cancellations arrive in rounds, and hyper sees all requests in each round. |
//! | 1,024 late frames for closed streams in its life | The limit is off. Instead, reading pauses while the client does not read the resets. |
//! | a head of several times the advertised size, or in tiny frames | None. That client ignores the server's settings. |
//!
//! hyper offers no setting for the first three. A round is one poll of the connection.

use std::io;
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::AtomicUsize;
use std::sync::atomic::Ordering::Relaxed;
use std::task::{Context, Poll, ready};

use bytes::{Buf, BytesMut};
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};

use crate::authority;
use crate::frame::{self, HEAD_BYTES, Head};
use crate::request_body::OpenBodies;

/// Maximum number of cancellations and small `DATA` frames in one round.
pub(crate) const ROUND_FRAMES: usize = 128;
/// h2 counts a `DATA` frame with less data.
const SMALL_BYTES: usize = 256;
/// Number of small frames after which the unread ones are joined.
const JOINED_AFTER: usize = 1024;
/// Maximum number of frames that are read while the client does not read. Each can add a reset to the queue of h2.
const UNANSWERED_FRAMES: usize = 8192;

/// The state that the reader of a connection shares with its task.
#[derive(Debug, Default)]
pub(crate) struct Intake {
    pub(crate) bodies: OpenBodies,
    round_frames: AtomicUsize,
    small_frames: AtomicUsize,
}

impl Intake {
    /// Call this before each poll of the connection.
    pub(crate) fn start_round(&self) {
        self.round_frames.store(0, Relaxed);
        if self.small_frames.load(Relaxed) >= JOINED_AFTER {
            self.small_frames.store(0, Relaxed);
            self.bodies.join_frames();
        }
    }
}

/// A stream from which h2 reads.
pub(crate) struct Reader<S> {
    stream: S,
    intake: Arc<Intake>,
    /// Bytes that have arrived, and that h2 does not have yet. Usually there are none.
    held: BytesMut,
    /// Number of next bytes that h2 may get without a check.
    cleared: usize,
    /// Number of frames since the writes became blocked.
    unanswered: Option<usize>,
}

/// The reason why a frame is not passed on yet.
enum Obstacle {
    Incomplete,
    EndOfRound,
    BlockedWrites,
    /// The frame has this length, and must be replaced.
    Faulty(usize, Vec<u8>),
}

impl<S> Reader<S> {
    pub(crate) fn new(stream: S, intake: Arc<Intake>) -> Self {
        Self { stream, intake, held: BytesMut::new(), cleared: frame::PREFACE_BYTES, unanswered: None }
    }

    /// Returns the number of bytes that h2 may get, up to `room`, and the obstacle after them.
    fn clear(&mut self, bytes: &[u8], room: usize) -> (usize, Obstacle) {
        let (mut at, end) = (0, bytes.len().min(room));
        while at < end {
            if self.cleared == 0 {
                match self.check(&bytes[at..]) {
                    Ok(length) => self.cleared = length,
                    Err(obstacle) => return (at, obstacle),
                }
            }
            let step = self.cleared.min(end - at);
            (at, self.cleared) = (at + step, self.cleared - step);
        }
        (at, Obstacle::Incomplete)
    }

    /// Counts the frame at the start of `bytes`, and returns its length.
    fn check(&mut self, bytes: &[u8]) -> Result<usize, Obstacle> {
        if self.unanswered >= Some(UNANSWERED_FRAMES) {
            return Err(Obstacle::BlockedWrites);
        }
        let head = Head::read(bytes).ok_or(Obstacle::Incomplete)?;
        let length = HEAD_BYTES + head.length;
        if head.kind == frame::HEADERS
            && head.length <= frame::MAX_BYTES
            && let Some(repaired) = authority::repair(head, bytes.get(..length).ok_or(Obstacle::Incomplete)?)
        {
            return Err(Obstacle::Faulty(length, repaired));
        }
        let is_small = head.kind == frame::DATA
            && head.flags & frame::END_STREAM == 0
            && (head.length < SMALL_BYTES || head.flags & frame::PADDED != 0);
        if is_small || head.kind == frame::RESET {
            if self.intake.round_frames.fetch_add(1, Relaxed) >= ROUND_FRAMES {
                return Err(Obstacle::EndOfRound);
            }
            self.intake.small_frames.fetch_add(usize::from(is_small), Relaxed);
        }
        self.unanswered = self.unanswered.map(|frames| frames + 1);
        if is_small && head.length == 0 { Err(Obstacle::Faulty(length, Vec::new())) } else { Ok(length) }
    }

    /// Moves held bytes to `buf`. Returns the obstacle if there are none to move.
    fn release(&mut self, buf: &mut ReadBuf<'_>) -> Option<Obstacle> {
        let mut held = std::mem::take(&mut self.held);
        let (length, obstacle) = self.clear(&held, buf.remaining());
        buf.put_slice(&held[..length]);
        held.advance(length);
        // An idle connection keeps no buffer.
        self.held = if held.is_empty() { BytesMut::new() } else { held };
        self.remove(obstacle).filter(|_| length == 0)
    }

    /// Replaces a faulty frame at the start of the held bytes. Returns any other obstacle.
    fn remove(&mut self, obstacle: Obstacle) -> Option<Obstacle> {
        let Obstacle::Faulty(length, replacement) = obstacle else { return Some(obstacle) };
        self.held.advance(length - replacement.len());
        self.held[..replacement.len()].copy_from_slice(&replacement);
        self.cleared = replacement.len();
        None
    }

    fn note_write<T>(&mut self, result: Poll<T>) -> Poll<T> {
        if result.is_pending() {
            self.unanswered.get_or_insert(0);
        }
        result
    }
}

impl<S: AsyncRead + Unpin> AsyncRead for Reader<S> {
    fn poll_read(mut self: Pin<&mut Self>, cx: &mut Context<'_>, buf: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
        let start = buf.filled().len();
        while buf.filled().len() == start && buf.remaining() > 0 {
            match if self.held.is_empty() { Some(Obstacle::Incomplete) } else { self.release(buf) } {
                Some(Obstacle::Incomplete) => {}
                Some(Obstacle::EndOfRound) => {
                    cx.waker().wake_by_ref();
                    return Poll::Pending;
                }
                Some(Obstacle::BlockedWrites) => return Poll::Pending,
                Some(Obstacle::Faulty(..)) | None => continue,
            }
            ready!(Pin::new(&mut self.stream).poll_read(cx, buf))?;
            let received = &buf.filled()[start..];
            if received.is_empty() {
                break;
            }
            let (length, obstacle) =
                if self.held.is_empty() { self.clear(received, usize::MAX) } else { (0, Obstacle::Incomplete) };
            self.held.extend_from_slice(&received[length..]);
            self.remove(obstacle);
            buf.set_filled(start + length);
        }
        Poll::Ready(Ok(()))
    }
}

impl<S: AsyncWrite + Unpin> AsyncWrite for Reader<S> {
    fn poll_write(mut self: Pin<&mut Self>, cx: &mut Context<'_>, buf: &[u8]) -> Poll<io::Result<usize>> {
        let result = Pin::new(&mut self.stream).poll_write(cx, buf);
        self.note_write(result)
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        let result = Pin::new(&mut self.stream).poll_flush(cx);
        if result.is_ready() && self.unanswered.take() >= Some(UNANSWERED_FRAMES) {
            cx.waker().wake_by_ref();
        }
        self.note_write(result)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_shutdown(cx)
    }
}

#[cfg(test)]
mod tests {
    use std::task::Waker;

    use futures_util::FutureExt;
    use proptest::collection::vec;
    use proptest::prelude::*;
    use tokio::io::{AsyncWriteExt, duplex};

    use super::*;

    fn encode(kind: u8, payload: &[u8]) -> Vec<u8> {
        [&u32::try_from(payload.len()).unwrap().to_be_bytes()[1..], &[kind, 0, 0, 0, 0, 1], payload].concat()
    }

    /// Reads in parts of this size, until the reader is pending or at its end.
    fn read(reader: &mut Reader<impl AsyncRead + Unpin>, part_bytes: usize) -> Vec<u8> {
        let (mut all, mut part) = (Vec::new(), vec![0; part_bytes]);
        loop {
            let mut buf = ReadBuf::new(&mut part);
            _ = Pin::new(&mut *reader).poll_read(&mut Context::from_waker(Waker::noop()), &mut buf);
            match buf.filled() {
                [] => return all,
                bytes => all.extend_from_slice(bytes),
            }
        }
    }

    proptest! {
        #[test]
        fn the_size_of_reads_changes_nothing(choices in vec(0..5_usize, 0..400), part_bytes in 1..700_usize) {
            let same = |frame: Vec<u8>| (frame.clone(), frame);
            let frames = [
                same(encode(frame::DATA, b"small")),
                same(encode(frame::DATA, &[1; 300])),
                same(encode(frame::RESET, &[0; 4])),
                (encode(frame::DATA, b""), Vec::new()),
                (encode(frame::HEADERS, b"\x41\x03a/b\x84"), encode(frame::HEADERS, b"\x41\x82\0\x01\x84")),
            ];
            let (mut sent, mut expected) = same(vec![0; frame::PREFACE_BYTES]);
            for (frame, result) in choices.iter().map(|choice| &frames[*choice]) {
                sent.extend(frame);
                expected.extend(result);
            }
            let (intake, mut received) = (Arc::<Intake>::default(), Vec::new());
            let mut reader = Reader::new(&sent[..], Arc::clone(&intake));
            for _ in 0..=choices.len() / ROUND_FRAMES {
                intake.start_round();
                received.extend(read(&mut reader, part_bytes));
            }
            prop_assert_eq!(received, expected);
        }
    }

    #[test]
    fn reading_pauses_while_the_client_does_not_read() {
        let ((server, mut client), large) = (duplex(1 << 20), encode(frame::HEADERS, b"\x84"));
        let mut reader = Reader::new(server, Arc::default());
        client.write_all(&[0; frame::PREFACE_BYTES]).now_or_never().unwrap().unwrap();
        client.write_all(&large.repeat(UNANSWERED_FRAMES + 5)).now_or_never().unwrap().unwrap();
        assert!(reader.write_all(&vec![0; 2 << 20]).now_or_never().is_none());
        assert_eq!(read(&mut reader, 4096).len(), frame::PREFACE_BYTES + UNANSWERED_FRAMES * large.len());
        reader.flush().now_or_never().unwrap().unwrap();
        assert_eq!(read(&mut reader, 4096), large.repeat(5));
    }
}
