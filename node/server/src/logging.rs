//! Logs go to standard error, as text for people (in colour when it is a terminal) or as JSON for machines. Keys, values
//! and credentials are never logged.

use std::io::{self, IsTerminal};

use tracing_subscriber::EnvFilter;
use tracing_subscriber::fmt;
use tracing_subscriber::util::{SubscriberInitExt, TryInitError};

use crate::config::{Log, LogFormat};

/// Why logging could not begin.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// The directives of the level are not understood. [`crate::config::Level`] refuses such before.
    #[error("the log level is not understood")]
    Filter(#[from] tracing_subscriber::filter::ParseError),
    /// The process logs somewhere else already.
    #[error("the process logs already")]
    Install(#[from] TryInitError),
}

/// Begins to log. Once per process.
pub fn init(log: &Log) -> Result<(), Error> {
    // Any client could fill the log with warnings of rustls. A later directive can enable them.
    let filter = EnvFilter::try_new(format!("rustls=off,{}", log.level))?;
    let lines = fmt().with_env_filter(filter).with_writer(io::stderr).with_ansi(io::stderr().is_terminal());
    // Reporting a failed write on stderr would fail, too, and panic: a full disk with the log on it would end the member.
    let lines = lines.log_internal_errors(false);
    match log.format {
        LogFormat::Text => lines.finish().try_init()?,
        LogFormat::Json => lines.json().flatten_event(true).finish().try_init()?,
    }
    Ok(())
}
