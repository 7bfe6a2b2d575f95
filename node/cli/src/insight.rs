//! Runs the commands of `annulus_insight` against the client ports of a store.

use std::time::Duration;

use annulus_api::problem::Kind;
use annulus_client::{Client, Error};
use annulus_command::connect::Connect;
use annulus_command::exit::Failure;
use annulus_command::problem::kind_of;
use annulus_insight::{Command, Source, outcome_unknown, unsupported};

pub(crate) struct Members(Client);

impl Members {
    pub(crate) fn new(connect: &Connect) -> Result<Self, Failure> {
        Ok(Self(connect.client()?))
    }
}

/// Runs one of the commands.
pub(crate) async fn run(command: &Command<Connect>) -> Result<(), Failure> {
    command.run(&Members::new(command.selection())?).await
}

impl Source for Members {
    async fn get(&self, path: &str, needs: Duration) -> Result<Vec<u8>, Failure> {
        self.0.report(path, needs).await.map_err(failure)
    }

    async fn delete(&self, path: &str, needs: Duration) -> Result<Vec<u8>, Failure> {
        self.0.delete_reported(path, needs).await.map_err(failure)
    }
}

fn failure(error: Error) -> Failure {
    match &error {
        Error::Refused(problem) if kind_of(problem) == Some(Kind::UnknownPath) => unsupported(),
        Error::OutcomeUnknown { reason } => outcome_unknown(reason),
        _ => error.into(),
    }
}
