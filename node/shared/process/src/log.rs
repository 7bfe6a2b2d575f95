//! Writes the log to standard error on its own thread, so that a full pipe or a hung disk blocks no other thread.
//!
//! ```text
//!  any thread ─▶ queue ─▶ log thread ─▶ standard error
//!                  └─ full: the oldest lines are dropped and counted
//! ```
//!
//! # Invariants
//!
//! - Keys, values and credentials are never logged.
//! - The queue is never locked during a write.
//! - After [`start`], only the log thread uses standard error. `eprintln!` would wait for that thread.
//! - Code that ends or replaces the process calls [`flush`] first.
//!
//! # Why the oldest lines are dropped
//!
//! The last lines of a process explain its exit.

use std::backtrace::{Backtrace, BacktraceStatus};
use std::collections::VecDeque;
use std::fmt::Display;
use std::io::{self, IsTerminal, Write};
use std::panic::{self, PanicHookInfo};
use std::sync::{Arc, Condvar, Mutex, MutexGuard, OnceLock, PoisonError};
use std::thread;
use std::time::Duration;

use prometheus_client::metrics::counter::Counter;
use prometheus_client::registry::Registry;
use tracing_subscriber::filter::Targets;
use tracing_subscriber::fmt;
use tracing_subscriber::prelude::*;

const LEVELS: [&str; 6] = ["error", "warn", "info", "debug", "trace", "off"];
const QUEUE_BYTES: usize = 1 << 20;
const FLUSH_TIMEOUT: Duration = Duration::from_secs(2);

static QUEUE: OnceLock<Arc<Queue>> = OnceLock::new();

/// Parses a level, or directives such as `info,annulus_node=debug`. The error is a message for users.
pub fn filter(level: &str) -> Result<Targets, String> {
    let invalid = |fault: &dyn Display| {
        format!(
            "`{level}` is not a level ({fault}); use error, warn, info, debug, trace or off, or directives such as \
             info,annulus_node=debug"
        )
    };
    let directives: Vec<_> = level.split(',').map(str::trim).collect();
    if directives == [""] {
        return Err(invalid(&"it is empty"));
    }
    // The filter would treat an unknown word as a module name, and log only that module.
    let is_level = |word: &str| LEVELS.contains(&word.to_ascii_lowercase().as_str());
    if directives.iter().any(|directive| !directive.contains(['=', ':']) && !is_level(directive)) {
        return Err(invalid(&"unknown word"));
    }
    // Any client could fill the log with warnings of rustls. A later directive can enable them.
    format!("rustls=off,{}", directives.join(",")).parse().map_err(|error| invalid(&error))
}

/// Starts the log as JSON or as text, which has colours on a terminal. Call it once per process.
pub fn start(filter: Targets, is_json: bool) -> io::Result<()> {
    start_thread()?;
    // Internal errors would bypass the queue.
    let lines = fmt::layer().with_writer(|| Writer).with_ansi(io::stderr().is_terminal()).log_internal_errors(false);
    let lines = if is_json { lines.json().flatten_event(true).boxed() } else { lines.boxed() };
    tracing_subscriber::registry().with(lines).with(filter).try_init().map_err(io::Error::other)
}

/// Starts the log thread, and sends the messages of panics through it.
fn start_thread() -> io::Result<()> {
    let queue = Arc::new(Queue::default());
    let read = Arc::clone(&queue);
    thread::Builder::new().name("log".to_owned()).spawn(move || {
        read.write_to(io::stderr(), |lines| {
            tracing::warn!(lines, "log lines were dropped, because standard error did not accept them");
        })
    })?;
    QUEUE.set(queue).map_err(|_| io::Error::other("the log is already started"))?;
    panic::set_hook(Box::new(log_panic));
    Ok(())
}

/// Waits up to two seconds until the queued lines are written.
pub fn flush() {
    if let Some(queue) = QUEUE.get() {
        queue.flush(FLUSH_TIMEOUT);
    }
}

/// Registers the number of dropped lines. Call it after [`start`].
pub fn register(registry: &mut Registry) {
    let dropped = QUEUE.get().map(|queue| queue.dropped.clone()).unwrap_or_default();
    registry.register("log_dropped_lines", "Log lines that standard error did not accept", dropped);
}

/// Standard error, through the queue if the log is started. Each write is kept or dropped as a whole.
#[derive(Debug)]
pub struct Writer;

impl Write for Writer {
    fn write(&mut self, line: &[u8]) -> io::Result<usize> {
        let Some(queue) = QUEUE.get() else { return io::stderr().write(line) };
        queue.push(line.to_vec());
        Ok(line.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

fn log_panic(panic: &PanicHookInfo<'_>) {
    let mut text = format!("thread '{}' {panic}\n", thread::current().name().unwrap_or("<unnamed>"));
    let backtrace = Backtrace::capture();
    if backtrace.status() == BacktraceStatus::Captured {
        text += &backtrace.to_string();
    }
    // The queue accepts every line.
    let _ = Writer.write_all(text.as_bytes());
    flush();
}

#[derive(Default)]
struct Queue {
    state: Mutex<State>,
    changed: Condvar,
    dropped: Counter,
}

#[derive(Default)]
struct State {
    lines: VecDeque<Vec<u8>>,
    bytes: usize,
    /// Whether a line is queued or being written.
    is_busy: bool,
}

impl Queue {
    fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn push(&self, line: Vec<u8>) {
        let mut state = self.state();
        state.bytes += line.len();
        while state.bytes > QUEUE_BYTES
            && let Some(oldest) = state.lines.pop_front()
        {
            state.bytes -= oldest.len();
            self.dropped.inc();
        }
        state.lines.push_back(line);
        if !std::mem::replace(&mut state.is_busy, true) {
            self.changed.notify_all();
        }
    }

    /// Waits for the next line.
    fn pop(&self) -> Vec<u8> {
        let mut state = self.state();
        loop {
            if let Some(line) = state.lines.pop_front() {
                state.bytes -= line.len();
                return line;
            }
            state.is_busy = false;
            self.changed.notify_all();
            state = self.changed.wait(state).unwrap_or_else(PoisonError::into_inner);
        }
    }

    fn flush(&self, timeout: Duration) {
        drop(self.changed.wait_timeout_while(self.state(), timeout, |state| state.is_busy));
    }

    /// Writes all lines. When the output has caught up after a loss, calls `report` with the number of lost lines.
    fn write_to(&self, mut output: impl Write, report: impl Fn(u64)) -> ! {
        let mut reported = 0;
        loop {
            if output.write_all(&self.pop()).is_err() {
                self.dropped.inc();
                continue;
            }
            let (dropped, has_caught_up) = (self.dropped.get(), self.state().lines.is_empty());
            if dropped > reported && has_caught_up {
                report(dropped - reported);
                reported = dropped;
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use std::io::{BufRead, BufReader, PipeReader};
    use std::process::{Command, Stdio};
    use std::time::Instant;

    use super::*;

    const WAIT_LIMIT: Duration = Duration::from_secs(60);
    /// Lines of 1,000 bytes that are more than the queue and a pipe hold.
    const FLOOD: u64 = 4000;

    fn piped() -> (Arc<Queue>, PipeReader) {
        let (queue, (reader, writer)) = (Arc::new(Queue::default()), io::pipe().unwrap());
        let read = Arc::clone(&queue);
        thread::spawn(move || read.write_to(writer, |lines| read.push(format!("dropped {lines}\n").into())));
        (queue, reader)
    }

    #[test]
    fn a_filter_has_a_level_for_each_module() {
        let enables = |level, module| filter(level).unwrap().would_enable(module, &tracing::Level::DEBUG);
        assert!(enables("DEBUG", "a") && enables("info, a=debug", "a::b") && enables("info,rustls=debug", "rustls"));
        assert!(!enables("info,a=debug", "b") && !enables("debug", "rustls"));
        for invalid in ["", "verbose", "info,", "a=loud"] {
            assert!(filter(invalid).unwrap_err().contains("is not a level"), "{invalid}");
        }
    }

    #[test]
    fn a_full_pipe_loses_the_oldest_lines_and_later_gets_their_number() {
        let (queue, reader) = piped();
        (1..=FLOOD).for_each(|number| queue.push(format!("{number:0999}\n").into()));
        let dropped = queue.dropped.get();
        assert!(dropped > 0 && queue.state().bytes <= QUEUE_BYTES);
        let mut lines = BufReader::new(reader).lines().map(Result::unwrap);
        let kept: Vec<u64> = (dropped..FLOOD).map(|_| lines.next().unwrap().parse().unwrap()).collect();
        assert!(kept.is_sorted() && kept.last() == Some(&FLOOD));
        assert_eq!(lines.next().unwrap(), format!("dropped {dropped}"));
    }

    #[test]
    fn a_failed_write_is_counted_once() {
        let queue = Arc::new(Queue::default());
        let read = Arc::clone(&queue);
        thread::spawn(move || read.write_to(io::Cursor::new([0; 0]), |_| read.push(b"report\n".into())));
        queue.push(b"line\n".into());
        queue.flush(WAIT_LIMIT);
        assert_eq!(queue.dropped.get(), 1);
    }

    /// The test starts itself as the process that panics.
    #[test]
    fn a_panic_is_logged_and_ends_the_process_also_with_a_full_pipe() {
        if std::env::var_os("LOG_TEST_PANICS").is_some() {
            start_thread().unwrap();
            (0..FLOOD).for_each(|_| Writer.write_all(&[b'x'; 1000]).unwrap());
            panic!("the last line");
        }
        let mut command = Command::new(std::env::current_exe().unwrap());
        command.arg("a_panic_is_logged").env("LOG_TEST_PANICS", "1").stdout(Stdio::null()).stderr(Stdio::piped());
        assert!(String::from_utf8(command.output().unwrap().stderr).unwrap().contains("the last line"));

        let (mut unread, began) = (command.spawn().unwrap(), Instant::now());
        while unread.try_wait().unwrap().is_none() && began.elapsed() < WAIT_LIMIT {
            thread::sleep(Duration::from_millis(20));
        }
        unread.kill().unwrap();
        assert_eq!(unread.wait().unwrap().code(), Some(101));
    }
}
