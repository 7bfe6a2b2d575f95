//! Shows a watch or a lease, asks for a confirmation, and ends it.

use std::io::{self, Write};
use std::time::Duration;

use annulus_command::confirm::confirmed;
use annulus_command::eprintln;
use annulus_command::exit::Failure;
use annulus_command::output::Format;
use clap::Args;

use crate::source::Source;

const UNCHANGED: &str = "Nothing was changed.";
/// Time for which a member may work on the request.
const NEEDS: Duration = Duration::from_secs(20);

/// The options of a command that ends something.
#[derive(Debug, Args)]
pub(crate) struct Confirmation {
    /// Do not ask for confirmation
    #[arg(long, short)]
    yes: bool,
    /// Output format
    #[arg(long, short, value_enum, default_value_t, value_name = "FORMAT")]
    output: Format,
}

/// Sends `DELETE` for a path. `shown` describes what it ends, and `done` is the message after a success.
pub(crate) async fn end(
    source: &impl Source,
    path: &str,
    Confirmation { yes, output }: &Confirmation,
    shown: &[String],
    question: &str,
    done: &str,
) -> Result<(), Failure> {
    eprintln!("{}", shown.join("\n"));
    if !yes && !confirmed(question, UNCHANGED)? {
        return Err(Failure::Refused(format!("it was not confirmed. {UNCHANGED}")));
    }
    let json = source.delete(path, NEEDS).await?;
    let result = if *output == Format::Json { json.trim_ascii_end() } else { done.as_bytes() };
    Ok(io::stdout().write_all(&[result, b"\n"].concat())?)
}
