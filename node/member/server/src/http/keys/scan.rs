//! `GET /v1/kv?prefix=`: a page of keys in key order over all partitions.
//!
//! The entity tag of a page changes when a key of the page is added, written or removed. It is weak, because the remaining times of keys are not
//! part of it.

use annulus_access::Can;
use annulus_api::{header, key as api, text};
use annulus_core::map::level::SIZES_LEVEL;
use annulus_core::partition::{Consistency, Item, MAX_KEY_BYTES};
use annulus_http::response::empty;
use annulus_http::{Problem, Response};
use base64::Engine;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use http::StatusCode;
use http::header::{ETAG, GetAll, HeaderValue, IF_NONE_MATCH};
use http::request::Parts;
use sha2::{Digest, Sha256};

use crate::activity::sample::Work;
use crate::http::admission::visit::{Access, Visit};
use crate::http::protocol::query;
use crate::http::reads::listing::ListRequest;
use crate::http::reads::moment_reads::moment_parameter;
use crate::http::reads::page::{self, LongValue, write_fields};
use crate::http::state::edge::Edge;
use crate::router::Router;

/// Returns a page of keys, or 304 if it has not changed.
pub(crate) async fn handle<R: Router>(edge: &Edge<R>, visit: &Visit<'_>, parts: &Parts) -> Result<Response, Problem> {
    let names = ["prefix", "limit", "cursor", "start", "values", "sizes", "consistency", "moment", "timeout"];
    let [prefix, limit, cursor, start, values, sizes, consistency, moment, timeout] =
        query::parameters(parts.uri.query(), names)?;
    let (values, sizes) = (query::flag("values", values)?, query::flag("sizes", sizes)?);
    let mut request =
        ListRequest::<Item>::read(edge, visit.caller(), Can::Read, [prefix, limit, cursor, consistency, timeout])?;
    visit.set_first_key(&request.prefix);
    visit.count_prefix(&request.prefix, Access::Read, Work::default());
    request.query.moment = moment_parameter(edge, moment, consistency).await?;
    if let Some(start) = start {
        if cursor.is_some() {
            return Err(query::invalid("start", "it can't be used with `cursor`, which has a start of its own"));
        }
        let start = query::name("start", start, MAX_KEY_BYTES)?;
        request.query.start_at(&start);
    }
    let is_current = request.query.consistency != Consistency::Stale && moment.is_none();
    request.starts_snapshot = is_current && cursor.is_none() && header::prefers(&parts.headers, header::SNAPSHOT);
    let known = parts.headers.get_all(IF_NONE_MATCH);
    // Members of older releases return no sizes, so the values are read instead.
    let reads_values = values || (sizes && edge.map()?.level < SIZES_LEVEL);
    let prefix = request.prefix.clone();
    let count = |work| visit.count_prefix(&prefix, Access::Read, work);
    if known.iter().next().is_some() && reads_values {
        // Usually nothing has changed. Then the values need not be read.
        let page = request.page(edge).await?;
        count(Work { bytes: 0, ..page.work() });
        let tag = tag(&page);
        if is_known(&known, &tag) {
            request.note_page(edge, &page);
            return Ok(not_modified(page.cursor, tag));
        }
    }
    (request.query.values, request.query.sizes) = (reads_values, sizes && !reads_values);
    let page = request.page(edge).await?;
    request.note_page(edge, &page);
    let tag = tag(&page);
    if is_known(&known, &tag) {
        count(Work { bytes: 0, ..page.work() });
        return Ok(not_modified(page.cursor, tag));
    }
    count(page.work());
    let response = page.respond(match (values, sizes) {
        (true, false) => |part, key, item| LongValue::begin(part, key_json(key, item), item.value.clone()).map(Some),
        (true, true) => |part, key, item| LongValue::begin(part, sized_json(key, item), item.value.clone()).map(Some),
        (false, false) => |part, key, item| write_fields(part, &key_json(key, item)).map(|()| None),
        (false, true) if reads_values => |part, key, item| write_fields(part, &sized_json(key, item)).map(|()| None),
        (false, true) => |part, key, item| {
            let json = api::Item { value_bytes: item.size().map(u64::from), ..key_json(key, item) };
            write_fields(part, &json).map(|()| None)
        },
    })?;
    Ok(with_tag(response, tag))
}

/// The entity tag of a page, without `W/`.
fn tag(page: &page::Page<Item>) -> String {
    let mut hash = Sha256::new();
    for (key, item) in &page.items {
        hash.update((key.len() as u64).to_le_bytes());
        hash.update(key);
        hash.update(item.version.to_le_bytes());
    }
    hash.update([u8::from(page.cursor.is_some())]);
    format!("\"{}\"", URL_SAFE_NO_PAD.encode(&hash.finalize()[..16]))
}

/// The cursor that the client knows can lead to an earlier snapshot, so it gets the new one.
fn not_modified(cursor: Option<String>, tag: String) -> Response {
    let mut response = with_tag(empty(StatusCode::NOT_MODIFIED), tag);
    let cursor = cursor.map(|cursor| HeaderValue::try_from(cursor).expect("base64 is visible ASCII"));
    response.headers_mut().extend(cursor.map(|cursor| (header::NEXT, cursor)));
    response
}

fn with_tag(mut response: Response, tag: String) -> Response {
    let tag = HeaderValue::try_from(format!("W/{tag}")).expect("base64 and quotes are visible ASCII");
    response.headers_mut().insert(ETAG, tag);
    response
}

/// Whether `If-None-Match` names this tag, as it was sent or as a compressing proxy has changed it.
fn is_known(known: &GetAll<'_, HeaderValue>, tag: &str) -> bool {
    let opaque = tag.trim_end_matches('"').as_bytes();
    let tags = known.iter().flat_map(|value| value.as_bytes().split(|byte| *byte == b','));
    tags.map(<[u8]>::trim_ascii).any(|known| known.strip_prefix(b"W/").unwrap_or(known).starts_with(opaque))
}

fn key_json<'a>(key: &'a [u8], item: &Item) -> api::Item<'a> {
    let (key, key_base64) = text::encode(key);
    api::Item { key, key_base64, version: item.version, ttl_ms: item.ttl_ms, ..api::Item::default() }
}

fn sized_json<'a>(key: &'a [u8], item: &Item) -> api::Item<'a> {
    api::Item { value_bytes: Some(item.value.len() as u64), ..key_json(key, item) }
}
