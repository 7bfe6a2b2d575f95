//! Paginated key scans.

use std::time::Duration;

use annulus_api::header::{PREFER, SNAPSHOT};
use annulus_api::key::Item;
use annulus_api::route::Route;
use annulus_api::text;
use annulus_types::id::MomentId;
use annulus_types::key::Consistency;
use bytes::Bytes;
use http::{HeaderMap, HeaderValue, Method, StatusCode};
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
    view: View,
    /// The sizes of the last page. Set if they are requested.
    value_sizes: Option<Vec<u64>>,
}

/// The state that the pages show.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum View {
    /// Each page shows the state at its own time.
    Current,
    /// All pages show the state at the time of the first.
    Snapshot,
    Moment(MomentId),
}

/// The parts of a response that a [`Page`] has no fields for.
struct Extras {
    watch_id: Option<String>,
    /// Empty unless they were requested.
    value_sizes: Vec<u64>,
}

impl Client {
    /// Returns one page of keys in order. Use [`Page::cursor`] to get the next page. Unlike with [`Self::pages`], each page is read at its own
    /// time.
    pub async fn scan(&self, scan: &Scan) -> Result<Page> {
        Ok(self.scan_from(scan, None, View::Current, false).await?.0)
    }

    /// Returns a page that starts at or after `start`.
    async fn scan_from(&self, scan: &Scan, start: Option<&[u8]>, view: View, sizes: bool) -> Result<(Page, Extras)> {
        let encode = |bytes: &[u8]| percent_encode(bytes, PLAIN).to_string();
        let mut path = format!("{}?prefix={}&values={}", Route::List.path(), encode(&scan.prefix), scan.values);
        if sizes {
            path.push_str("&sizes=true");
        }
        if let Some(limit) = scan.limit {
            path.push_str(&format!("&limit={limit}"));
        }
        if let (Some(start), None) = (start, &scan.cursor) {
            path.push_str(&format!("&start={}", encode(start)));
        }
        if let Some(cursor) = &scan.cursor {
            path.push_str(&format!("&cursor={}", encode(cursor.as_bytes())));
        }
        if let View::Moment(id) = view {
            path.push_str(&format!("&moment={id}"));
        }
        if let Some(consistency) = scan.consistency {
            path.push_str(&format!("&consistency={}", consistency_text(consistency)));
        }
        let preference = (view == View::Snapshot).then(|| (PREFER, HeaderValue::from_static(SNAPSHOT)));
        let message = Message {
            method: Method::GET,
            path: path_of(path)?,
            headers: HeaderMap::from_iter(preference),
            body: Bytes::new(),
        };
        let reply = self.run(Target::AnyMember, message, Safety::Read, scan.deadline).await?;
        match reply.status {
            StatusCode::OK => Page::read(&reply.body, scan.values, sizes).map_err(|reason| unexpected_read(&reason)),
            _ => Err(read_refusal(&reply)),
        }
    }

    /// Iterates over all keys with a prefix, page by page. All pages are one snapshot, unless the consistency is stale.
    pub fn pages(&self, scan: Scan) -> Pages {
        Pages::new(self.clone(), scan)
    }
}

impl Pages {
    fn new(client: Client, scan: Scan) -> Self {
        Self { client, scan: Some(scan), start: None, watch_id: None, view: View::Snapshot, value_sizes: None }
    }

    pub(crate) fn in_moment(self, id: MomentId) -> Self {
        Self { view: View::Moment(id), ..self }
    }

    /// Reads each page at its own time, so that the pages can show a part of a transaction. The store then keeps no snapshot, and the time between
    /// two pages has no limit.
    pub fn without_snapshot(self) -> Self {
        Self { view: if self.view == View::Snapshot { View::Current } else { self.view }, ..self }
    }

    /// Starts with this key, or the next one if it does not exist.
    pub fn start_at(self, key: impl AsRef<[u8]>) -> Self {
        Self { start: Some(Bytes::copy_from_slice(key.as_ref())), ..self }
    }

    /// Also requests the [size of each value](Self::value_sizes). Members of older releases reject this.
    pub fn with_sizes(self) -> Self {
        Self { value_sizes: Some(Vec::new()), ..self }
    }

    /// Returns the size of each value of the last page in bytes, in the order of its entries. Empty without [`Self::with_sizes`].
    pub fn value_sizes(&self) -> &[u64] {
        self.value_sizes.as_deref().unwrap_or_default()
    }

    /// Returns the id from which a [watch](crate::watch::Request::after) receives every change after the first page. `None` before
    /// that page, and while members of an older release run.
    pub fn watch_id(&self) -> Option<&str> {
        self.watch_id.as_deref()
    }

    /// Fetches the next page, or returns `None` after the last. After an error, the next call retries the same page.
    pub async fn next(&mut self) -> Result<Option<Page>> {
        let Some(scan) = &mut self.scan else { return Ok(None) };
        let sizes = self.value_sizes.is_some();
        let (page, extras) = self.client.scan_from(scan, self.start.as_deref(), self.view, sizes).await?;
        self.watch_id = self.watch_id.take().or(extras.watch_id);
        self.value_sizes = sizes.then_some(extras.value_sizes);
        match &page.cursor {
            Some(cursor) => scan.cursor = Some(cursor.clone()),
            None => self.scan = None,
        }
        Ok(Some(page))
    }
}

impl Page {
    /// Parses a page. With `values`, every key must have a value, and with `sizes` a size.
    fn read(body: &[u8], values: bool, sizes: bool) -> std::result::Result<(Self, Extras), String> {
        let page: annulus_api::Page<Item<'_>> =
            serde_json::from_slice(body).map_err(|error| format!("not a page of keys: {error}"))?;
        let value_sizes: Option<_> = page.items.iter().filter(|_| sizes).map(|item| item.value_bytes).collect();
        let extras = Extras { watch_id: page.id, value_sizes: value_sizes.ok_or("a size is missing")? };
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
        Ok((Self { entries, cursor: page.cursor }, extras))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn parses_text_and_binary_entries() {
        let body = br#"{"items":[{"key":"a","version":3,"value":"x","ttl_ms":1500},{"key_base64":"/w==","version":4,"value_base64":"/wA="}],"cursor":"c"}"#;
        let (page, _) = Page::read(body, true, false).unwrap();
        assert_eq!(page.cursor.as_deref(), Some("c"));
        assert_eq!((&page.entries[1].key[..], page.entries[1].value.as_deref()), (&[0xff][..], Some(&[0xff, 0][..])));
        assert_eq!([0, 1].map(|at: usize| page.entries[at].ttl), [Some(Duration::from_millis(1500)), None]);
        assert!(Page::read(br#"{"items":[{"key":"a","version":3}],"cursor":null}"#, true, false).is_err());
        assert!(Page::read(body, true, true).is_err(), "the sizes are missing");
        assert!(Page::read(br#"{"items":[{"key":"a","version":3}]}"#, false, false).unwrap().0.cursor.is_none());
    }
}
