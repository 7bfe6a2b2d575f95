//! `annulus touch`, and `annulus delete --prefix`.

use annulus_client::{Client, Scan};
use annulus_command::confirm::confirmed;
use annulus_command::exit::Failure;
use annulus_command::input::{self, NewTtl};
use annulus_command::output::{self, Format, keys, span};
use annulus_command::{eprintln, troubleshooting};
use serde_json::json;

use crate::args;
use crate::interrupt::unless_interrupted;
use crate::key_output::{object, print, print_status};

/// Maximum number of keys that one request deletes or lists.
const PAGE: u32 = 1000;

/// Changes when keys expire.
pub(crate) async fn touch(arguments: args::Touch) -> Result<(), Failure> {
    let args::Touch { keys, ttl: NewTtl(ttl), fence, connect, write } = arguments;
    let names: Vec<Vec<u8>> = keys.iter().map(|key| input::name(key)).collect();
    let client = connect.client()?;
    let touched = unless_interrupted(client.touch_fenced(&names, ttl, fence.get()?.as_ref())).await?;
    let mut absent = Vec::new();
    for (key, touched) in names.iter().zip(touched) {
        let Some(touched) = touched else {
            absent.push(format!("`{}`", output::name(key)));
            continue;
        };
        if write.output == Format::Json {
            let ttl_ms = touched.ttl.map(|ttl| u64::try_from(ttl.as_millis()).unwrap_or(u64::MAX));
            print(&object(key, [("version", json!(touched.version.0)), ("ttl_ms", json!(ttl_ms))]))?;
        }
        let expires = touched.ttl.map_or("never expires".to_owned(), |ttl| format!("expires in {}", span(ttl)));
        print_status(&write, &format!("`{}` {expires}", output::name(key)));
    }
    if absent.is_empty() {
        return Ok(());
    }
    Err(Failure::Refused(format!("not found: {}", absent.join(", "))))
}

/// Deletes all keys under a prefix.
pub(crate) async fn delete_prefix(arguments: args::Delete) -> Result<(), Failure> {
    let prefix = input::name(&arguments.key);
    let name = output::name(&prefix);
    if prefix.is_empty() {
        return Err(Failure::Usage("the prefix is empty, which would delete all keys. Nothing was sent.".to_owned()));
    }
    let client = arguments.connect.client()?;
    if !arguments.yes {
        let count = count(&client, &prefix).await?;
        if count == 0 {
            return Err(Failure::Refused(format!("not found: no key begins with `{name}`")));
        }
        if !confirmed(&format!("Delete {} that begin with `{name}`?", keys(count)), "Nothing was deleted.")? {
            return Err(Failure::Refused("nothing was deleted".to_owned()));
        }
    }
    let (mut total, mut more, fence) = (0, true, arguments.fence.get()?);
    while more {
        let deleting = unless_interrupted(client.delete_some(&prefix, fence.as_ref())).await;
        let (deleted, has_more) = deleting.map_err(|failure| match failure {
            Failure::OutcomeUnknown(_) => Failure::OutcomeUnknown(format!(
                "not finished: at least {} were deleted, and perhaps up to {PAGE} more. Run the command again to delete the rest.",
                keys(total)
            )).see(troubleshooting::OUTCOME_UNKNOWN),
            // An attempt that got no response may have deleted keys.
            failure if total == 0 => {
                eprintln!("annulus: the store confirmed no deletion before this error");
                failure
            }
            failure => {
                eprintln!("annulus: at least {} were deleted before this error", keys(total));
                failure
            }
        })?;
        (total, more) = (total + deleted, has_more);
    }
    if arguments.write.output == Format::Json {
        print(&object(&prefix, [("deleted", json!(total))]))?;
    } else {
        eprintln!("annulus: deleted {}", keys(total));
    }
    Ok(())
}

async fn count(client: &Client, prefix: &[u8]) -> Result<u64, Failure> {
    let scan = Scan { prefix: prefix.to_vec().into(), limit: Some(PAGE), ..Scan::default() };
    let (mut pages, mut count) = (client.pages(scan).without_snapshot(), 0);
    while let Some(page) = pages.next().await? {
        count += page.entries.len() as u64;
    }
    Ok(count)
}
