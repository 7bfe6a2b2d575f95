//! `annulus backup`: passes the arguments to [`annulus_backup_coordinator`] and [`annulus_backup`], and prints their results.

mod create;
mod inspect;
mod meter;
mod notices;
mod open;
mod read;
mod report;
mod restore;
pub(crate) mod standby;

use std::io::Write;

use annulus_command::eprintln;
use annulus_command::exit::Failure;
use annulus_command::output::Format;
use serde_json::Value;

use crate::args::{BackupCommand, Storage};
use crate::interrupt::{INTERRUPTED, signalled};
use report::Report;

/// Maximum number of characters of an error in the result file. Kubernetes keeps 4096 bytes of a container's last message.
const MAX_ERROR_CHARACTERS: usize = 900;

/// Runs a subcommand, and prints its result.
pub(crate) async fn run(command: BackupCommand) -> Result<(), Failure> {
    match &command {
        BackupCommand::Create(create) if create.continuous => finish(&create.storage, create::archive(create)).await,
        BackupCommand::Create(create) => finish(&create.storage, create::run(create)).await,
        BackupCommand::List(storage) => finish(storage, inspect::list(storage)).await,
        BackupCommand::Verify(verify) => finish(&verify.storage, inspect::verify(verify)).await,
        BackupCommand::Get(get) => finish_read(&get.read.storage, Box::pin(read::get(get)).await),
        BackupCommand::Scan(scan) => finish_read(&scan.read.storage, Box::pin(read::scan(scan)).await),
        BackupCommand::Wait => {
            signalled().await;
            Ok(())
        }
        BackupCommand::Delete(delete) => finish(&delete.storage, inspect::delete(delete)).await,
        BackupCommand::Restore(restore) => finish(&restore.storage, restore::run(restore)).await,
        BackupCommand::CancelRestore(store) => restore::cancel(store).await,
    }
}

async fn finish(storage: &Storage, command: impl Future<Output = Result<Report, Failure>>) -> Result<(), Failure> {
    let result = tokio::select! {
        result = Box::pin(command) => result,
        () = signalled() => {
            eprintln!("annulus: interrupted");
            return Err(Failure::Code(INTERRUPTED));
        }
    };
    write_result(storage, result.as_ref().map(|report| &report.json));
    let Report { json, lines } = result?;
    let text = if storage.output == Format::Json { json.to_string() } else { lines.join("\n") };
    Ok(writeln!(std::io::stdout(), "{text}")?)
}

/// A read has printed its keys, so its description of the point goes only to the result file.
fn finish_read(storage: &Storage, result: Result<Value, Failure>) -> Result<(), Failure> {
    write_result(storage, result.as_ref());
    result.map(drop)
}

fn write_result(storage: &Storage, result: Result<&Value, &Failure>) {
    if let Some(path) = &storage.result_file {
        let json = result.map_or_else(failure_json, Value::clone);
        if let Err(error) = std::fs::write(path, format!("{json}\n")) {
            eprintln!("annulus: `{}` could not be written: {error}", path.display());
        }
    }
}

fn failure_json(failure: &Failure) -> Value {
    let error: String = failure.to_string().chars().take(MAX_ERROR_CHARACTERS).collect();
    serde_json::json!({ "error": error, "temporary": matches!(failure, Failure::Unavailable(_) | Failure::OutcomeUnknown(_)) })
}
