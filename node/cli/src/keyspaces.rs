//! `annulus keyspaces`: lists, creates, changes, imports and deletes keyspaces.

use annulus_api::problem::Kind;
use annulus_backup_coordinator::load_settings;
use annulus_client::Error;
use annulus_client::admin::Admin;
use annulus_client::backup::LoadMode;
use annulus_client::keyspaces::{Keyspace, List};
use annulus_command::connect::Connect;
use annulus_command::exit::Failure;
use annulus_command::keyspaces::{Action, Keyspaces, Store, outcome_unknown, unsupported};
use annulus_command::problem::kind_of;
use annulus_etcd_import::Target;
use annulus_types::keyspace::{Name, Settings};
use annulus_types::keyspace_record::Origin;
use annulus_types::record::Record;
use annulus_types::tally::Tally;

/// The admin ports of the members.
struct Members(Admin);

/// Runs `annulus keyspaces`.
pub(crate) async fn run(arguments: &Keyspaces<Connect>) -> Result<(), Failure> {
    arguments.run(&Members(arguments.selection().client()?.admin().await?), annulus_etcd_import::run).await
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
            Action::Delete { keeps_rules: false } => self.0.delete_keyspace(name).await,
            Action::Delete { keeps_rules: true } => self.0.delete_keyspace_keeping_rules(name).await,
        };
        result.map_err(failure)
    }
}

impl Target for Members {
    async fn begin(
        &self,
        name: &Name,
        restore: u64,
        mode: LoadMode,
        settings: Settings,
    ) -> Result<(u64, u64), Failure> {
        let load = self.0.begin_keyspace_load_with(name.as_str(), restore, mode, load_settings(settings)).await;
        load.map(|load| (load.id, load.step)).map_err(failure)
    }

    async fn read(&self, load: &Origin, from: &str) -> Result<(Vec<Record>, Option<String>), Failure> {
        self.0.loaded_keyspace_rows(load.name.as_str(), load.id, from).await.map_err(failure)
    }

    async fn write(&self, load: &Origin, step: u64, rows: &[Record]) -> Result<(), Failure> {
        self.0.load_keyspace_rows(load.name.as_str(), load.id, step, rows).await.map_err(failure)
    }

    async fn finish(&self, load: &Origin, tally: Tally, above: u64) -> Result<u64, Failure> {
        let finished = self.0.finish_keyspace_load(load.name.as_str(), load.id, tally, above).await;
        finished.map(|load| load.revision.unwrap_or_default()).map_err(failure)
    }

    async fn cancel(&self, load: &Origin) -> Result<(), Failure> {
        self.0.cancel_keyspace_load(load.name.as_str(), load.id).await.map_err(failure)
    }
}

fn failure(error: Error) -> Failure {
    match &error {
        Error::Refused(problem) if kind_of(problem) == Some(Kind::UnknownPath) => unsupported(),
        Error::OutcomeUnknown { reason } => outcome_unknown(reason),
        _ => error.into(),
    }
}
