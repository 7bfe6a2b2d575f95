//! Plays scripts against one listing of keys. The script writes the replies of the partitions.
//!
//! ```text
//! list PREFIX… limit=N [after=KEY] [values=yes] [stale=yes] [lane=shared] [memory=BYTES]     two partitions, and one second
//! page CALL KEY[:VALUE]… index=N[,N|-] [more=yes] [ended=KEY:AGE] [prepared=KEY|unknown] [local=yes] [known=AGE]
//! value CALL [VALUE]        refuse CALL        pass DURATION
//! ```

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use annulus_core::id::{ClusterId, GroupId, MemberId};
use annulus_core::lane::{Operation, Refusal, Reply};
use annulus_core::listing::{Call, Error, Host, Limits, Listing, Next, Query};
use annulus_core::map::level::SUPPORTED;
use annulus_core::map::{Map, Member, MemberState};
use annulus_core::partition::{Consistency, EndedKey, Item, MergedPage, Page, PreparedKey, Scan, TxnQuery, TxnReport};
use annulus_core::time::Instant;
use bytes::Bytes;

use super::arguments::{Arguments, Result, duration};
use super::script;

const LIMITS: Limits = Limits { max_page_bytes: 100, max_value_bytes: 100 };

#[derive(Default)]
pub struct Player {
    listing: Option<Listing<Item>>,
    host: FakeHost,
    open: BTreeMap<u32, Call>,
    last_call: u32,
    now: Instant,
}

#[derive(Default)]
struct FakeHost {
    shares_lane: bool,
    reserved_bytes: usize,
    max_bytes: usize,
}

impl Host for FakeHost {
    fn lane_of_read(&self, map: &Map, _: GroupId, _: Consistency) -> Option<(MemberId, usize)> {
        self.shares_lane.then(|| (map.members[0].id, 0))
    }

    fn reserved_bytes(&self) -> usize {
        self.reserved_bytes
    }

    fn reserve(&mut self, bytes: usize) -> bool {
        let fits = self.reserved_bytes + bytes <= self.max_bytes;
        self.reserved_bytes += if fits { bytes } else { 0 };
        fits
    }

    fn shrink_to(&mut self, bytes: usize) {
        self.reserved_bytes = self.reserved_bytes.min(bytes);
    }
}

impl script::Player for Player {
    fn play(&mut self, line: &str) -> Result<Vec<String>> {
        let (command, mut arguments) = Arguments::new(line);
        let (mut lines, mut result) = (Vec::new(), Ok(()));
        match command {
            "list" => *self = Self::start(&mut arguments)?,
            "pass" => self.now = self.now + arguments.duration()?,
            _ => {
                let call = self.open.remove(&arguments.number("a call")?).ok_or("the call is not open")?;
                let reply = match command {
                    "page" => page(&mut arguments)?,
                    "value" => Reply::Get(arguments.word().map(item)),
                    "refuse" => Reply::Refused(Refusal::TimedOut),
                    _ => return Err(format!("unknown command `{command}`")),
                };
                result =
                    self.listing.as_mut().ok_or("no listing runs")?.on_reply(self.now, call, reply, &mut self.host);
            }
        }
        if let Err(error) = result.and_then(|()| self.run(&mut lines)) {
            self.listing = None;
            lines.push(format!("error: {error}"));
        }
        arguments.end().map(|()| lines)
    }
}

impl Player {
    fn start(arguments: &mut Arguments<'_>) -> Result<Self> {
        let query = Query {
            prefixes: std::iter::from_fn(|| arguments.word()).map(bytes).collect(),
            after: arguments.option("after").map(bytes),
            limit: arguments.option_number("limit")?.ok_or("the limit is missing")?,
            values: arguments.option("values").is_some(),
            sizes: false,
            consistency: arguments.option("stale").map_or(Consistency::Linearizable, |_| Consistency::Stale),
            moment: None,
        };
        let member = Member {
            id: MemberId::new(1).unwrap(),
            name: "m1".to_owned(),
            zone: String::new(),
            weight: 100,
            state: MemberState::Active,
            client_address: "client:1".to_owned(),
            peer_address: "peer:1".to_owned(),
            admin_address: "admin:1".to_owned(),
        };
        let mut map = Map::bootstrap(ClusterId([7; 16]), 2, 1, vec![member]).unwrap();
        map.level = SUPPORTED;
        let listing = Listing::new(query, LIMITS, Arc::new(map), Instant(0), Instant(1_000_000));
        let max_bytes = arguments.option_number("memory")?.unwrap_or(usize::MAX);
        let host = FakeHost { shares_lane: arguments.option("lane").is_some(), reserved_bytes: 0, max_bytes };
        Ok(Self { listing: Some(listing), host, ..Self::default() })
    }

    fn run(&mut self, lines: &mut Vec<String>) -> std::result::Result<(), Error> {
        while let Some(listing) = &mut self.listing {
            listing.check(&self.host);
            match listing.next(self.now, &mut self.host)? {
                Next::Call(mut call) => {
                    let (group, operation) = listing.request(self.now, &mut call)?;
                    self.last_call += 1;
                    self.open.insert(self.last_call, call);
                    lines.push(format!("{} to {group}: {}", self.last_call, describe(&operation)));
                }
                Next::Wait => break,
                Next::CancelCalls => {
                    lines.push(format!("conflict, cancels {:?}", std::mem::take(&mut self.open).keys()))
                }
                Next::Page(page) => {
                    let show =
                        |(key, item): &(Bytes, Item)| format!("{}={}", key.escape_ascii(), item.value.escape_ascii());
                    let items = page.items.iter().map(show).collect::<Vec<_>>().join(" ");
                    let indexes: Vec<_> = page.positions.iter().map(|position| position.index).collect();
                    lines.push(format!(
                        "page [{items}], more {}, at {indexes:?}, {} bytes",
                        page.more, self.host.reserved_bytes
                    ));
                    self.listing = None;
                }
            }
        }
        Ok(())
    }
}

fn page(arguments: &mut Arguments<'_>) -> Result<Reply> {
    let pairs = std::iter::from_fn(|| arguments.word()).map(|word| word.split_once(':').unwrap_or((word, "")));
    let items = pairs.map(|(key, value)| (bytes(key), item(value))).collect();
    let indexes: Vec<_> =
        arguments.option("index").ok_or("the index is missing")?.split(',').map(|index| index.parse().ok()).collect();
    let micros = |text| duration(text).map(|age| age.as_micros() as u64);
    let is_local = arguments.option("local").is_some();
    let ended = match arguments.option("ended").and_then(|ended| ended.split_once(':')) {
        Some((key, age)) => vec![EndedKey { key: bytes(key), age_us: micros(age)?, is_local }],
        None => Vec::new(),
    };
    let prepared = match arguments.option("prepared") {
        Some("unknown") => None,
        key => Some(key.into_iter().map(|key| PreparedKey { key: bytes(key), is_local }).collect()),
    };
    let within_us = arguments.option("known").map_or(Ok(u64::MAX), micros)?;
    let txns = Some(TxnReport { index: indexes[0].unwrap_or_default(), within_us, ended, prepared });
    let page = Page { items, more: arguments.option("more").is_some(), txns };
    Ok(if indexes.len() == 1 { Reply::Scan(page) } else { Reply::ScanMany(MergedPage { page, indexes }) })
}

fn describe(operation: &Operation) -> String {
    let (Scan { prefix, after, limit, values, txns, .. }, partitions) = match operation {
        Operation::Scan { scan, .. } => (scan, String::new()),
        Operation::ScanMany { scan, partitions, .. } => (scan, format!(" in {} partitions", partitions.len())),
        Operation::Get { key, .. } => return format!("get {}", key.bytes().escape_ascii()),
        other => return format!("{other:?}"),
    };
    let TxnQuery { within_us, after_index, pause_us } = txns.unwrap_or_default();
    let query = match after_index {
        Some(u64::MAX) => "end of the pause".to_owned(),
        Some(index) => format!("prepared after {index}"),
        None => format!("ended within {:?}", Duration::from_micros(within_us)),
    };
    let after = after.as_ref().map(|after| format!(" after {}", after.escape_ascii())).unwrap_or_default();
    let (what, pause) = (if *values { "values" } else { "keys" }, if pause_us > 0 { ", pause" } else { "" });
    format!("{limit} {what} of {}{after}{partitions}, {query}{pause}", prefix.escape_ascii())
}

fn bytes(text: &str) -> Bytes {
    text.to_owned().into()
}

fn item(value: &str) -> Item {
    Item { version: 1, value: bytes(value), ttl_ms: None }
}
