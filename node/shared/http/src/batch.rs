//! Reads the request of `POST /v1/batch`, runs its items, and sends their results.
//!
//! ```text
//!  waiting items ─▶ running ─▶ unsent lines ─┬─ all within GATHER ─▶ one body with a length
//!                                            └─ otherwise ─────────▶ parts, from a task
//! ```
//!
//! # Invariants
//!
//! - A slow item delays a result of another item by at most `GATHER`.
//! - Running items are polled even if the client reads nothing, so no reply waits outside the memory quota.
//! - No further item starts while a full part is unsent.

use std::collections::VecDeque;
use std::future::poll_fn;
use std::task::{Context, Poll};
use std::time::Duration;

use annulus_api::BoundedList;
use annulus_api::batch::{BatchItem, BatchResult, BatchWrite, RESULTS_TYPE};
use annulus_api::text;
use annulus_api::txn::KEEP_TTL;
use annulus_types::key::{MAX_BATCH_ITEMS, MAX_IDEMPOTENCY_KEY_BYTES};
use annulus_types::quantity::readable;
use bytes::Bytes;
use futures_util::stream::{self, FuturesUnordered, StreamExt};
use serde::Serialize;
use tokio::sync::mpsc;
use tokio::time::timeout;

use crate::body::Body;
use crate::memory::Memory;
use crate::problem::{Kind, Problem};
use crate::quota::Reservation;
use crate::response::{Response, content};

/// Time for which a result waits for further ones, so that they share a write.
const GATHER: Duration = Duration::from_millis(5);
/// Lines share a part up to this size.
const PART_BYTES: usize = 64 * 1024;
/// Memory that is reserved for each item. It includes a line of up to [`SHORT_LINE_BYTES`].
const ITEM_BYTES: usize = 4096;
const SHORT_LINE_BYTES: usize = 1024;
/// Size of a typical line without its value.
const FIELDS_BYTES: usize = 96;

/// The items of a request. Those beyond the limit are only counted.
pub type Items = BoundedList<BatchItem, MAX_BATCH_ITEMS>;

/// Checks the number of items, and adds their memory to the reservation of the request's body.
pub fn admit(items: &Items, memory: &Memory, reservation: &mut Reservation) -> Result<(), Problem> {
    if !(1..=MAX_BATCH_ITEMS).contains(&items.count) {
        let detail =
            format!("`items` has {} items; it must have 1 to {MAX_BATCH_ITEMS}; nothing was changed", items.count);
        let problem = Problem::new(Kind::InvalidJson, detail).with("field", "items");
        return Err(problem.with("limit", MAX_BATCH_ITEMS).with("found", items.count));
    }
    let (limit, needed) = (memory.quota.limit(), reservation.amount() + items.count * ITEM_BYTES);
    if needed > limit {
        let server = memory.server;
        let detail = format!(
            "the batch needs {} of memory, and this {server} has {}; send fewer items; nothing was changed",
            readable(needed as u64),
            readable(limit as u64)
        );
        return Err(Problem::new(Kind::BodyTooLarge, detail).with("limit", limit));
    }
    if reservation.grow(items.count * ITEM_BYTES) { Ok(()) } else { Err(memory.exhausted()) }
}

/// Rejects a write whose fields contradict each other, or that could not be repeated as a single request.
pub fn check_write(item: &BatchWrite, is_put: bool) -> Result<(), Problem> {
    let invalid = |detail: &'static str| Err(Problem::new(Kind::InvalidJson, detail));
    let has_value = item.value.is_some() || item.value_base64.is_some();
    if !is_put && (has_value || item.ttl_ms.is_some() || item.ttl.is_some()) {
        return invalid("a delete must have no value and no TTL");
    }
    if item.ttl.as_deref().is_some_and(|ttl| ttl != KEEP_TTL || item.ttl_ms.is_some()) {
        return invalid("`ttl` must be \"keep\". To set a TTL, send `ttl_ms` instead, such as 30000. Do not send both");
    }
    if item.if_version.is_some() && item.if_exists.is_some() {
        return Err(Problem::new(Kind::InvalidCondition, "an item can have only one of `if_version` and `if_exists`"));
    }
    // Without an early exit, the compiler checks many bytes at once.
    let has_control =
        |key: &str| key.bytes().fold(false, |found, byte| found | byte.is_ascii_control() & (byte != b'\t'));
    match idempotency_key(item) {
        None if item.idempotency_age_ms.is_some() => invalid("`idempotency_age_ms` needs an `idempotency_key`"),
        Some(key) if !(1..=MAX_IDEMPOTENCY_KEY_BYTES).contains(&key.len()) || has_control(key) => {
            let detail =
                format!("`idempotency_key` must have 1 to {MAX_IDEMPOTENCY_KEY_BYTES} bytes, and no control character");
            Err(Problem::new(Kind::InvalidJson, detail))
        }
        _ => Ok(()),
    }
}

/// Returns the idempotency key without the blanks around it, which HTTP also removes from a header.
pub fn idempotency_key(item: &BatchWrite) -> Option<&str> {
    item.idempotency_key.as_deref().map(|key| key.trim_matches([' ', '\t']))
}

/// Encodes a result.
pub fn line(result: &BatchResult<'_, impl Serialize>) -> Bytes {
    let value = result.value.as_deref().or(result.value_base64.as_deref()).unwrap_or_default();
    let mut line = object(result, value.len());
    line.push(b'\n');
    line.into()
}

/// Returns the JSON of a result, in a buffer with room for a value of this size.
fn object(result: &BatchResult<'_, impl Serialize>, value_bytes: usize) -> Vec<u8> {
    let mut object = Vec::with_capacity(FIELDS_BYTES + value_bytes);
    serde_json::to_writer(&mut object, result).expect("strings and numbers always serialise");
    object
}

/// Encodes a result with a value. `serde_json` examines one byte at a time, so a value that needs no escape is copied instead.
fn line_with(result: BatchResult<'_>, value: &[u8]) -> Bytes {
    // Without an early exit, the compiler checks many bytes at once.
    let is_plain = |byte: u8| (b' '..=b'~').contains(&byte) & (byte != b'"') & (byte != b'\\');
    if !value.iter().fold(true, |all, byte| all & is_plain(*byte)) {
        let (value, value_base64) = text::encode_compact(value);
        return line(&BatchResult { value, value_base64, ..result });
    }
    let mut line = object(&result, value.len());
    line.pop();
    for part in [br#","value":""#, value, b"\"}\n"] {
        line.extend_from_slice(part);
    }
    line.into()
}

/// Encodes the result of a successful get. It fails if the memory has no room for the value.
pub fn value_line(
    result: BatchResult<'_>,
    value: &[u8],
    max_value_bytes: Option<usize>,
    memory: &Memory,
) -> Result<Bytes, Problem> {
    if max_value_bytes.is_some_and(|max| value.len() > max) {
        return Ok(line(&BatchResult { value_omitted: true, ..result }));
    }
    let line = line_with(result, value);
    if line.len() > SHORT_LINE_BYTES { Ok(memory.reserve(line.len())?.hold(line)) } else { Ok(line) }
}

/// Runs futures that each return a line. If some have not finished in time, the caller must spawn the returned future.
pub async fn respond<I>(items: I, reservation: Reservation) -> (Response, Option<impl Future<Output = ()>>)
where
    I: ExactSizeIterator<Item: Future<Output = Bytes>>,
{
    let (running, unsent) = (FuturesUnordered::new(), VecDeque::with_capacity(items.len()));
    let mut lines = Lines { waiting: items, running, unsent, unsent_bytes: 0, _reservation: reservation };
    let first = lines.next_part().await;
    if lines.has_finished() && lines.unsent.is_empty() {
        return (content(RESULTS_TYPE, first), None);
    }
    let (sender, mut receiver) = mpsc::channel(1);
    sender.try_send(Ok(first)).expect("a new channel has room");
    let body = Body::stream(stream::poll_fn(move |cx| receiver.poll_recv(cx)));
    (content(RESULTS_TYPE, body), Some(lines.send_rest(sender)))
}

struct Lines<I: Iterator> {
    waiting: I,
    running: FuturesUnordered<I::Item>,
    unsent: VecDeque<Bytes>,
    unsent_bytes: usize,
    _reservation: Reservation,
}

impl<I: ExactSizeIterator<Item: Future<Output = Bytes>>> Lines<I> {
    /// Ends early if the client is gone.
    async fn send_rest(mut self, sender: mpsc::Sender<std::io::Result<Bytes>>) {
        while !self.has_finished() || !self.unsent.is_empty() {
            let room = tokio::select! {
                biased;
                room = sender.reserve() => room,
                () = self.run_until(|_| false) => unreachable!("the condition is never true"),
            };
            let Ok(room) = room else { return };
            tokio::select! {
                part = self.next_part() => room.send(Ok(part)),
                () = sender.closed() => return,
            }
        }
    }

    /// Needs at least one item whose line was not returned yet.
    async fn next_part(&mut self) -> Bytes {
        self.run_until(|lines| !lines.unsent.is_empty()).await;
        let is_due = |lines: &Self| lines.has_finished() || lines.unsent_bytes >= PART_BYTES;
        if !is_due(self) {
            let _ = timeout(GATHER, self.run_until(is_due)).await;
        }
        let first = self.unsent.pop_front().expect("a line is unsent");
        let part = if self.unsent.is_empty() || first.len() >= PART_BYTES {
            first
        } else {
            let mut part = Vec::with_capacity(self.unsent_bytes.min(PART_BYTES));
            part.extend_from_slice(&first);
            while let Some(line) = self.unsent.front().filter(|line| part.len() + line.len() <= PART_BYTES) {
                part.extend_from_slice(line);
                self.unsent.pop_front();
            }
            part.into()
        };
        self.unsent_bytes -= part.len();
        part
    }

    fn has_finished(&self) -> bool {
        self.waiting.len() == 0 && self.running.is_empty()
    }

    async fn run_until(&mut self, is_done: impl Fn(&Self) -> bool) {
        poll_fn(|cx| {
            self.poll_items(cx);
            if is_done(self) { Poll::Ready(()) } else { Poll::Pending }
        })
        .await;
    }

    fn poll_items(&mut self, cx: &mut Context<'_>) {
        loop {
            while let Poll::Ready(Some(line)) = self.running.poll_next_unpin(cx) {
                self.unsent_bytes += line.len();
                self.unsent.push_back(line);
            }
            let Some(item) = (self.unsent_bytes < PART_BYTES).then(|| self.waiting.next()).flatten() else { return };
            self.running.push(item);
        }
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;
    use std::sync::atomic::{AtomicUsize, Ordering};

    use http_body_util::BodyExt;
    use hyper::body::Body as _;
    use tokio::time::{Instant, sleep};

    use super::*;
    use crate::quota::Quota;

    /// Runs items that each return a line of this size after this time. Also returns the number of started items.
    async fn run(items: Vec<(usize, u64)>, quota: &Quota) -> (Body, Arc<AtomicUsize>) {
        let started = Arc::new(AtomicUsize::new(0));
        let counter = Arc::clone(&started);
        let items = items.into_iter().map(move |(bytes, after_ms)| {
            counter.fetch_add(1, Ordering::Relaxed);
            async move {
                if after_ms > 0 {
                    sleep(Duration::from_millis(after_ms)).await;
                }
                Bytes::from(vec![b'x'; bytes])
            }
        });
        let (response, rest) = respond(items, quota.take(1).unwrap()).await;
        drop(rest.map(tokio::spawn));
        (response.into_body(), started)
    }

    async fn next(body: &mut Body) -> Option<usize> {
        Some(body.frame().await?.unwrap().into_data().unwrap().len())
    }

    #[test]
    fn a_batch_that_can_never_fit_is_too_large_and_one_that_fits_later_is_not() {
        let memory = Memory { quota: Quota::new(4 * ITEM_BYTES, Default::default()), server: "sidecar" };
        let status = |count| {
            let admitted = admit(&Items { items: Vec::new(), count }, &memory, &mut memory.quota.take(1).unwrap());
            admitted.map_err(|problem| problem.kind().status().as_u16())
        };
        assert_eq!([3, 4].map(status), [Ok(()), Err(413)]);
        let _other = memory.quota.take(ITEM_BYTES).unwrap();
        assert_eq!([3, 4].map(status), [Err(429), Err(413)]);
    }

    #[test]
    fn a_line_has_its_value_whatever_the_bytes() {
        for bytes in (0..=u8::MAX).map(|byte| vec![b'a', byte, b'z']).chain([Vec::new()]) {
            let result = BatchResult { version: Some(7), ..BatchResult::new(3, 200) };
            let (value, value_base64) = text::encode_compact(&bytes);
            assert_eq!(line_with(result.clone(), &bytes), line(&BatchResult { value, value_base64, ..result }));
        }
    }

    #[tokio::test(start_paused = true)]
    async fn results_that_finish_together_have_one_body_with_a_length() {
        let (body, _) = run(vec![(1, 100), (2, 103), (4, 101)], &Quota::new(1, Default::default())).await;
        assert_eq!(body.size_hint().exact(), Some(7));
    }

    #[tokio::test(start_paused = true)]
    async fn a_slow_item_does_not_delay_the_others() {
        let (began, quota) = (Instant::now(), Quota::new(1, Default::default()));
        let (mut body, _) = run(vec![(1, 9000), (2, 0), (4, 0)], &quota).await;
        assert_eq!((next(&mut body).await, began.elapsed()), (Some(6), GATHER));
        assert_eq!((next(&mut body).await, next(&mut body).await, quota.used()), (Some(1), None, 0));
    }

    #[tokio::test(start_paused = true)]
    async fn items_wait_for_a_client_that_does_not_read_and_end_with_it() {
        let quota = Quota::new(1, Default::default());
        let (mut body, started) = run(vec![(PART_BYTES, 0); 100], &quota).await;
        next(&mut body).await;
        sleep(GATHER).await;
        assert_eq!(started.load(Ordering::Relaxed), 3);
        drop(body);
        sleep(GATHER).await;
        assert_eq!((started.load(Ordering::Relaxed), quota.used()), (3, 0));
    }
}
