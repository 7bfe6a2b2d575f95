//! How a command ends: its exit code, and what it says on stderr.
//!
//! | code | meaning |
//! | --- | --- |
//! | 0 | done |
//! | 1 | refused: not found, conflict, condition failed, or anything else that the store will not do |
//! | 2 | usage: nothing was sent |
//! | 3 | unknown: the write may have happened, or `status` could not find out whether partitions have leaders |
//! | 4 | unavailable: nothing was changed, and it may work later |
//!
//! With `--conflict-exit-code` and `--lost-exit-code`, conditions that fail and lost locks have codes of their own instead of 1.
//!
//! `lock` and `elect` end with the code of the command that they run, 128 and the number of the signal if one ended it.

use std::fmt::Display;
use std::io::{self, Write as _};
use std::process::ExitCode;

use annulus_client::{Error, Problem};

use crate::args::ExitCodes;

/// Why a command did not do what it should.
#[derive(Debug, thiserror::Error)]
pub(crate) enum Failure {
    /// The store, or what a command met, says no.
    #[error("{0}")]
    Refused(String),
    /// A condition does not hold, or another client holds the lock.
    #[error("{0}")]
    Conflict(String),
    /// The lock was lost, or a token no longer holds it.
    #[error("{0}")]
    LockLost(String),
    /// The command line, or a file that it names, is wrong. Nothing was sent.
    #[error("{0}")]
    Usage(String),
    /// A write may have happened.
    #[error("{0}")]
    OutcomeUnknown(String),
    /// There is nobody to do it now.
    #[error("{0}")]
    Unavailable(String),
    /// A command that was run, or the signal that ends it, has this exit code, and has said why.
    #[error("the command ended with exit code {0}")]
    Code(u8),
    /// Whoever read our output has read enough (`annulus scan | head`): no failure at all.
    #[error("the output was closed")]
    OutputClosed,
}

impl Failure {
    /// Something that this machine should have done: a file, a runtime.
    pub(crate) fn system(what: impl Display, error: &io::Error) -> Self {
        Self::Refused(format!("{what}: {error}"))
    }

    /// Says what went wrong on stderr; returns the exit code that says it too.
    pub(crate) fn report(&self, codes: ExitCodes) -> ExitCode {
        let code = match self {
            Self::Refused(_) => 1,
            Self::Conflict(_) => codes.conflict_exit_code,
            Self::LockLost(_) => codes.lost_exit_code,
            Self::Usage(_) => 2,
            Self::OutcomeUnknown(_) => 3,
            Self::Unavailable(_) => 4,
            Self::Code(code) => return ExitCode::from(*code),
            Self::OutputClosed => return ExitCode::SUCCESS,
        };
        // Where stderr can't be written (its file is on a full disk), the exit code still says it.
        let _ = writeln!(io::stderr(), "annulus: {self}");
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
        match &error {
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
                Self::Refused(format!("{error}\n  Nothing was changed. Try again; --timeout lets it try for longer."))
            }
            Error::LockHeld(_) => Self::Conflict(error.to_string()),
            Error::LockNotHeld(_) => Self::LockLost(error.to_string()),
            Error::StaleToken(_) => Self::LockLost(format!(
                "{error}\n  Nothing was changed: the lock is not held with this token any more, or a newer holder was here."
            )),
            Error::OutcomeUnknown { .. } => Self::OutcomeUnknown(format!(
                "{error}\n  Read the key to find out whether the write has happened. `annulus put --help` explains how to repeat a \
                 write safely."
            )),
            Error::Unavailable { .. } if error.is_disk_full() => Self::Unavailable(format!(
                "{error}\n  A disk is full. Delete keys, remove other files, or enlarge the volume. `annulus status` lists the disks."
            )),
            Error::Unavailable { overloaded: true, .. } => {
                Self::Unavailable(format!("{error}\n  The store has too much to do. Try again later."))
            }
            Error::Unavailable { .. } if error.is_wrong_port() => Self::Unavailable(format!(
                "{error}\n  Nothing was changed. Name a client port (7070 by default) with --endpoint or ANNULUS_ENDPOINT."
            )),
            Error::Unavailable { .. } if error.has_no_leader() => Self::Unavailable(format!(
                "{error}\n  Nothing was changed. `annulus status` lists the members: start those that are not alive, then try \
                 again."
            )),
            Error::Unavailable { .. } if !error.is_unreachable() => {
                Self::Unavailable(format!("{error}\n  Nothing was changed. Try again; --timeout waits longer."))
            }
            Error::Unavailable { .. } => Self::Unavailable(format!(
                "{error}\n  Nothing was changed. Is the store running? `annulus dev` starts one on this machine; \
                 --endpoint or ANNULUS_ENDPOINT names another."
            )),
            Error::AnswerTooLong { .. } => Self::Refused(error.to_string()),
            Error::UnexpectedAnswer { .. } => Self::Unavailable(format!(
                "{error}\n  Does the endpoint belong to an Annulus node, and is it its client port (7070 by default)?"
            )),
        }
    }
}

fn access_remedy(problem: &Problem) -> &'static str {
    match problem.kind() {
        "unauthenticated" => {
            "Name a valid token with --token-file or ANNULUS_TOKEN_FILE, or a certificate with --cert and --cert-key."
        }
        "forbidden" if problem.detail.contains("`system:operator`") => {
            "The admin certificate has no rights on keys and locks. Use the token or the certificate of a user."
        }
        "forbidden" => {
            "An administrator can list the rules with `annulus access list`, and add one with `annulus access apply`."
        }
        "tls-disabled" => "Use neither https:// nor --ca, --token-file, --cert or their variables.",
        _ => "Use an https:// endpoint, and name the store's CA with --ca or ANNULUS_CA.",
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
    found.map_or("--ca or ANNULUS_CA names the store's CA.", |(_, remedy)| remedy)
}
