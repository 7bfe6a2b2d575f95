//! `annulus import`: writes the keys of an export, of Consul, of etcd or of a folder to the store.
//!
//! ```text
//!  thread: source ─▶ text ─▶ lines, consul, etcd ─┬─▶ sink ─▶ check: problems, and the plan of --dry-run
//!             └────▶ folder ──────────────────────┘      └──▶ write: the pipeline of the client
//! ```
//!
//! Each key has a number, which `--from` refers to. Only a few keys are in memory at a time.
//!
//! # Why the input is read twice
//!
//! etcdctl reports a cut result after the last key, and a truncated file also shows only at its end. So a file or a folder is
//! checked completely before the first write. A pipe can't be read twice. The lines of an export are independent of each other,
//! so only the marks of a file are checked first. They are then written up to the first invalid one.

mod check;
mod consul;
mod document;
mod etcd;
mod folder;
mod lines;
mod notes;
mod sink;
mod source;
#[cfg(test)]
mod tests;
mod text;
mod write;

use std::pin::pin;

use annulus_client::{Client, Condition, PutOptions};
use annulus_command::exit::Failure;
use annulus_command::{eprintln, input};
use annulus_types::key::MAX_VALUE_BYTES;

use crate::args::{self, ImportFormat};
use crate::interrupt::{INTERRUPTED, signalled};
use sink::Options;
use source::{Reading, Source};

/// Imports the keys, or with `--dry-run` shows what an import would do.
pub(crate) async fn import(arguments: args::Import) -> Result<(), Failure> {
    let source = Source::new(&arguments.file, arguments.format)?;
    let (client, fence) = (arguments.connect.silent_client()?, arguments.fence.get()?);
    // One listener for both phases, so that no signal is lost between them.
    let mut signal = pin!(signalled());
    let reading = tokio::select! {
        reading = Box::pin(prepare(&arguments, &source, &client)) => reading?,
        () = &mut signal => {
            eprintln!("annulus: interrupted. Nothing was imported.");
            return Err(Failure::Code(INTERRUPTED));
        }
    };
    let Some(reading) = reading else { return Ok(()) };
    let condition = if arguments.if_absent { Condition::Absent } else { Condition::Always };
    let options = PutOptions { condition, fence, ..PutOptions::default() };
    write::run(reading, client, arguments.connect, options, signal).await
}

/// Does all that precedes the first write. Returns the keys to write, or `None` after a dry run.
async fn prepare(arguments: &args::Import, source: &Source, client: &Client) -> Result<Option<Reading>, Failure> {
    let input = source.open().await?;
    let format = input.format();
    if arguments.hidden && format != ImportFormat::Folder {
        return Err(Failure::Usage("--hidden applies only to a folder. Nothing was imported.".to_owned()));
    }
    if format == ImportFormat::Etcd {
        eprintln!(
            "annulus: these keys go to /v1, where etcd clients don't see them; `annulus keyspaces import` fills a keyspace"
        );
    }
    let mut options = Options {
        from: arguments.from,
        strip_prefix: arguments.strip_prefix.as_deref().map(input::name).unwrap_or_default(),
        prefix: arguments.prefix.as_deref().map(input::name).unwrap_or_default(),
        hidden: arguments.hidden,
        allows_partial: arguments.allow_partial,
        allows_empty: arguments.allow_empty,
        leases: arguments.leases,
        drops_flags: arguments.drop_flags,
        ..Options::default()
    };
    if format == ImportFormat::Folder && options.prefix.last().is_some_and(u8::is_ascii_alphanumeric) {
        eprintln!(
            "annulus: --prefix does not end with `/`, so with `config`, the file `db` becomes the key `configdb`"
        );
    }
    if format == ImportFormat::Annulus && !arguments.dry_run {
        if !source.can_repeat() {
            return Ok(Some(input.read(options)));
        }
        check::validate(input.read(Options { skips_items: true, ..options.clone() })).await?;
        return Ok(Some(source.open().await?.read(options)));
    }
    arguments.connect.watch(client);
    options.max_value_bytes = Some(client.ring().await?.max_value_bytes().unwrap_or(MAX_VALUE_BYTES));
    if arguments.dry_run {
        return check::dry_run(input.read(options), client, arguments.if_absent).await.map(|()| None);
    }
    let copy;
    let (source, input) = if source.can_repeat() {
        (source, input)
    } else {
        copy = input.into_file(arguments.format).await?;
        (&copy, copy.open().await?)
    };
    check::validate(input.read(options.clone())).await?;
    Ok(Some(source.open().await?.read(options)))
}
