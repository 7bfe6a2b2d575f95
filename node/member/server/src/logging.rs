//! Logging to standard error, as text (in colour on a terminal) or as JSON. Keys, values and credentials are never
//! logged.

use std::io::{self, IsTerminal};

use annulus_process::log::{self, Writer};
use tracing_subscriber::EnvFilter;
use tracing_subscriber::fmt;
use tracing_subscriber::util::{SubscriberInitExt, TryInitError};

use crate::config::{Log, LogFormat};

/// An error while setting up logging.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// Invalid filter directives. [`crate::config::Level`] normally rejects them earlier.
    #[error("the log level is invalid")]
    Filter(#[from] tracing_subscriber::filter::ParseError),
    #[error("logging is already initialized")]
    Install(#[from] TryInitError),
    #[error("the log can't be started")]
    Start(#[from] io::Error),
}

/// Installs the global logger. Call it once per process, and [`log::flush`] before the exit.
pub fn init(log: &Log) -> Result<(), Error> {
    // Any client could fill the log with warnings of rustls. A later directive can enable them.
    let filter = EnvFilter::try_new(format!("rustls=off,{}", log.level))?;
    log::start()?;
    let lines = fmt().with_env_filter(filter).with_writer(|| Writer).with_ansi(io::stderr().is_terminal());
    // Internal errors would bypass the queue.
    let lines = lines.log_internal_errors(false);
    match log.format {
        LogFormat::Text => lines.finish().try_init()?,
        LogFormat::Json => lines.json().flatten_event(true).finish().try_init()?,
    }
    Ok(())
}
