//! Compares the declared encodings with the handwritten ones, which the modules named `old` contain.
//!
//! The old decoders generate the inputs: their reader invents each field that they ask for. So the inputs follow the old
//! grammar, and do not depend on the declarations. A comparison fails unless its valid values have all rows of its enums.
//! With `--nocapture`, it prints the lines of `tests/fixtures/pinned`, which only the old code produces.

use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Debug;
use std::panic::Location;

use annulus_types::id::{ClusterId, MemberId};
use annulus_types::key::{Key, MAX_TTL_MS, MAX_VALUE_BYTES};
use annulus_types::record::{self, Content, Record};
use annulus_types::tally::Tally;
use bytes::Bytes;

use crate::codec::pinned::{Examples, read_all, written};
use crate::codec::{self, Codec, Error, Result, Writer};
use crate::map::{Map, Member, MemberState};
use crate::request::codec::old as requests;
use crate::request::{Operation, Reply};
use crate::{frame, map, partition, recovery, wal};

type Site = &'static Location<'static>;
/// A place in the old code, a related place, and what was read there.
type Feature = (Site, Site, u16);

const NUMBERS: [u64; 14] =
    [0, 1, 499, 500, 1000, 1001, 4095, 4096, 86_400_000, 86_400_001, MAX_TTL_MS, MAX_TTL_MS + 1, 1 << 63, u64::MAX];
const LENGTHS: [usize; 13] = [0, 64, 65, 253, 254, 255, 256, 512, 513, 4096, 4097, 32_768, 32_769];

#[derive(Default)]
struct Generator {
    seed: u64,
    is_active: bool,
    /// Whether this input has values at and beyond the limits.
    is_extreme: bool,
    counter: u64,
    bytes: Vec<u8>,
    features: BTreeSet<Feature>,
    flags: Vec<(Site, bool)>,
    /// Ids after which the decoder has continued.
    accepted: BTreeMap<Site, Vec<u8>>,
    visits: BTreeMap<Site, usize>,
    last_id: Option<(Site, u8)>,
    rejections: BTreeSet<Site>,
}

thread_local! { static GENERATOR: RefCell<Generator> = RefCell::default(); }

impl Generator {
    fn below(&mut self, limit: usize) -> usize {
        self.seed = self.seed.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1_442_695_040_888_963_407);
        (self.seed >> 33) as usize % limit
    }

    fn extreme(&mut self, one_in: usize) -> bool {
        self.is_extreme && self.bytes.len() < 200 && self.below(one_in) == 0
    }

    fn accept(&mut self) {
        if let Some((site, id)) = self.last_id.take() {
            let ids = self.accepted.entry(site).or_default();
            if !ids.contains(&id) {
                ids.push(id);
            }
        }
    }

    fn id(&mut self, site: Site) -> u8 {
        let known = self.accepted.get(site).map_or(0, Vec::len);
        let visits = self.visits.entry(site).or_default();
        *visits += 1;
        // The first visits try each id, so that rare places also find all of theirs.
        let id = if *visits <= 36 {
            (*visits - 1) as u8
        } else if known == 0 || (self.bytes.len() < 300 && self.below(8) == 0) {
            let limit = [6, 16, 36][self.below(3)];
            self.below(limit) as u8
        } else {
            let at = self.below(known);
            self.accepted[site][at]
        };
        self.last_id = Some((site, id));
        id
    }

    fn number(&mut self, base: u64) -> u64 {
        if self.extreme(4) { NUMBERS[self.below(NUMBERS.len())] } else { base + self.counter }
    }

    fn string(&mut self) -> Vec<u8> {
        if self.extreme(400) {
            prefixed(&vec![b'v'; MAX_VALUE_BYTES + self.below(2)])
        } else if self.extreme(5) {
            prefixed(&vec![b'a'; LENGTHS[self.below(LENGTHS.len())]])
        } else {
            prefixed(&[b'a' + (self.counter % 26) as u8])
        }
    }
}

fn below(limit: usize) -> usize {
    GENERATOR.with_borrow_mut(|it| it.below(limit))
}

fn prefixed(bytes: &[u8]) -> Vec<u8> {
    [&(bytes.len() as u32).to_le_bytes()[..], bytes].concat()
}

/// The reader of the old code.
pub(crate) struct Reader {
    inner: codec::Reader,
    what: &'static str,
    generates: bool,
}

impl Reader {
    pub(crate) fn new(bytes: Bytes, what: &'static str) -> Self {
        let generates = bytes.is_empty() && GENERATOR.with_borrow(|it| it.is_active);
        Self { inner: codec::Reader::new(bytes, what), what, generates }
    }

    #[track_caller]
    fn field(&mut self, invent: impl FnOnce(&mut Generator, Site) -> (Vec<u8>, u16)) -> &mut codec::Reader {
        let site = Location::caller();
        if self.generates {
            GENERATOR.with_borrow_mut(|it| {
                it.accept();
                it.counter += 1;
                let (bytes, class) = invent(it, site);
                it.features.insert((site, site, class));
                it.bytes.extend_from_slice(&bytes);
                self.inner = codec::Reader::new(bytes.into(), self.what);
            });
        }
        &mut self.inner
    }

    #[track_caller]
    pub(crate) fn u8(&mut self) -> Result<u8> {
        self.field(|it, site| {
            let id = it.id(site);
            (vec![id], id.into())
        })
        .u8()
    }

    /// Reads a byte whose values need no examples of their own.
    #[track_caller]
    pub(crate) fn any_u8(&mut self) -> Result<u8> {
        self.field(|it, site| (vec![it.id(site)], 0)).u8()
    }

    #[track_caller]
    pub(crate) fn version(&mut self, known: u8) -> Result<u8> {
        self.field(|it, site| {
            let id = it.id(site);
            (vec![id], id.into())
        })
        .version(known)
    }

    #[track_caller]
    pub(crate) fn u16(&mut self) -> Result<u16> {
        self.field(|it, _| {
            let number = [it.below(17), it.below(2200), 2047][it.below(3)] as u16;
            (number.to_le_bytes().into(), (number == 2047).into())
        })
        .u16()
    }

    #[track_caller]
    pub(crate) fn u32(&mut self) -> Result<u32> {
        self.field(|it, _| ((it.number(0) as u32).to_le_bytes().into(), 0)).u32()
    }

    #[track_caller]
    pub(crate) fn u64(&mut self) -> Result<u64> {
        self.field(|it, _| (it.number(500).to_le_bytes().into(), 0)).u64()
    }

    /// Neighbouring flags get an example in which they differ, so that the examples show their order.
    #[track_caller]
    pub(crate) fn bool(&mut self) -> Result<bool> {
        self.field(|it, site| {
            let flag = it.below(2) == 1;
            let others = it.flags.iter().filter(|(other, value)| {
                *value != flag && other.file() == site.file() && other.line().abs_diff(site.line()) < 4
            });
            it.features.extend(others.map(|(other, _)| (site, *other, 1)));
            it.flags.push((site, flag));
            (vec![flag.into()], flag.into())
        })
        .bool()
    }

    #[track_caller]
    pub(crate) fn bytes(&mut self) -> Result<Bytes> {
        self.field(|it, _| (it.string(), 0)).bytes()
    }

    #[track_caller]
    pub(crate) fn text(&mut self) -> Result<String> {
        self.field(|it, _| (it.string(), 0)).text()
    }

    #[track_caller]
    pub(crate) fn raw(&mut self, length: usize) -> Result<Bytes> {
        self.field(|_, _| (vec![7; length], 0)).raw(length)
    }

    pub(crate) fn map_bytes(&mut self) -> Result<Bytes> {
        self.field(|_, _| {
            let [name, zone, client_address, peer_address, admin_address] =
                ["m", "z", "m:1", "m:2", "m:3"].map(String::from);
            let (id, state) = (MemberId::new(9).unwrap(), MemberState::Active);
            let member = Member { id, name, zone, client_address, peer_address, admin_address, weight: 100, state };
            let map = Map { level: 4, ..Map::bootstrap(ClusterId([7; 16]), 1, 1, vec![member]).unwrap() };
            (prefixed(&map.old_encode()), 0)
        })
        .bytes()
    }

    pub(crate) fn record_bytes(&mut self) -> Result<Bytes> {
        self.field(|it, _| {
            let content = Some(Content { version: it.counter, deadline_ms: None, value: "v".into() });
            (prefixed(&record::encode(&[Record { key: Key::new("k".into()).unwrap(), content }])), 0)
        })
        .bytes()
    }

    #[track_caller]
    pub(crate) fn option<T>(&mut self, read: impl FnOnce(&mut Self) -> Result<T>) -> Result<Option<T>> {
        let is_present = self
            .field(|it, _| {
                let flag = it.below(2) as u8;
                (vec![flag], flag.into())
            })
            .bool()?;
        if is_present { read(self).map(Some) } else { Ok(None) }
    }

    #[track_caller]
    pub(crate) fn list<T>(&mut self, mut read: impl FnMut(&mut Self) -> Result<T>) -> Result<Vec<T>> {
        let count = self
            .field(|it, _| {
                let count = if it.extreme(12) {
                    127 + it.below(3)
                } else if it.bytes.len() > 400 {
                    0
                } else {
                    [0, 0, 1, 1, 2][it.below(5)]
                };
                ((count as u32).to_le_bytes().into(), (count > 0).into())
            })
            .u32()?;
        if !self.generates {
            self.inner.need(count as usize)?;
        }
        (0..count).map(|_| read(self)).collect()
    }

    #[track_caller]
    pub(crate) fn out_of_range(&self) -> Error {
        let site = Location::caller();
        GENERATOR.with_borrow_mut(|it| it.rejections.insert(site));
        self.inner.out_of_range()
    }

    pub(crate) fn unknown(&self, id: u8) -> Error {
        self.inner.unknown(id)
    }

    pub(crate) fn end(self) -> Result<()> {
        self.inner.end()
    }
}

pub(crate) fn read_member(reader: &mut Reader) -> Result<MemberId> {
    let number = reader.u64()?;
    MemberId::new(number).ok_or_else(|| reader.out_of_range())
}

pub(crate) fn write_tally(writer: &mut Writer, tally: Tally) {
    writer.u64(tally.count);
    writer.u64(tally.hash);
}

pub(crate) fn read_tally(reader: &mut Reader) -> Result<Tally> {
    Ok(Tally::new(reader.u64()?, reader.u64()?))
}

fn old_read_all<T>(bytes: Bytes, read: fn(&mut Reader) -> Result<T>) -> Result<T> {
    let mut reader = Reader::new(bytes, "example");
    let value = read(&mut reader)?;
    reader.end().map(|()| value)
}

/// Returns truncated, mutated, extended and random inputs.
fn damaged(bytes: &Bytes) -> Vec<Bytes> {
    let byte = || [0, 1, below(36), below(256)][below(4)] as u8;
    let mut inputs = vec![[&bytes[..], &[byte()]].concat().into(), (0..below(40)).map(|_| byte()).collect()];
    for _ in 0..3 {
        let (mut changed, start) = (bytes.to_vec(), bytes.slice(..below(bytes.len())));
        changed[below(bytes.len())] = byte();
        let changed = Bytes::from(changed);
        inputs.extend([start, changed.slice(..below(bytes.len())), changed]);
    }
    inputs
}

/// Compares the formats of one fixture.
pub(crate) struct Comparison {
    fixture: &'static str,
    cases: usize,
    /// The shortest example with each feature, and all features of that example.
    shortest: BTreeMap<Feature, (usize, String, BTreeSet<Feature>)>,
    /// Decodes valid inputs again, so that rejected ones do not count for the rows.
    replays: Vec<Box<dyn Fn()>>,
}

impl Comparison {
    pub(crate) fn new(fixture: &'static str, cases: usize) -> Self {
        Self { fixture, cases, shortest: BTreeMap::new(), replays: Vec::new() }
    }

    pub(crate) fn record<T: Debug + PartialEq>(
        mut self,
        format: &str,
        old_encode: impl Fn(&T) -> Bytes,
        old_decode: impl Fn(Bytes) -> Result<T>,
        encode: impl Fn(&T) -> Bytes,
        decode: impl Fn(Bytes) -> Result<T> + Copy + 'static,
    ) -> Self {
        let (mut inputs, mut values) = (0, 0);
        let mut compare = |bytes: Bytes| {
            let old = old_decode(bytes.clone());
            assert_eq!(decode(bytes.clone()), old, "{format} {bytes:x}");
            inputs += 1;
            if let Ok(value) = old {
                assert_eq!(encode(&value), old_encode(&value), "{value:?}");
                values += 1;
            }
        };
        let factor = if matches!(format, "operation" | "reply" | "entry" | "item") { 40 } else { 1 };
        for case in 0..self.cases * factor {
            let is_extreme = case % 2 == 1;
            GENERATOR.with_borrow_mut(|it| {
                (it.is_active, it.is_extreme, it.counter, it.last_id) = (true, is_extreme, 0, None)
            });
            let value = old_decode(Bytes::new());
            let (bytes, features) = GENERATOR.with_borrow_mut(|it| {
                if value.is_ok() {
                    it.accept();
                }
                it.is_active = false;
                it.flags.clear();
                (Bytes::from(std::mem::take(&mut it.bytes)), std::mem::take(&mut it.features))
            });
            compare(bytes.clone());
            if bytes.len() < 2000 {
                damaged(&bytes).into_iter().for_each(&mut compare);
            }
            let (Ok(value), false) = (value, is_extreme) else { continue };
            let is_written = old_encode(&value) == bytes;
            let cost = bytes.len() + if is_written { 0 } else { 10_000 };
            let improved: Vec<_> =
                features.iter().filter(|it| self.shortest.get(it).is_none_or(|best| cost < best.0)).collect();
            if !improved.is_empty() {
                let line = format!("{format} {}{bytes:x} {value:?}", if is_written { "" } else { "~" });
                self.shortest.extend(improved.into_iter().map(|it| (*it, (cost, line.clone(), features.clone()))));
                (0..bytes.len()).for_each(|length| compare(bytes.slice(..length)));
                self.replays.push(Box::new(move || assert!(decode(bytes.clone()).is_ok())));
            }
        }
        println!("\ncompared {format} {inputs} inputs {values} values");
        self
    }

    pub(crate) fn value<T: Debug + PartialEq + 'static>(
        self,
        format: &str,
        old_write: fn(&mut Writer, &T),
        old_read: fn(&mut Reader) -> Result<T>,
        write: fn(&mut Writer, &T),
        read: fn(&mut codec::Reader) -> Result<T>,
    ) -> Self {
        self.record(
            format,
            |value| written(|writer| old_write(writer, value)),
            |bytes| old_read_all(bytes, old_read),
            |value| written(|writer| write(writer, value)),
            move |bytes| read_all(bytes, read),
        )
    }

    pub(crate) fn finish(self) {
        let mut examples: Vec<_> = self.shortest.values().collect::<BTreeSet<_>>().into_iter().collect();
        for at in (0..examples.len()).rev() {
            let is_shared = |feature| {
                examples
                    .iter()
                    .filter(|it| (it.0 < 10_000 || examples[at].0 >= 10_000) && it.2.contains(feature))
                    .count()
                    > 1
            };
            if examples[at].2.iter().all(is_shared) {
                examples.remove(at);
            }
        }
        examples.iter().for_each(|example| println!("pinned {} {}", self.fixture, example.1));
        self.shortest.keys().for_each(|feature| println!("reached {}", feature.0));
        GENERATOR.with_borrow(|it| it.rejections.iter().for_each(|site| println!("reached {site}")));
        let rows = Examples::new("");
        self.replays.iter().for_each(|replay| replay());
        rows.finish();
    }
}

#[test]
fn messages_and_entries_are_the_same() {
    let old_wal = |groups: &Vec<_>| written(|writer| wal::old::write_groups(writer, groups));
    let new_wal = |groups: &Vec<_>| written(|writer| wal::write_groups(writer, groups));
    Comparison::new("messages", 5000)
        .value("operation", requests::write_operation, requests::read_operation, Operation::write, Operation::read)
        .value("reply", requests::write_reply, requests::read_reply, Reply::write, Reply::read)
        .value("item", frame::old::write_item, frame::old::read_item, frame::Item::write, frame::Item::read)
        .record(
            "entry",
            partition::Entry::old_encode,
            partition::Entry::old_decode,
            partition::Entry::encode,
            partition::Entry::decode,
        )
        .record(
            "map-entry",
            map::change::Entry::old_encode,
            map::change::Entry::old_decode,
            map::change::Entry::encode,
            map::change::Entry::decode,
        )
        .record(
            "recovery",
            recovery::Request::old_encode,
            recovery::Request::old_decode,
            recovery::Request::encode,
            recovery::Request::decode,
        )
        .record(
            "survey",
            recovery::Survey::old_encode,
            recovery::Survey::old_decode,
            recovery::Survey::encode,
            recovery::Survey::decode,
        )
        .record("wal", old_wal, |bytes| wal::old::read_groups(bytes, 2), new_wal, |bytes| wal::read_groups(bytes, 2))
        .record("wal-1", old_wal, |bytes| wal::old::read_groups(bytes, 1), new_wal, |bytes| wal::read_groups(bytes, 1))
        .finish();
}

#[test]
fn the_limit_of_nesting_is_the_same() {
    use partition::keyspace::{Action, Command, Name, Request, Txn};
    let around = |then| Txn { comparisons: Vec::new(), then, otherwise: Vec::new() };
    let mut txn = around(Vec::new());
    for depth in 1..140 {
        txn = around(vec![Action::Txn(around(Vec::new())), Action::Txn(txn)]);
        let operation = Operation::Keyspace(Request::Write(Name::DEFAULT, Command::Txn(txn.clone())));
        let bytes = written(|writer| requests::write_operation(writer, &operation));
        let old = old_read_all(bytes.clone(), requests::read_operation);
        assert_eq!(old.is_ok(), depth <= 128);
        assert_eq!(read_all(bytes, Operation::read), old);
    }
}
