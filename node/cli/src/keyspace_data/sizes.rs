//! Lists the keys of a keyspace with the sizes of their values. The etcd API would have to send the values for that.

use std::io::{self, BufWriter, Write};

use annulus_api::keyspace_keys::{KeyspaceKey, KeyspaceKeys};
use annulus_api::route::Route;
use annulus_command::exit::Failure;
use annulus_command::input;
use annulus_command::output::{self, Format};
use annulus_insight::parameter;
use serde_json::{Value, json};

use super::keyspace::Keyspace;
use crate::args::Scan;
use crate::key_output::object;

/// Returns the path of the first page of the keys with a prefix.
pub(super) fn path(keyspace: &str, prefix: &[u8], limit: u64) -> String {
    format!("{}?limit={limit}&prefix={}", Route::KeyspaceKeys.path_with(keyspace), parameter(prefix))
}

/// Runs `annulus scan --keyspace --sizes`. The revision 0 is the current one.
pub(super) async fn scan(keyspace: &Keyspace, scan: &Scan, mut revision: u64) -> Result<(), Failure> {
    let (prefix, mut left) = (input::name(&scan.prefix), scan.limit.unwrap_or(u64::MAX));
    let mut next = Some(scan.start.as_deref().map(input::name).unwrap_or_default());
    let mut out = BufWriter::new(io::stdout().lock());
    while let Some(start) = next.filter(|_| left > 0) {
        let first = path(keyspace.name.as_str(), &prefix, left.min(scan.page.into()));
        let at = if revision == 0 { String::new() } else { format!("&revision={revision}") };
        let page: KeyspaceKeys =
            keyspace.report(&format!("{first}&start={}{at}", parameter(&start)), "--sizes").await?;
        page.keys.iter().try_for_each(|key| writeln!(out, "{}", line(key, scan.output)))?;
        out.flush()?;
        left = left.saturating_sub(page.keys.len() as u64);
        (revision, next) = (page.revision, page.next.and_then(|next| next.bytes()));
    }
    Ok(())
}

fn line(KeyspaceKey { name, value_bytes, mod_revision, lease }: &KeyspaceKey, format: Format) -> String {
    let key = name.bytes().unwrap_or_default();
    if format == Format::Text {
        return format!("{value_bytes}\t{}", output::name(&key));
    }
    let mut object = object(&key, [("mod_revision", json!(mod_revision)), ("value_bytes", json!(value_bytes))]);
    object.extend(lease.as_ref().map(|lease| ("lease".to_owned(), json!(lease))));
    Value::Object(object).to_string()
}
