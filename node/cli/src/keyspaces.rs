//! `annulus keyspaces`: lists, creates, changes and deletes keyspaces.

use annulus_api::problem::Kind;
use annulus_client::Error;
use annulus_client::admin::Admin;
use annulus_client::keyspaces::{Keyspace, List};
use annulus_command::connect::Connect;
use annulus_command::exit::Failure;
use annulus_command::keyspaces::{Action, Keyspaces, Store, outcome_unknown, unsupported};
use annulus_command::problem::kind_of;

/// The admin ports of the members.
struct Members(Admin);

/// Runs `annulus keyspaces`.
pub(crate) async fn run(arguments: &Keyspaces<Connect>) -> Result<(), Failure> {
    arguments.run(&Members(arguments.selection().client()?.admin().await?)).await
}

impl Store for Members {
    async fn list(&self) -> Result<List, Failure> {
        self.0.keyspaces().await.map_err(failure)
    }

    async fn send(&self, name: &str, action: Action) -> Result<Keyspace, Failure> {
        let result = match action {
            Action::Get => self.0.keyspace(name).await,
            Action::Create(settings) => self.0.create_keyspace(name, settings).await,
            Action::Change(settings) => self.0.change_keyspace(name, settings).await,
            Action::Delete => self.0.delete_keyspace(name).await,
        };
        result.map_err(failure)
    }
}

fn failure(error: Error) -> Failure {
    match &error {
        Error::Refused(problem) if kind_of(problem) == Some(Kind::UnknownPath) => unsupported(),
        Error::OutcomeUnknown { reason } => outcome_unknown(reason),
        _ => error.into(),
    }
}
