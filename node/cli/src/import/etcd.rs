//! The output of `etcdctl get -w json`: `{"header": {…}, "kvs": [{"key": "BASE64", "value": "BASE64"}], "count": 1}`.
//!
//! etcdctl omits empty fields: `kvs` of an empty result, and `value` of an empty value. `--hex` does not change keys and values.

use std::fmt;
use std::io::Read;

use annulus_command::output::keys;
use serde::de::{self, IgnoredAny, MapAccess, Visitor};
use serde::{Deserialize, Deserializer};
use serde_json::Value;

use super::document::{self, List, Progress, base64};
use super::notes::{Note, Notes};
use super::sink::{Entry, Sink, place};
use crate::args::{ImportFormat, Leases};

#[derive(Deserialize)]
struct KeyValue {
    key: String,
    value: Option<String>,
    /// Not an integer, because `jq` writes large numbers with an exponent.
    #[serde(default)]
    lease: Value,
}

impl KeyValue {
    fn has_lease(&self) -> bool {
        !self.lease.is_null() && self.lease != 0
    }
}

/// What the responses have shown so far.
#[derive(Default)]
struct Totals {
    /// Number of keys that etcd has found.
    count: u64,
    has_more: bool,
    has_value: bool,
}

/// One response of etcd.
struct Response<'a> {
    progress: &'a Progress,
    sink: &'a mut Sink,
    totals: &'a mut Totals,
}

/// Reads all entries, and returns their number.
///
/// The output of `--keys-only` would empty the existing values. So an input without any value is an error, unless the user
/// has named the format.
pub(super) fn read(input: &mut dyn Read, is_named: bool, sink: &mut Sink) -> Result<u64, String> {
    let mut totals = Totals::default();
    let entries = document::read(input, "etcdctl get -w json", |parser, progress| {
        parser.deserialize_map(Response { progress, sink, totals: &mut totals })
    })?;
    if totals.has_more && !sink.options.allows_partial {
        return Err(format!(
            "the input is incomplete: it has {}, and `\"more\": true` shows that etcd has more; run `etcdctl get` again \
             without --limit, or add --allow-partial",
            keys(entries)
        ));
    }
    if totals.count > entries {
        let difference = format!("etcd has counted {}, but the input has only {entries}", keys(totals.count));
        if !sink.options.allows_partial {
            return Err(format!("{difference}; if you have filtered them, add --allow-partial"));
        }
        sink.notes.add(difference);
    }
    if entries > 0 && !totals.has_value {
        let doubt = "no key has a value; if etcdctl ran with --keys-only, run it again without";
        if !is_named {
            return Err(format!("{doubt}; to import empty values, add --format etcd"));
        }
        sink.notes.add(doubt.to_owned());
    }
    Ok(entries)
}

impl<'de> Visitor<'de> for Response<'_> {
    type Value = ();

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("an object")
    }

    fn visit_map<A: MapAccess<'de>>(self, mut fields: A) -> Result<(), A::Error> {
        let Self { progress, sink, totals } = self;
        while let Some(name) = fields.next_key::<String>()? {
            match name.as_str() {
                "header" => _ = fields.next_value::<IgnoredAny>()?,
                "kvs" => fields.next_value_seed(List::new(progress, |number, pair: KeyValue| {
                    totals.has_value |= pair.value.is_some();
                    let leases = sink.options.leases;
                    if pair.has_lease() && leases == Some(Leases::Skip) {
                        sink.skip(Note::SkippedLease, &base64(Some(&pair.key)).unwrap_or_default());
                        return Ok(());
                    }
                    sink.add(number, |notes| convert(&pair, number, leases, notes))
                }))?,
                "more" => totals.has_more |= fields.next_value::<bool>()?,
                "count" => totals.count = totals.count.saturating_add(fields.next_value()?),
                _ => return Err(de::Error::unknown_field(&name, &["header", "kvs", "more", "count"])),
            }
        }
        Ok(())
    }
}

fn convert(pair: &KeyValue, number: u64, leases: Option<Leases>, notes: &mut Notes) -> Result<Entry, String> {
    let invalid = |key: &[u8], field| format!("{}: `{field}` is not base64", place(ImportFormat::Etcd, number, key));
    let key = base64(Some(&pair.key)).ok_or_else(|| invalid(pair.key.as_bytes(), "key"))?;
    let value = base64(pair.value.as_deref()).ok_or_else(|| invalid(&key, "value"))?;
    let ttl = match leases {
        _ if !pair.has_lease() => None,
        Some(Leases::Ttl(ttl)) => Some(ttl),
        Some(Leases::Keep | Leases::Skip) => {
            notes.count(Note::Lease, &key);
            None
        }
        None => {
            return Err(format!(
                "{}: it has a lease, and would never expire; choose --leases skip, --leases keep, or a TTL such as --leases 30s",
                place(ImportFormat::Etcd, number, &key)
            ));
        }
    };
    Ok(Entry { ttl, ..Entry::new(key, value) })
}
