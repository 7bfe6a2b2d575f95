//! `annulus ring`: shows the ring, once or after each change.

use std::io::{self, BufWriter, IsTerminal, Write};
use std::time::Duration;

use annulus_client::Ring;
use annulus_command::exit::Failure;
use annulus_command::live::Live;
use annulus_command::output::{self, Format};
use annulus_command::ring::text;
use annulus_command::stdout;
use tokio::time::sleep;

use crate::args;

/// Refresh interval of `--watch`.
const POLL_INTERVAL: Duration = Duration::from_millis(500);

/// Shows the ring.
pub(crate) async fn run(arguments: args::Ring) -> Result<(), Failure> {
    let client = arguments.connect.client()?;
    if arguments.watch {
        return stdout::unless_closed(watch(&arguments, &client)).await;
    }
    let ring = client.ring().await?;
    show(&ring, arguments.output, arguments.picture)
}

/// Prints a ring. Text output includes the picture on a terminal, or if `picture` is set.
pub(crate) fn show(ring: &Ring, format: Format, picture: bool) -> Result<(), Failure> {
    let mut out = BufWriter::new(io::stdout().lock());
    match format {
        Format::Json => {
            serde_json::to_writer(&mut out, ring).map_err(io::Error::from)?;
            writeln!(out)?;
        }
        Format::Text => {
            for line in text(ring, picture || io::stdout().is_terminal(), output::colour()) {
                writeln!(out, "{line}")?;
            }
        }
    }
    Ok(out.flush()?)
}

/// Refreshes the ring until the process is interrupted. Without a terminal, prints only changes.
async fn watch(arguments: &args::Ring, client: &annulus_client::Client) -> Result<(), Failure> {
    let live = Live::on_stdout();
    let is_interactive = live.is_interactive() && arguments.output == Format::Text;
    let mut last = None;
    loop {
        let ring = client.fresh_ring().await?;
        if is_interactive {
            live.show(&text(&ring, true, output::colour()));
        } else if last.as_ref() != Some(&ring) {
            show(&ring, arguments.output, arguments.picture)?;
            last = Some(ring);
        }
        sleep(POLL_INTERVAL).await;
    }
}
