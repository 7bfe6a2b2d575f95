//! `annulus get` and `annulus scan` for a keyspace.

use std::io::{self, BufWriter, Write};

use annulus_command::connect::Connect;
use annulus_command::exit::Failure;
use annulus_command::output::{self, Format, escape_line};
use annulus_command::{eprintln, input};
use annulus_etcd::messages::KeyValue;
use annulus_etcd_client::reader::{Pages, Range};
use annulus_types::keyspace::{MAX_KEY_BYTES, Name};
use serde_json::{Value, json};

use super::keyspace::Keyspace;
use super::moment::{self, Moment};
use super::{history, item, sizes};
use crate::args::{ConsistencyLevel, Get, Scan};
use crate::key_output::{absent, print, print_value};

/// Runs `annulus get --keyspace`.
pub(crate) async fn get(name: &Name, get: &Get) -> Result<(), Failure> {
    let key = &*input::name(&get.key);
    if !(1..=MAX_KEY_BYTES).contains(&key.len()) {
        return Err(Failure::Usage(format!("a key of a keyspace has 1 to {MAX_KEY_BYTES} bytes")));
    }
    let keyspace = connect(name, &get.connect, get.consistency).await?;
    if get.history {
        return history::list(&keyspace, key, get.write.output).await;
    }
    let Moment { revision, is_exact } = moment::choose(&keyspace, &get.source, &Range::key(key)).await?;
    let Some(found) = keyspace.explain(keyspace.reader.get(key, revision).await).await?.kvs.pop() else {
        let place = if revision == 0 { String::new() } else { format!(" at revision {revision}") };
        let message = absent(key, &get.key).to_string();
        let (first, rest) = message.split_at(message.find('\n').unwrap_or(message.len()));
        return Err(Failure::Refused(format!("{first} in the keyspace `{name}`{place}{rest}")));
    };
    if get.write.output == Format::Json {
        let mut object = item::object(&found, true);
        object.extend(is_exact.map(|is_exact| ("exact".to_owned(), json!(is_exact))));
        return print(&object);
    }
    if get.write.verbose {
        let lease = if found.lease == 0 { String::new() } else { format!(", lease {:016x}", found.lease) };
        eprintln!("version {}, revision {}{lease}", found.version, found.mod_revision);
    }
    print_value(&found.value)
}

/// Runs `annulus scan --keyspace`.
pub(crate) async fn scan(name: &Name, scan: &Scan) -> Result<(), Failure> {
    let keyspace = connect(name, &scan.connect, scan.consistency).await?;
    let mut range = Range::prefix(&input::name(&scan.prefix));
    let Moment { revision, .. } = moment::choose(&keyspace, &scan.source, &range).await?;
    if scan.sizes && !scan.values {
        return sizes::scan(&keyspace, scan, revision.unsigned_abs()).await;
    }
    range.start = range.start.max(scan.start.as_deref().map(input::name).unwrap_or_default());
    let mut left = scan.limit.unwrap_or(u64::MAX);
    let mut pages = Pages::new(range, revision, u32::try_from(left).unwrap_or(u32::MAX).min(scan.page), scan.values);
    let mut out = BufWriter::new(io::stdout().lock());
    while left > 0
        && let Some(page) = keyspace.explain(keyspace.reader.page(&mut pages).await).await?
    {
        for item in page.kvs.iter().take(usize::try_from(left).unwrap_or(usize::MAX)) {
            writeln!(out, "{}", line(item, scan))?;
            left -= 1;
        }
        out.flush()?;
    }
    Ok(())
}

fn line(item: &KeyValue, scan: &Scan) -> String {
    if scan.output == Format::Json {
        let mut object = item::object(item, scan.values);
        object.extend(scan.sizes.then(|| ("value_bytes".to_owned(), json!(item.value.len()))));
        return Value::Object(object).to_string();
    }
    let size = if scan.sizes { format!("{}\t", item.value.len()) } else { String::new() };
    let value = if scan.values { format!("\t{}", escape_line(&item.value)) } else { String::new() };
    size + &output::name(&item.key) + &value
}

async fn connect(name: &Name, connect: &Connect, consistency: ConsistencyLevel) -> Result<Keyspace, Failure> {
    if consistency == ConsistencyLevel::Quorum {
        return Err(Failure::Usage("with --keyspace, --consistency must be `linearizable` or `stale`".to_owned()));
    }
    let mut keyspace = Keyspace::connect(name, connect).await?;
    if consistency == ConsistencyLevel::Stale {
        keyspace.reader.allow_stale_reads();
    }
    Ok(keyspace)
}
