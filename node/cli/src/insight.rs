//! Runs `top`, `usage`, `slow` and `audit` against the client ports of a store.

use std::time::Duration;

use annulus_api::problem::Kind;
use annulus_client::{Client, Error};
use annulus_command::connect::Connect;
use annulus_command::exit::Failure;
use annulus_command::problem::kind_of;
use annulus_insight::{Command, Source, unsupported};

struct Members(Client);

/// Runs one of the commands.
pub(crate) async fn run(command: &Command<Connect>) -> Result<(), Failure> {
    command.run(&Members(command.selection().client()?)).await
}

impl Source for Members {
    async fn get(&self, path: &str, needs: Duration) -> Result<Vec<u8>, Failure> {
        self.0.report(path, needs).await.map_err(|error| match &error {
            Error::Refused(problem) if kind_of(problem) == Some(Kind::UnknownPath) => unsupported(),
            _ => error.into(),
        })
    }
}
