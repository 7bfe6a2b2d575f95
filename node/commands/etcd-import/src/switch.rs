//! Reads the word with which the user ends `--follow`.

use std::io::{self, IsTerminal, Stdin};
use std::thread;
use std::time::Duration;

use annulus_command::eprintln;
use tokio::sync::oneshot;

pub(crate) const SWITCH: &str = "switch";
const POLL_INTERVAL: Duration = Duration::from_millis(100);

/// Waits until standard input has a line with [`SWITCH`]. Fails at the end of the input.
pub(crate) async fn typed() -> Result<(), oneshot::error::RecvError> {
    let (sender, receiver) = oneshot::channel();
    // A thread of the runtime would delay the exit until the next line.
    thread::spawn(move || {
        while let Some(line) = next_line(&io::stdin()) {
            match line.trim() {
                SWITCH => return sender.send(()).unwrap_or_default(),
                "" => {}
                _ => eprintln!("annulus: to switch over, type `{SWITCH}`"),
            }
        }
    });
    receiver.await
}

/// The system stops a background job that reads its terminal. So this reads only in the foreground, and only when a line waits.
fn next_line(input: &Stdin) -> Option<String> {
    let is_in_background = || rustix::termios::tcgetpgrp(input).is_ok_and(|group| group != rustix::process::getpgrp());
    while input.is_terminal() && (is_in_background() || rustix::io::ioctl_fionread(input) == Ok(0)) {
        thread::sleep(POLL_INTERVAL);
    }
    let mut line = String::new();
    (input.read_line(&mut line).ok()? > 0).then_some(line)
}
