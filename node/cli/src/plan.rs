//! `annulus plan`: shows the pending replica moves, once or until they have finished.

use std::io::{self, BufWriter, Write};

use annulus_client::Client;
use annulus_client::admin::{Admin, Plan};
use annulus_command::exit::Failure;
use annulus_command::live::Live;
use annulus_command::output::{self, Format};
use annulus_command::plan::{LISTED, reason, summary, text};
use annulus_command::progress::POLL_INTERVAL;
use annulus_command::ring;
use annulus_command::stdout;
use serde::Serialize;
use tokio::time::sleep;

use crate::args;

/// Moves that are listed below the picture.
const LISTED_BELOW: usize = 6;

/// Shows the plan.
pub(crate) async fn run(arguments: args::Plan) -> Result<(), Failure> {
    let client = arguments.connect.client()?;
    if arguments.watch {
        return stdout::unless_closed(watch(&arguments, &client)).await;
    }
    let (plan, reason) = read(&client.admin().await?).await?;
    let mut out = BufWriter::new(io::stdout().lock());
    match arguments.output {
        Format::Json => write_json(&mut out, &plan, reason.as_deref())?,
        Format::Text => {
            for line in text(&plan, reason.as_deref(), LISTED) {
                writeln!(out, "{line}")?;
            }
        }
    }
    Ok(out.flush()?)
}

/// Refreshes the plan until it has settled. Shows the ring on a terminal, and otherwise prints one line per change.
async fn watch(arguments: &args::Plan, client: &Client) -> Result<(), Failure> {
    let admin = client.admin().await?;
    let live = Live::on_stdout();
    let is_interactive = live.is_interactive() && arguments.output == Format::Text;
    let mut last = None;
    loop {
        let (plan, reason) = read(&admin).await?;
        if is_interactive {
            let mut lines = ring::text(&*client.fresh_ring().await?, true, output::colour());
            lines.push(String::new());
            lines.extend(text(&plan, reason.as_deref(), LISTED_BELOW));
            live.show(&lines);
        } else if last.as_ref() != Some(&plan) {
            let mut out = io::stdout().lock();
            match arguments.output {
                Format::Json => write_json(&mut out, &plan, reason.as_deref())?,
                Format::Text if reason.is_some() && last.is_none() => {
                    writeln!(out, "{}", text(&plan, reason.as_deref(), 0)[..2].join("\n"))?
                }
                Format::Text => writeln!(out, "{}", summary(&plan))?,
            }
            out.flush()?;
        }
        if plan.settled {
            live.end();
            return Ok(());
        }
        last = Some(plan);
        sleep(POLL_INTERVAL).await;
    }
}

/// Returns the plan, and the reason for its moves if the history has one.
async fn read(admin: &Admin) -> Result<(Plan, Option<String>), Failure> {
    let plan = admin.plan().await?;
    let history = if plan.settled { Vec::new() } else { admin.history().await.unwrap_or_default() };
    let reason = reason(&plan, &history).map(str::to_owned);
    Ok((plan, reason))
}

fn write_json(out: &mut dyn Write, plan: &Plan, reason: Option<&str>) -> io::Result<()> {
    #[derive(Serialize)]
    struct Explained<'a> {
        #[serde(flatten)]
        plan: &'a Plan,
        #[serde(skip_serializing_if = "Option::is_none")]
        reason: Option<&'a str>,
    }
    serde_json::to_writer(&mut *out, &Explained { plan, reason })?;
    writeln!(out)
}
