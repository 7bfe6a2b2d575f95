//! Runs external programs with a timeout.

use std::fmt;
use std::process::{ExitStatus, Stdio};
use std::thread;
use std::time::{Duration, Instant};

use tokio::io::AsyncWriteExt;
use tokio::process::Command;
use tokio::time::timeout;

/// Polling interval for synchronous waits.
const POLL: Duration = Duration::from_millis(20);

/// A command that failed, timed out or could not start.
#[derive(Debug)]
pub(crate) struct CommandError {
    command: String,
    /// The command's output, or the error from running it.
    pub(crate) text: String,
}

impl fmt::Display for CommandError {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(out, "`{}`: {}", self.command, self.text.trim())
    }
}

/// Runs a program to completion and returns its standard output.
pub(crate) async fn run(
    program: &str,
    args: &[&str],
    input: &str,
    time_limit: Duration,
) -> Result<String, CommandError> {
    let failed = |text: String| CommandError { command: format!("{program} {}", args.join(" ")), text };
    let mut command = Command::new(program);
    command.args(args).stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::piped()).kill_on_drop(true);
    let mut child = command.spawn().map_err(|error| failed(error.to_string()))?;
    let mut to_child = child.stdin.take().expect("its standard input is a pipe");
    let exchange = async {
        // If the program exits without reading its input, its exit status reports the failure.
        let _ = to_child.write_all(input.as_bytes()).await;
        drop(to_child);
        child.wait_with_output().await
    };
    let output = match timeout(time_limit, exchange).await {
        Ok(output) => output.map_err(|error| failed(error.to_string()))?,
        Err(_) => return Err(failed(format!("timed out after {time_limit:?}"))),
    };
    let text = |bytes: &[u8]| String::from_utf8_lossy(bytes).into_owned();
    if output.status.success() {
        return Ok(text(&output.stdout));
    }
    Err(failed(format!("{}: {}{}", output.status, text(&output.stderr), text(&output.stdout))))
}

/// Runs a program synchronously, for use in destructors. It inherits the test's output.
pub(crate) fn run_blocking(program: &str, args: &[&str], time_limit: Duration) -> Option<ExitStatus> {
    let mut child = std::process::Command::new(program).args(args).stdin(Stdio::null()).spawn().ok()?;
    let deadline = Instant::now() + time_limit;
    loop {
        if let Ok(Some(status)) = child.try_wait() {
            return Some(status);
        }
        if Instant::now() >= deadline {
            // Both calls fail only if the process has already exited.
            let _ = child.kill();
            let _ = child.wait();
            return None;
        }
        thread::sleep(POLL);
    }
}
