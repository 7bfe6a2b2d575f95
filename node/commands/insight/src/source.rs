//! Reads a report from a store, and prints it.

use std::io::{self, Write};
use std::time::Duration;

use annulus_command::exit::Failure;
use annulus_command::output::Format;
use percent_encoding::{NON_ALPHANUMERIC, percent_encode};
use serde::de::DeserializeOwned;

/// A way to reach the members of a store.
pub trait Source {
    /// Sends `GET` for a path with its query to any member, and returns the body of a successful response. `needs` is the time for
    /// which the member may work on it.
    fn get(&self, path: &str, needs: Duration) -> impl Future<Output = Result<Vec<u8>, Failure>>;

    /// Like [`Self::get`], for `DELETE`. It is not repeated if it may have had an effect.
    fn delete(&self, path: &str, needs: Duration) -> impl Future<Output = Result<Vec<u8>, Failure>>;
}

/// Time in which a member gathers the reports of the others.
pub(crate) const GATHER_TIME: Duration = Duration::from_secs(5);

/// A response, as it was sent and parsed.
pub(crate) struct Report<T> {
    json: Vec<u8>,
    pub(crate) body: T,
}

/// Returns the error for a member that does not know the route.
pub fn unsupported() -> Failure {
    Failure::Refused(
        "a sidecar or an older member has responded; use the address of a member that runs a newer release".to_owned(),
    )
}

/// Whether an older member has rejected a request because it does not know this parameter.
pub(crate) fn lacks_parameter(failure: &Failure, name: &str) -> bool {
    matches!(failure, Failure::Refused(reason) if reason.contains(&format!("`{name}` is not a parameter")))
}

/// Returns the error for a `DELETE` without a result.
pub fn outcome_unknown(reason: &str) -> Failure {
    let remedy = "Run the command again without --yes: it shows the watch or the lease if that still exists.";
    Failure::OutcomeUnknown(format!("the outcome is unknown: {reason}\n  {remedy}")).see("outcome-unknown")
}

/// Encodes the value of a query parameter.
pub fn parameter(value: &[u8]) -> String {
    percent_encode(value, NON_ALPHANUMERIC).to_string()
}

impl<T: DeserializeOwned> Report<T> {
    pub(crate) async fn get(source: &impl Source, path: &str, needs: Duration) -> Result<Self, Failure> {
        let json = source.get(path, needs).await?;
        let body = serde_json::from_slice(&json);
        Ok(Self {
            body: body.map_err(|error| Failure::Unavailable(format!("the response can't be read: {error}")))?,
            json,
        })
    }

    /// Prints the JSON on one line, or else the lines of `text`.
    pub(crate) fn print(&self, format: Format, text: impl FnOnce(&T) -> Vec<String>) -> Result<(), Failure> {
        let mut out = io::BufWriter::new(io::stdout().lock());
        match format {
            Format::Json => out.write_all(&[self.json.trim_ascii_end(), b"\n"].concat())?,
            Format::Text => text(&self.body).iter().try_for_each(|line| writeln!(out, "{line}"))?,
        }
        Ok(out.flush()?)
    }
}
