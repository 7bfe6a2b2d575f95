//! Applies the commands of keyspaces, and schedules their background work.

use annulus_types::keyspace::{MAX_PER_PARTITION, Name, Settings};

use crate::bugs::{Bug, planted};
use crate::partition::context::Context;
use crate::partition::entry::Rules;
use crate::partition::keyspace::directory::Directory;
use crate::partition::keyspace::editor::Editor;
use crate::partition::keyspace::load::Loader;
use crate::partition::keyspace::plan::Stop;
use crate::partition::keyspace::read::Budget;
use crate::partition::keyspace::record::keyspace_key;
use crate::partition::keyspace::request::{Command, Scan};
use crate::partition::keyspace::response::{Applied, Failure, Output, Response};
use crate::partition::keyspace::summary::{Keyspace, Stage};
use crate::partition::moment::apply::Moments;
use crate::partition::restore::VERSION_GAP;
use crate::partition::restore::apply::Restore;
use crate::partition::table::Error;

pub(crate) fn apply_keyspace(
    context: &mut Context<'_>,
    directory: &mut Directory,
    moments: &mut Moments,
    restore: &mut Restore,
    name: &Name,
    command: &Command,
) -> Result<Applied, Error> {
    let mut scans = Vec::new();
    let result = match (directory.get(name), command) {
        (_, Command::Load(load)) => {
            Stop::split(Loader::new(context, directory).apply(moments, restore, name, load).map(Output::Load))?
        }
        (None, Command::Create(settings)) => create_keyspace(context, directory, restore, name, *settings),
        (None, _) => Err(Failure::NoKeyspace),
        (Some(keyspace), _) if keyspace.blocks(command) => Err(Failure::Blocked),
        (Some(&Keyspace { id, .. }), _) => {
            Stop::split(Editor::new(context, directory.edit(id), moments).apply(command, &mut scans))?
        }
    };
    if matches!((command, &result), (Command::Delete, Ok(_))) {
        directory.delete(name);
        if context.rules() >= Rules::Sixth {
            restore.note_deleted_keyspace(context);
        }
        context.schedule_expiry(0);
    }
    let keyspace = directory.get(name);
    context.schedule_expiry(keyspace.map_or(u64::MAX, Keyspace::next_work_ms));
    Ok(Applied { response: Response { header: keyspace.map(Keyspace::header).unwrap_or_default(), result }, scans })
}

fn create_keyspace(
    context: &mut Context<'_>,
    directory: &mut Directory,
    restore: &Restore,
    name: &Name,
    settings: Settings,
) -> Result<Output, Failure> {
    Loader::new(context, directory).claim_name(name)?;
    let version = context.version();
    let mut keyspace = Keyspace::new(version, name, settings, context.clock_ms());
    if restore.may_have_lost_keyspace(version) {
        // The revisions of an earlier keyspace with this name were below this version.
        keyspace.restart_at(version);
    }
    let status = keyspace.status();
    directory.insert(keyspace, None);
    context.delay_write();
    Ok(Output::Status(status.into()))
}

/// Does a portion of the work that is due. The keyspaces share the budget of the entry.
pub(crate) fn maintain_keyspaces(
    context: &mut Context<'_>,
    directory: &mut Directory,
    moments: &mut Moments,
    elected_ms: u64,
) -> Result<(), Error> {
    let due = directory.all().filter(|keyspace| keyspace.next_work_ms() <= context.clock_ms());
    let due: Vec<u64> = due.map(|keyspace| keyspace.id).take(MAX_PER_PARTITION).collect();
    for &id in &due {
        let budget = Budget(Budget::of_entry().0 / due.len());
        let mut editor = Editor { budget, ..Editor::new(context, directory.edit(id), moments) };
        match editor.keyspace.stage.clone() {
            Stage::Active => {
                editor.continue_revision()?;
                editor.expire_leases(elected_ms)?;
                editor.compact_itself()?;
            }
            Stage::Loading(_) => editor.keyspace.stage = Stage::REMOVED,
            Stage::Removed(_) if !editor.keyspace.captures.is_empty() => editor.continue_revision()?,
            Stage::Removed(from) => {
                if editor.remove_records(from)? {
                    directory.forget(id);
                    context.delete(keyspace_key(id));
                }
            }
        }
    }
    Ok(())
}

/// Completes the unfinished revisions, and raises all revisions to at least the version of the context.
pub(crate) fn raise_revisions(
    context: &mut Context<'_>,
    directory: &mut Directory,
    moments: &mut Moments,
) -> Result<(), Error> {
    for id in directory.active().map(|keyspace| keyspace.id).collect::<Vec<_>>() {
        let keyspace = directory.edit(id);
        while keyspace.unfinished.is_some() {
            Editor::new(context, keyspace, moments).continue_revision()?;
        }
        let raised = context.version().max(keyspace.revision + VERSION_GAP);
        keyspace.restart_at(if planted(Bug::RecoveryReusesRevisions) { keyspace.revision + 1 } else { raised });
        context.delay_write();
        context.schedule_expiry(0);
    }
    Ok(())
}

impl Keyspace {
    /// Whether the command must wait for the end of a large revision.
    pub(super) fn blocks(&self, command: &Command) -> bool {
        self.unfinished.is_some() && matches!(command, Command::Txn(_) | Command::Revoke(_) | Command::RevokeWithin(..))
    }

    pub(super) fn next_work_ms(&self) -> u64 {
        match self.stage {
            Stage::Active if self.unfinished.is_none() => self.next_lease_ms.min(self.next_compaction_ms()),
            Stage::Loading(loading) => loading.deadline_ms,
            // A moment still reads the records.
            Stage::Removed(_) if !self.captures.is_empty() && self.unfinished.is_none() => u64::MAX,
            Stage::Active | Stage::Removed(_) => 0,
        }
    }
}

impl Editor<'_> {
    fn apply(&mut self, command: &Command, scans: &mut Vec<(usize, Scan)>) -> Result<Output, Stop> {
        Ok(match command {
            Command::Create(_) => return Err(Failure::KeyspaceExists.into()),
            Command::Configure { quota_bytes, history_ms, request_bytes, operations } => {
                let settings = &mut self.keyspace.settings;
                settings.quota_bytes = quota_bytes.unwrap_or(settings.quota_bytes);
                settings.history_ms = history_ms.unwrap_or(settings.history_ms);
                settings.requests = settings.requests.with(*request_bytes, *operations);
                Output::Status(self.keyspace.status().into())
            }
            Command::Load(_) => unreachable!("the caller applies loads"),
            Command::Delete => Output::Status(self.keyspace.status().into()),
            Command::Txn(txn) => Output::Txn(self.txn(txn, scans)?),
            Command::Compact(revision) => {
                self.keyspace.compact(*revision, self.context.clock_ms()).map(|()| Output::Done)?
            }
            Command::Grant { lease, ttl_ms } => self.grant(*lease, *ttl_ms).map(|()| Output::Done)?,
            Command::Revoke(lease) => Output::Txn(self.revoke(*lease)?),
            Command::RevokeWithin(lease, prefixes) => {
                self.check_attached(*lease, prefixes)?;
                Output::Txn(self.revoke(*lease)?)
            }
            Command::KeepAlive(leases) => {
                Output::KeptAlive(leases.iter().map(|lease| self.keep_alive(*lease)).collect::<Result<_, _>>()?)
            }
        })
    }

    fn continue_revision(&mut self) -> Result<(), Error> {
        match self.keyspace.unfinished.take() {
            None => return Ok(()),
            Some(progress) if progress.lease == 0 => self.continue_txn(progress)?,
            Some(progress) => self.continue_revoke(progress)?,
        }
        self.keyspace.complete_captures();
        Ok(())
    }
}
