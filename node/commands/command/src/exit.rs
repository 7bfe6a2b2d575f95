//! Exit codes and error messages.
//!
//! | code | meaning |
//! | --- | --- |
//! | 0 | success |
//! | 1 | rejected: not found, conflict, failed condition, or any other refusal |
//! | 2 | usage error: nothing was changed |
//! | 3 | outcome unknown: the write may have been applied, or `status` could not determine whether partitions have leaders |
//! | 4 | unavailable: nothing was changed, and a retry may succeed |
//! | 5 | `check` found damage, and the store has repaired it |
//! | 6 | `check` or `status` found damage that is not repaired, or replicas that differ without a majority |
//!
//! `--conflict-exit-code` and `--lost-exit-code` replace 1 for failed conditions and lost locks.
//!
//! `lock` and `elect` exit with the code of their command, or with 128 + N if signal N terminated it.

use std::fmt::Display;
use std::io;
use std::process::ExitCode;

use annulus_api::problem::Kind;
use annulus_client::{Error, Problem};
use clap::Args;

use crate::problem::{is_rate_limited, kind_of};
use crate::troubleshooting;

/// Replacements for exit code 1, so that a script can distinguish the causes.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Args)]
pub struct ExitCodes {
    /// Exit code if a condition fails, or another client holds the lock
    #[arg(long, short = 'E', value_name = "CODE", default_value_t = 1)]
    pub conflict_exit_code: u8,
    /// Exit code if the lock was lost, or the token in --fence no longer holds it
    #[arg(long, value_name = "CODE", default_value_t = 1)]
    pub lost_exit_code: u8,
}

/// Error of a command. The variant determines the exit code.
#[derive(Debug, thiserror::Error)]
pub enum Failure {
    /// The store rejected the request, or a local operation failed.
    #[error("{0}")]
    Refused(String),
    /// A condition does not hold, or another client holds the lock.
    #[error("{0}")]
    Conflict(String),
    /// The lock was lost, or a token no longer holds it.
    #[error("{0}")]
    LockLost(String),
    /// The command line, or a file that it names, is wrong. Nothing was changed.
    #[error("{0}")]
    Usage(String),
    /// A write may have been applied.
    #[error("{0}")]
    OutcomeUnknown(String),
    /// The store cannot serve the request now.
    #[error("{0}")]
    Unavailable(String),
    /// A check found damage, and the store has repaired it.
    #[error("{0}")]
    Repaired(String),
    /// Damage is not repaired, replicas differ and no majority agrees, or a backup is damaged.
    #[error("{0}")]
    Damaged(String),
    /// Exit with this code and print nothing, for example to pass on a child's exit code.
    #[error("the command exited with code {0}")]
    Code(u8),
    /// The reader closed stdout (`annulus scan | head`). This counts as success.
    #[error("the output was closed")]
    OutputClosed,
}

impl Failure {
    /// Wraps a local I/O error.
    pub fn system(what: impl Display, error: &io::Error) -> Self {
        Self::Refused(format!("{what}: {error}"))
    }

    /// Appends a link to an entry of docs/troubleshooting.md.
    pub fn see(mut self, entry: &str) -> Self {
        match &mut self {
            Self::Refused(message)
            | Self::Conflict(message)
            | Self::LockLost(message)
            | Self::Usage(message)
            | Self::OutcomeUnknown(message)
            | Self::Repaired(message)
            | Self::Damaged(message)
            | Self::Unavailable(message) => *message = format!("{message}\n  {}", troubleshooting::link(entry)),
            Self::Code(_) | Self::OutputClosed => {}
        }
        self
    }

    /// Appends a link to the entry that explains `error`, if there is one.
    pub fn see_error(self, error: &Error) -> Self {
        match troubleshooting::entry(error) {
            Some(entry) => self.see(entry),
            None => self,
        }
    }

    /// Prints the message to stderr, and returns the exit code.
    pub fn report(&self, codes: ExitCodes, mut stderr: impl io::Write) -> ExitCode {
        let code = match self {
            Self::Refused(_) => 1,
            Self::Conflict(_) => codes.conflict_exit_code,
            Self::LockLost(_) => codes.lost_exit_code,
            Self::Usage(_) => 2,
            Self::OutcomeUnknown(_) => 3,
            Self::Unavailable(_) => 4,
            Self::Repaired(_) => 5,
            Self::Damaged(_) => 6,
            Self::Code(code) => return ExitCode::from(*code),
            Self::OutputClosed => return ExitCode::SUCCESS,
        };
        // If stderr cannot be written, for example on a full disk, the exit code still reports the failure.
        let _ = stderr.write_all(format!("annulus: {self}\n").as_bytes());
        ExitCode::from(code)
    }
}

impl From<io::Error> for Failure {
    /// Writing to stdout failed.
    fn from(error: io::Error) -> Self {
        match error.kind() {
            io::ErrorKind::BrokenPipe => Self::OutputClosed,
            _ => Self::system("the output could not be written", &error),
        }
    }
}

impl From<Error> for Failure {
    fn from(error: Error) -> Self {
        let failure = match &error {
            Error::InvalidOption { what: "endpoint", reason, .. } if reason.starts_with("plain HTTP") => {
                Self::Usage(format!(
                    "{error}\n  For plain HTTP, leave out --ca, --token-file and --cert, and unset their variables, such as ANNULUS_CA."
                ))
            }
            Error::Refused(problem) if problem.is_denied() => {
                Self::Refused(format!("{error}\n  {}", access_remedy(problem)))
            }
            Error::Unavailable { reason, .. } if error.is_tls_failure() => {
                Self::Unavailable(format!("{error}\n  Nothing was changed. {}", tls_remedy(reason)))
            }
            Error::InvalidKey(_) | Error::InvalidOption { .. } | Error::TwoClusters { .. } => {
                Self::Usage(error.to_string())
            }
            Error::ConditionFailed { .. } => Self::Conflict(error.to_string()),
            Error::Conflict(_) | Error::Refused(_) => Self::Refused(error.to_string()),
            Error::TxnConflict { .. } => {
                Self::Refused(format!("{error}\n  Nothing was changed. Try again, or increase --timeout."))
            }
            Error::LockHeld(_) => Self::Conflict(error.to_string()),
            Error::LockNotHeld(_) => Self::LockLost(error.to_string()),
            Error::StaleToken(_) => Self::LockLost(format!(
                "{error}\n  A newer holder may have written. Stop the protected work, acquire the lock again, and read your data again.\n  \
                 Under `annulus lock`, a write that the lock does not protect needs --no-fence."
            )),
            Error::OutcomeUnknown { .. } => Self::OutcomeUnknown(format!(
                "{error}\n  Read the key to check whether the write was applied. `annulus put --help` explains how to retry a \
                 write safely."
            )),
            Error::Unavailable { .. } if error.is_disk_full() => Self::Unavailable(format!(
                "{error}\n  A disk is full. Delete keys, remove other files, or enlarge the volume. `annulus status` lists the disks."
            )),
            Error::Unavailable { .. } if is_rate_limited(&error) => Self::Unavailable(error.to_string()),
            Error::Unavailable { overloaded: true, .. } => {
                Self::Unavailable(format!("{error}\n  The store is overloaded. Try again later."))
            }
            Error::Unavailable { .. } if error.is_wrong_port() => Self::Unavailable(format!(
                "{error}\n  Nothing was changed. Set --endpoint or ANNULUS_ENDPOINT to a client port (7070 by default)."
            )),
            Error::Unavailable { .. } if error.is_uninitialised() => Self::Unavailable(format!(
                "{error}\n  To create a new store, run `annulus init` with the admin addresses of all its nodes. If the store \
                 exists, use one of its members as the endpoint."
            )),
            Error::Unavailable { .. } if error.is_restoring() || error.is_standby() || error.is_former_primary() => {
                Self::Unavailable(error.to_string())
            }
            Error::Unavailable { .. } if error.has_no_leader() => Self::Unavailable(format!(
                "{error}\n  Nothing was changed. `annulus status` lists the members: start those that are not alive, then try \
                 again."
            )),
            Error::Unavailable { .. } if !error.is_unreachable() => {
                Self::Unavailable(format!("{error}\n  Nothing was changed. Try again, or increase --timeout."))
            }
            Error::Unavailable { .. } => Self::Unavailable(format!(
                "{error}\n  Nothing was changed. Is the store running? Start a local one with `annulus dev`, or set \
                 --endpoint or ANNULUS_ENDPOINT."
            )),
            Error::AnswerTooLong { .. } => Self::Refused(error.to_string()),
            Error::UnexpectedAnswer { .. } => Self::Unavailable(format!(
                "{error}\n  Check that the endpoint is the client port of an Annulus member (7070 by default)."
            )),
        };
        failure.see_error(&error)
    }
}

fn access_remedy(problem: &Problem) -> &'static str {
    match kind_of(problem) {
        Some(Kind::Unauthenticated) => {
            "Pass a valid token with --token-file or ANNULUS_TOKEN_FILE, or a certificate with --cert and --cert-key."
        }
        Some(Kind::Forbidden) if problem.detail.contains("`system:operator`") => {
            "The admin certificate has no rights on keys and locks. Use the token or the certificate of a user."
        }
        Some(Kind::Forbidden) => {
            "An administrator can list the rules with `annulus access list`, and add one with `annulus access apply`."
        }
        Some(Kind::TlsDisabled) => "Use neither https:// nor --ca, --token-file, --cert or their variables.",
        _ => "Use an https:// endpoint, and pass the store's CA with --ca or ANNULUS_CA.",
    }
}

fn tls_remedy(reason: &str) -> &'static str {
    let remedies = [
        ("client certificate", "Check --cert or ANNULUS_CERT. `annulus certs` creates and renews certificates."),
        (
            "does not have the name",
            "Use a name in the members' certificate, or add this one with `annulus certs --hosts`.",
        ),
        ("expired", "Check the clock, and renew the members' certificate with `annulus certs`."),
        ("does not use TLS", "For plain HTTP, use neither https:// nor --ca, --token-file, --cert or their variables."),
    ];
    let found = remedies.into_iter().find(|(cause, _)| reason.contains(cause));
    found.map_or("Pass the store's CA with --ca or ANNULUS_CA.", |(_, remedy)| remedy)
}
