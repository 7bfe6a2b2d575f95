//! `put`, `get`, `delete`, `scan`.

use std::io::{self, BufWriter, Write};

use annulus_client::{DeleteOptions, Entry, GetOptions, PutOptions};
use annulus_command::eprintln;
use annulus_command::exit::Failure;
use annulus_command::input::{self, Ttl};
use annulus_command::output::{self, Format, escape_line, insert_bytes, span};
use serde_json::{Value, json};

use crate::args::{Delete, Get, Put, Scan};
use crate::bulk::delete_prefix;
use crate::interrupt::unless_interrupted;
use crate::key_output::{absent, insert_ttl, object, print, print_status, print_value};
use crate::keyspace_data::{self, hint};

/// Runs `annulus put`.
pub(crate) async fn put(put: Put) -> Result<(), Failure> {
    let value = input::value(put.value, put.file.as_deref(), put.max_value)?;
    let key = &*input::name(&put.key);
    let options = PutOptions {
        ttl: if let Some(Ttl::After(ttl)) = put.ttl { Some(ttl) } else { None },
        keep_ttl: put.ttl == Some(Ttl::Keep),
        condition: put.condition.condition(),
        idempotency_key: put.idempotency.idempotency_key,
        idempotency_age: put.idempotency.idempotency_age,
        fence: put.fence.get()?,
        deadline: None,
    };
    let client = put.connect.client()?;
    let written = unless_interrupted(client.put_with(key, value, &options)).await?;
    let what = if written.created { "created" } else { "replaced" };
    print_status(&put.write, &format!("{what} `{}`, version {}", output::name(key), written.version));
    if put.write.output == Format::Json {
        let rest = [("version", json!(written.version.0)), ("created", json!(written.created))];
        let mut object = object(key, rest);
        insert_ttl(&mut object, written.ttl);
        print(&object)?;
    }
    Ok(())
}

/// Runs `annulus get`.
pub(crate) async fn get(get: Get) -> Result<(), Failure> {
    if let Some(keyspace) = keyspace_data::selected(&get.source, get.history, "get URL KEY")? {
        return Box::pin(keyspace_data::get(keyspace, &get)).await;
    }
    let key = &*input::name(&get.key);
    let options = GetOptions { consistency: Some(get.consistency.into()), deadline: None };
    let client = get.connect.client()?;
    let Some(item) = client.get_with(key, &options).await? else {
        let hint = hint::for_key(&client, key).await.map(|hint| format!("\n  {hint}"));
        return Err(Failure::Refused(format!("{}{}", absent(key, &get.key), hint.unwrap_or_default())));
    };
    if get.write.output == Format::Json {
        let mut object = object(key, [("version", json!(item.version.0))]);
        insert_ttl(&mut object, item.ttl);
        insert_bytes(&mut object, "value", &item.value);
        return print(&object);
    }
    if get.write.verbose {
        let ttl = item.ttl.map(|ttl| format!(", expires in {}", span(ttl))).unwrap_or_default();
        eprintln!("version {}{ttl}", item.version);
    }
    print_value(&item.value)
}

/// Runs `annulus delete`.
pub(crate) async fn delete(delete: Delete) -> Result<(), Failure> {
    if delete.prefix {
        return delete_prefix(delete).await;
    }
    let key = &*input::name(&delete.key);
    let options = DeleteOptions {
        condition: delete.condition.condition(),
        idempotency_key: delete.idempotency.idempotency_key,
        idempotency_age: delete.idempotency.idempotency_age,
        fence: delete.fence.get()?,
        deadline: None,
    };
    let client = delete.connect.client()?;
    if !unless_interrupted(client.delete_with(key, &options)).await? {
        return Err(absent(key, &delete.key));
    }
    print_status(&delete.write, &format!("deleted `{}`", output::name(key)));
    if delete.write.output == Format::Json {
        print(&object(key, [("deleted", json!(true))]))?;
    }
    Ok(())
}

/// Runs `annulus scan`.
pub(crate) async fn scan(scan: Scan) -> Result<(), Failure> {
    if let Some(keyspace) = keyspace_data::selected(&scan.source, false, "scan URL")? {
        return Box::pin(keyspace_data::scan(keyspace, &scan)).await;
    }
    let mut left = scan.limit.unwrap_or(u64::MAX);
    let page = u32::try_from(left).unwrap_or(u32::MAX).min(scan.page);
    let request = annulus_client::Scan {
        prefix: input::name(&scan.prefix).into(),
        limit: Some(page),
        values: scan.values,
        consistency: Some(scan.consistency.into()),
        ..annulus_client::Scan::default()
    };
    let client = scan.connect.client()?;
    let mut pages = client.pages(request);
    if let Some(start) = &scan.start {
        pages = pages.start_at(input::name(start));
    }
    if scan.no_snapshot {
        pages = pages.without_snapshot();
    }
    if scan.sizes {
        pages = pages.with_sizes();
    }
    let mut out = BufWriter::new(io::stdout().lock());
    while left > 0
        && let Some(page) = pages.next().await?
    {
        for (at, entry) in page.entries.iter().enumerate().take(usize::try_from(left).unwrap_or(usize::MAX)) {
            writeln!(out, "{}", line(entry, pages.value_sizes().get(at).copied(), scan.output))?;
            left -= 1;
        }
        // Show each page as soon as it arrives.
        out.flush()?;
    }
    if left == scan.limit.unwrap_or(u64::MAX)
        && scan.start.is_none()
        && let Some(hint) = hint::for_prefix(&client, &input::name(&scan.prefix)).await
    {
        eprintln!("annulus: /v1 has no such keys. {hint}");
    }
    Ok(())
}

fn line(entry: &Entry, value_bytes: Option<u64>, format: Format) -> String {
    if format == Format::Json {
        let mut object = object(&entry.key, [("version", json!(entry.version.0))]);
        insert_ttl(&mut object, entry.ttl);
        object.extend(value_bytes.map(|bytes| ("value_bytes".to_owned(), json!(bytes))));
        if let Some(value) = &entry.value {
            insert_bytes(&mut object, "value", value);
        }
        return Value::Object(object).to_string();
    }
    let value = entry.value.as_ref().map(|value| format!("\t{}", escape_line(value)));
    let size = value_bytes.map(|bytes| format!("{bytes}\t")).unwrap_or_default();
    size + &output::name(&entry.key) + &value.unwrap_or_default()
}
