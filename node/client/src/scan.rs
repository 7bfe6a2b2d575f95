//! Paginated key scans.

use std::time::Duration;

use annulus_api::key::Item;
use annulus_api::route::Route;
use annulus_api::text;
use annulus_types::id::MomentId;
use annulus_types::key::Consistency;
use bytes::Bytes;
use http::{HeaderMap, Method, StatusCode};
use percent_encoding::percent_encode;

use crate::client::Client;
use crate::directory::Target;
use crate::error::{Result, unexpected_read};
use crate::options::consistency_text;
use crate::rejection::read_refusal;
use crate::request::{PLAIN, path_of};
use crate::transport::Message;
use crate::verdict::Safety;
use crate::version::Version;

/// Options for scanning keys.
#[derive(Debug, Clone, Default)]
pub struct Scan {
    /// Only keys that begin with this.
    pub prefix: Bytes,
    /// Maximum number of keys per page (1 to 1000), or `None` for the store's default.
    pub limit: Option<u32>,
    /// The cursor of the previous page.
    pub cursor: Option<String>,
    /// Whether to include the values.
    pub values: bool,
    /// Defaults to linearizable.
    pub consistency: Option<Consistency>,
    /// Timeout per page, including retries. Defaults to the client's timeout.
    pub deadline: Option<Duration>,
}

/// One page of keys in order.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Page {
    pub entries: Vec<Entry>,
    /// The cursor for the next page, or `None` on the last page.
    pub cursor: Option<String>,
}

/// A key on a page.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Entry {
    pub key: Bytes,
    pub version: Version,
    /// Set if the scan requested values.
    pub value: Option<Bytes>,
    /// Remaining time of the key, if it expires.
    pub ttl: Option<Duration>,
}

/// An iterator over pages of keys (see [`Client::pages`]).
#[derive(Debug)]
pub struct Pages {
    client: Client,
    /// The next page; `None` after the last.
    scan: Option<Scan>,
    /// The first key of the first page.
    start: Option<Bytes>,
    watch_id: Option<String>,
    moment: Option<MomentId>,
}

impl Client {
    /// Returns one page of keys in order. Use [`Page::cursor`] to get the next page.
    pub async fn scan(&self, scan: &Scan) -> Result<Page> {
        Ok(self.scan_from(scan, None, None).await?.0)
    }

    /// Returns a page that starts at or after `start`, and its id for a watch.
    async fn scan_from(
        &self,
        scan: &Scan,
        start: Option<&[u8]>,
        moment: Option<MomentId>,
    ) -> Result<(Page, Option<String>)> {
        let encode = |bytes: &[u8]| percent_encode(bytes, PLAIN).to_string();
        let mut path = format!("{}?prefix={}&values={}", Route::List.path(), encode(&scan.prefix), scan.values);
        if let Some(limit) = scan.limit {
            path.push_str(&format!("&limit={limit}"));
        }
        if let (Some(start), None) = (start, &scan.cursor) {
            path.push_str(&format!("&start={}", encode(start)));
        }
        if let Some(cursor) = &scan.cursor {
            path.push_str(&format!("&cursor={}", encode(cursor.as_bytes())));
        }
        if let Some(id) = moment {
            path.push_str(&format!("&moment={id}"));
        }
        if let Some(consistency) = scan.consistency {
            path.push_str(&format!("&consistency={}", consistency_text(consistency)));
        }
        let message =
            Message { method: Method::GET, path: path_of(path)?, headers: HeaderMap::new(), body: Bytes::new() };
        let reply = self.run(Target::AnyMember, message, Safety::Read, scan.deadline).await?;
        match reply.status {
            StatusCode::OK => Page::read_with_id(&reply.body, scan.values).map_err(|reason| unexpected_read(&reason)),
            _ => Err(read_refusal(&reply)),
        }
    }

    /// Iterates over all keys with a prefix, page by page.
    pub fn pages(&self, scan: Scan) -> Pages {
        Pages::new(self.clone(), scan)
    }
}

impl Pages {
    fn new(client: Client, scan: Scan) -> Self {
        Self { client, scan: Some(scan), start: None, watch_id: None, moment: None }
    }

    pub(crate) fn in_moment(self, id: MomentId) -> Self {
        Self { moment: Some(id), ..self }
    }

    /// Starts with this key, or the next one if it does not exist.
    pub fn start_at(self, key: impl AsRef<[u8]>) -> Self {
        Self { start: Some(Bytes::copy_from_slice(key.as_ref())), ..self }
    }

    /// Returns the id from which a [watch](crate::watch::Request::after) receives every change after the first page. `None` before
    /// that page, and while members of an older release run.
    pub fn watch_id(&self) -> Option<&str> {
        self.watch_id.as_deref()
    }

    /// Fetches the next page, or returns `None` after the last. After an error, the next call retries the same page.
    pub async fn next(&mut self) -> Result<Option<Page>> {
        let Some(scan) = &mut self.scan else { return Ok(None) };
        let (page, id) = self.client.scan_from(scan, self.start.as_deref(), self.moment).await?;
        self.watch_id = self.watch_id.take().or(id);
        match &page.cursor {
            Some(cursor) => scan.cursor = Some(cursor.clone()),
            None => self.scan = None,
        }
        Ok(Some(page))
    }
}

impl Page {
    /// Parses a page and its id. If `values` is set, every key must have a value.
    fn read_with_id(body: &[u8], values: bool) -> std::result::Result<(Self, Option<String>), String> {
        let page: annulus_api::Page<Item<'_>> =
            serde_json::from_slice(body).map_err(|error| format!("not a page of keys: {error}"))?;
        let entry = |item: Item<'_>| {
            let key = text::decode(item.key, item.key_base64).ok_or("a key is missing or invalid")?;
            let value = text::decode(item.value, item.value_base64);
            if values && value.is_none() {
                return Err("a value is missing or invalid");
            }
            let value = value.filter(|_| values).map(Bytes::from);
            let ttl = item.ttl_ms.map(Duration::from_millis);
            Ok(Entry { key: Bytes::from(key), version: Version(item.version), value, ttl })
        };
        let entries = page.items.into_iter().map(entry).collect::<std::result::Result<_, _>>()?;
        Ok((Self { entries, cursor: page.cursor }, page.id))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn parses_text_and_binary_entries() {
        let body = br#"{"items":[{"key":"a","version":3,"value":"x","ttl_ms":1500},{"key_base64":"/w==","version":4,"value_base64":"/wA="}],"cursor":"c"}"#;
        let (page, _) = Page::read_with_id(body, true).unwrap();
        assert_eq!(page.cursor.as_deref(), Some("c"));
        assert_eq!((&page.entries[1].key[..], page.entries[1].value.as_deref()), (&[0xff][..], Some(&[0xff, 0][..])));
        assert_eq!([0, 1].map(|at: usize| page.entries[at].ttl), [Some(Duration::from_millis(1500)), None]);
        assert!(Page::read_with_id(br#"{"items":[{"key":"a","version":3}],"cursor":null}"#, true).is_err());
        assert!(Page::read_with_id(br#"{"items":[{"key":"a","version":3}]}"#, false).unwrap().0.cursor.is_none());
    }
}
