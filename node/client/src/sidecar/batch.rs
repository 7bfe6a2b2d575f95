//! `POST /v1/batch`: relays each item like a single request, so that it reaches its own leader and has its own retries.
//!
//! The client then combines those requests again, for each member.

use std::borrow::Cow;
use std::sync::Arc;

use annulus_api::batch::{Batch, BatchGet, BatchItem, BatchResult, BatchWrite};
use annulus_api::header::{CLUSTER, FENCE, IDEMPOTENCY_AGE, IDEMPOTENCY_KEY, PREFIX, TTL};
use annulus_api::route::Route;
use annulus_api::text;
use annulus_http::batch::{self, Items};
use annulus_http::{RequestBody, Response};
use annulus_types::key::MAX_BATCH_BODY_BYTES;
use bytes::Bytes;
use http::header::{ETAG, IF_MATCH, IF_NONE_MATCH, RETRY_AFTER, USER_AGENT};
use http::request::Parts;
use http::{HeaderMap, HeaderName, Method, Request, StatusCode, Version};
use http_body_util::{BodyExt, Collected};
use hyper::body::Body;
use percent_encoding::percent_encode;
use serde_json::Value;

use super::edge::Edge;
use super::problem::{Kind, Problem};
use super::{query, relay};
use crate::long_body::LONG_BODY_BYTES;
use crate::request::{PLAIN, SEGMENT};
use crate::text::without_bom;

/// The parts of a request that its items share.
struct Shared {
    edge: Arc<Edge>,
    headers: HeaderMap,
    /// The parameter `timeout`, still encoded.
    timeout: Option<String>,
}

/// Starts the items of the body, and responds when the first results are there.
pub(super) async fn post(edge: &Arc<Edge>, parts: Parts, body: &mut RequestBody) -> Result<Response, Problem> {
    let timeout = check_head(&parts)?.map(str::to_owned);
    let (body, mut reservation) = edge.resources.read_body(body, MAX_BATCH_BODY_BYTES).await?;
    let Batch::<Items> { items } = annulus_api::json::parse(without_bom(&body))
        .map_err(|error| invalid(format!("the body is not a batch: {error}; nothing was changed")))?;
    drop(body);
    batch::admit(&items, &edge.resources.memory, &mut reservation)?;
    let headers = parts.headers.iter().filter(|(name, _)| [USER_AGENT, CLUSTER].contains(name));
    let headers = headers.map(|(name, value)| (name.clone(), value.clone())).collect();
    let shared = Arc::new(Shared { edge: Arc::clone(edge), headers, timeout });
    let items = items.items.into_iter().enumerate().map(move |(index, item)| run(Arc::clone(&shared), index, item));
    let (response, rest) = batch::respond(items, reservation).await;
    drop(rest.map(tokio::spawn));
    Ok(response)
}

/// Rejects requirements that the items would lose. Returns the parameter `timeout`.
fn check_head(parts: &Parts) -> Result<Option<&str>, Problem> {
    let is_requirement = |name: &&HeaderName| {
        [IF_MATCH, IF_NONE_MATCH, IDEMPOTENCY_KEY].contains(name)
            || (name.as_str().starts_with(PREFIX) && *name != CLUSTER)
    };
    if let Some(name) = parts.headers.keys().find(is_requirement) {
        let detail =
            format!("a batch accepts no `{name}`; its items have their own conditions, fences and idempotency keys");
        return Err(Problem::new(Kind::InvalidHeader, detail).with("header", name.as_str()));
    }
    if !query::without(parts.uri.query(), "timeout").is_empty() {
        return Err(Problem::new(Kind::UnknownParameter, "the only parameter here is `timeout`"));
    }
    Ok(query::parameter(parts.uri.query(), "timeout"))
}

/// Relays an item, and returns its line.
async fn run(shared: Arc<Shared>, index: usize, item: BatchItem) -> Bytes {
    let edge = &*shared.edge;
    let max_value_bytes = if let BatchItem::Get(get) = &item { get.max_value_bytes } else { None };
    let relayed = async {
        let (mut parts, value) = shared.request(item)?.into_parts();
        // For this version, the relay reads a whole value into its memory quota. Otherwise it streams a long one, which is then omitted.
        if max_value_bytes.is_none_or(|max| max > LONG_BODY_BYTES) {
            parts.version = Version::HTTP_10;
        }
        let (head, body) = match parts.method {
            Method::GET => relay::read(edge, Route::Key, parts).await?.into_parts(),
            _ => {
                let _slot = edge.resources.admit(Route::Key)?;
                relay::write_value(edge, parts, value).await?.into_parts()
            }
        };
        let text = |name| head.headers.get(name)?.to_str().ok();
        let result = BatchResult {
            version: text(ETAG).filter(|_| head.status.is_success()).and_then(|tag| tag.trim_matches('"').parse().ok()),
            ttl_ms: text(TTL).and_then(|ttl| ttl.strip_suffix("ms")?.parse().ok()),
            retry_after_ms: text(RETRY_AFTER).and_then(|seconds| seconds.parse::<u64>().ok()?.checked_mul(1000)),
            ..BatchResult::new(index, head.status.as_u16())
        };
        if body.size_hint().exact().is_none() && head.status == StatusCode::OK {
            return Ok(batch::line(&BatchResult { value_omitted: true, ..result }));
        }
        let body = body.collect().await.map(Collected::to_bytes).unwrap_or_default();
        match head.status {
            StatusCode::OK => batch::value_line(result, &body, max_value_bytes, &edge.resources.memory),
            _ => Ok(batch::line(&BatchResult { problem: serde_json::from_slice::<Value>(&body).ok(), ..result })),
        }
    };
    relayed.await.unwrap_or_else(|problem: Problem| {
        edge.metrics.problems.report(&problem);
        let result = BatchResult::new(index, problem.kind().status().as_u16());
        batch::line(&BatchResult { problem: Some(problem.body()), retry_after_ms: problem.retry_after_ms(), ..result })
    })
}

impl Shared {
    /// Returns the single request of an item. The store checks the ranges of its fields.
    fn request(&self, item: BatchItem) -> Result<Request<Bytes>, Problem> {
        let mut consistency = None;
        let (method, item) = match item {
            BatchItem::Get(BatchGet { key, key_base64, consistency: given, timeout_ms, .. }) => {
                consistency = given;
                (Method::GET, BatchWrite { key, key_base64, timeout_ms, ..BatchWrite::default() })
            }
            BatchItem::Put(write) => (Method::PUT, write),
            BatchItem::Delete(write) => (Method::DELETE, write),
        };
        batch::check_write(&item, method == Method::PUT)?;
        let value = if method == Method::PUT { bytes("value", item.value, item.value_base64)? } else { Bytes::new() };
        let encode = |text: String| percent_encode(text.as_bytes(), SEGMENT).to_string();
        let parameters = [
            ("consistency", consistency.map(encode)),
            ("ttl", item.ttl_ms.map(|ms| format!("{ms}ms"))),
            ("ttl", item.ttl.map(encode)),
            ("timeout", item.timeout_ms.map(|ms| format!("{ms}ms")).or_else(|| self.timeout.clone())),
        ];
        let mut path = Route::Key.path_with(percent_encode(&bytes("key", item.key, item.key_base64)?, PLAIN));
        for (at, (name, value)) in parameters.into_iter().filter_map(|(name, value)| Some((name, value?))).enumerate() {
            path += &format!("{}{name}={value}", if at == 0 { '?' } else { '&' });
        }
        let headers = [
            (IF_MATCH, item.if_version.map(|version| format!("\"{version}\""))),
            (
                if item.if_exists == Some(true) { IF_MATCH } else { IF_NONE_MATCH },
                item.if_exists.map(|_| "*".to_owned()),
            ),
            (FENCE, item.fence),
            (IDEMPOTENCY_KEY, item.idempotency_key),
            (IDEMPOTENCY_AGE, item.idempotency_age_ms.map(|ms| format!("{ms}ms"))),
        ];
        let mut request = Request::builder().method(method).uri(path);
        for (name, value) in headers.into_iter().filter_map(|(name, value)| Some((name, value?))) {
            request = request.header(name, value);
        }
        let mut request =
            request.body(value).map_err(|_| invalid("a text of the item is too long, or has a control character"))?;
        request.headers_mut().extend(self.headers.clone());
        Ok(request)
    }
}

fn bytes(field: &str, text: Option<String>, base64: Option<String>) -> Result<Bytes, Problem> {
    let problem = || invalid(format!("the item must have either `{field}`, or valid base64 in `{field}_base64`"));
    text::decode(text, base64).map(Bytes::from).ok_or_else(problem)
}

fn invalid(detail: impl Into<Cow<'static, str>>) -> Problem {
    Problem::new(Kind::InvalidJson, detail)
}
