//! `annulus get --history`: the changes of a key that its keyspace still has, the oldest first.

use std::io::{self, Write};

use annulus_api::timeline::Revisions;
use annulus_command::eprintln;
use annulus_command::exit::Failure;
use annulus_command::output::{self, Format, escape_line};
use annulus_etcd::Status;
use annulus_etcd::messages::{DELETE, KeyValue};
use annulus_etcd_client::reader::{Range, Update};
use serde_json::{Value, json};

use super::keyspace::Keyspace;
use super::{item, moment};
use crate::key_output::{object, print};

/// Prints each change when it arrives, because a key can have millions.
struct Lines {
    format: Format,
    revisions: Revisions,
    /// The revision of the last line, or 0.
    last: i64,
}

pub(super) async fn list(keyspace: &Keyspace, key: &[u8], format: Format) -> Result<(), Failure> {
    let (reader, range) = (&keyspace.reader, Range::key(key));
    let current = keyspace.explain(reader.get(key, 0).await).await?.header.unwrap_or_default();
    let revisions = keyspace.revisions().await.unwrap_or_else(|failure| {
        eprintln!("annulus: the times of the revisions are unknown: {failure}");
        Revisions::default()
    });
    let (mut lines, mut after) = (Lines { format, revisions, last: 0 }, 0);
    while after < current.revision {
        let mut changes = keyspace.explain(reader.changes(&range, Some(after)).await).await?;
        if changes.header.cluster_id != current.cluster_id {
            return Err(Failure::Unavailable(
                "the keyspace was restored or created again while it was read".to_owned(),
            ));
        }
        while after < current.revision {
            match keyspace.explain(changes.next().await).await? {
                Update::Events { events, revision } => {
                    for event in events {
                        event.kv.iter().try_for_each(|item| lines.print(item, event.kind == DELETE))?;
                    }
                    after = after.max(revision);
                }
                Update::Compacted(compacted) => {
                    match reader.get(key, compacted).await {
                        // A further compaction has followed.
                        Err(annulus_etcd_client::Failure::Status(status)) if status == Status::COMPACTED => break,
                        // The compaction has kept the value that the key had then.
                        result => {
                            let kept = keyspace.explain(result).await?.kvs.pop();
                            eprintln!(
                                "annulus: revisions before {compacted} are compacted, so changes up to it can be missing"
                            );
                            kept.filter(|item| item.mod_revision > after)
                                .iter()
                                .try_for_each(|item| lines.print(item, false))?;
                        }
                    }
                    after = after.max(compacted);
                    break;
                }
            }
        }
    }
    if lines.last == 0 {
        let (key, name) = (output::name(key), &keyspace.name);
        return Err(Failure::Refused(format!(
            "not found: there is no key `{key}` in the history of the keyspace `{name}`"
        )));
    }
    Ok(())
}

impl Lines {
    fn print(&mut self, item: &KeyValue, is_delete: bool) -> Result<(), Failure> {
        self.last = item.mod_revision;
        let (revision, event) = (item.mod_revision.unsigned_abs(), if is_delete { "delete" } else { "put" });
        if self.format == Format::Text {
            let written = moment::interval(&self.revisions, revision, revision);
            let value = if is_delete { String::new() } else { format!("\t{}", escape_line(&item.value)) };
            return Ok(writeln!(io::stdout().lock(), "{revision}\t{written}\t{event}{value}")?);
        }
        let mut line =
            if is_delete { object(&item.key, [("mod_revision", json!(revision))]) } else { item::object(item, true) };
        line.insert("event".to_owned(), json!(event));
        let (after, before) = self.revisions.written(revision);
        for (name, time_ms) in [("written_after_ms", after), ("written_before_ms", before)] {
            line.extend(time_ms.map(|time_ms| (name.to_owned(), Value::from(time_ms))));
        }
        print(&line)
    }
}
