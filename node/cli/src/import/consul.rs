//! The output of `consul kv export`: `[{"key": "a/b", "flags": 0, "value": "BASE64"}]`.

use std::io::Read;

use serde::Deserialize;
use serde::de::DeserializeSeed;

use super::document::{self, List, base64};
use super::notes::{Note, Notes};
use super::sink::{Entry, Sink, place};
use crate::args::ImportFormat;

/// Unknown fields are errors: other lists have `key` and `value` too, with values that only look like base64.
#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Pair {
    key: String,
    /// Not an integer, because `jq` writes large numbers with an exponent.
    flags: Option<f64>,
    value: Option<String>,
    namespace: Option<String>,
    partition: Option<String>,
}

/// Reads all entries, and returns their number. Unless the user has named the format, each entry needs `flags`.
pub(super) fn read(input: &mut dyn Read, is_named: bool, sink: &mut Sink) -> Result<u64, String> {
    let drops_flags = sink.options.drops_flags;
    document::read(input, "consul kv export", |parser, progress| {
        List::new(progress, |number, pair| {
            sink.add(number, |notes| convert(pair, number, is_named, drops_flags, notes))
        })
        .deserialize(parser)
    })
}

fn convert(pair: Pair, number: u64, is_named: bool, drops_flags: bool, notes: &mut Notes) -> Result<Entry, String> {
    let key = pair.key.into_bytes();
    let invalid = |reason| format!("{}: {reason}", place(ImportFormat::Consul, number, &key));
    if pair.flags.is_none() && !is_named {
        return Err(invalid(
            "it has no `flags`, unlike Consul's entries; if the values are base64, add --format consul",
        ));
    }
    let value = base64(pair.value.as_deref()).ok_or_else(|| invalid("`value` is not base64"))?;
    if pair.flags.is_some_and(|flags| flags > 0.0) {
        if !drops_flags {
            return Err(invalid(
                "it has flags, which the store can't keep; if no program reads them, add --drop-flags",
            ));
        }
        notes.count(Note::Flags, &key);
    }
    if [pair.namespace, pair.partition].iter().flatten().any(|name| !["", "default"].contains(&name.as_str())) {
        notes.count(Note::Namespace, &key);
    }
    Ok(Entry::new(key, value))
}
