//! Reads the files of real etcds, intact and damaged. `tests/fixtures/make.py` creates them.

use std::cell::RefCell;
use std::fs;
use std::io::{self, Cursor, Read, Seek, SeekFrom};

use proptest::collection::vec;
use proptest::prelude::*;
use proptest::sample::{Index, select};
use sha2::{Digest, Sha256};

use crate::page::{BRANCH, HEADER_BYTES, Header, LEAF};
use crate::{Error, KeyValue, Snapshot};

const FIXTURES: &[&str] = &["3.4", "3.5", "3.6", "bumped", "compacted"];
const PAGE_BYTES: usize = 4096;

fn fixture(file: &str) -> Vec<u8> {
    fs::read(format!("{}/tests/fixtures/{file}", env!("CARGO_MANIFEST_DIR"))).unwrap()
}

fn without_checksum(name: &str) -> Vec<u8> {
    let file = fixture(&format!("{name}.db"));
    file[..file.len() - 32].to_vec()
}

/// Lists the content of a file, as `make.py` does for an etcd.
fn list(file: &[u8]) -> Result<String, Error> {
    let hex = |bytes: &[u8]| String::from_iter(bytes.iter().map(|byte| format!("{byte:02x}")));
    let mut snapshot = Snapshot::open(Cursor::new(file))?;
    let mut items = snapshot.keys().collect::<Result<Vec<_>, _>>()?;
    items.sort_by(|a, b| a.key.cmp(&b.key));
    assert!(items.len() as u64 == snapshot.key_count() && items.iter().all(|item| snapshot.contains(&item.key)));
    let mut text = format!("revision {}\n", snapshot.revision());
    text.extend(snapshot.lease_ttls_s().iter().map(|(id, ttl_s)| format!("lease {id} {ttl_s}\n")));
    for KeyValue { key, create_revision, mod_revision, version, value, lease } in items {
        let (key, value) = (hex(&key), hex(&Sha256::digest(value)[..4]));
        text += &format!("key {key} {create_revision} {mod_revision} {version} {lease} {value}\n");
    }
    Ok(text)
}

fn error(file: &[u8]) -> String {
    list(file).unwrap_err().to_string()
}

/// Returns the positions of the pages of one kind, including free ones.
fn pages(file: &[u8], kind: u16) -> Vec<usize> {
    let has_kind = |start: &usize| {
        let header = Header::decode(file[*start..].first_chunk().unwrap());
        header.kind == kind && header.id == (start / PAGE_BYTES) as u64
    };
    (0..file.len()).step_by(PAGE_BYTES).filter(has_kind).collect()
}

#[test]
fn a_file_has_the_content_of_its_etcd() {
    for name in FIXTURES {
        let expected = if name.starts_with('3') { "filled" } else { name };
        let expected = String::from_utf8(fixture(&format!("{expected}.txt"))).unwrap();
        let member_file = [without_checksum(name), vec![0; 3 * PAGE_BYTES]].concat();
        for (file, has_checksum) in [(fixture(&format!("{name}.db")), true), (member_file, false)] {
            assert_eq!(list(&file).unwrap(), expected, "{name}");
            assert_eq!(Snapshot::open(Cursor::new(file)).unwrap().has_checksum(), has_checksum);
        }
    }
}

#[test]
fn an_error_names_the_damage() {
    let mut file = fixture("3.6.db");
    assert_eq!(error(b""), "the file is not a snapshot of etcd");
    assert_eq!(error(&[b'x'; 5000]), "the file is not a snapshot of etcd");
    assert_eq!(error(&file[..8192]), format!("the file is damaged: it ends after 8192 of {} bytes", file.len() - 32));
    assert!(error(&file[..file.len() - 1]).ends_with("neither a complete page nor a checksum"));
    file[10_000] ^= 1;
    assert!(error(&file).ends_with("does not match its SHA-256 checksum"));
    file[PAGE_BYTES + 40] ^= 1;
    assert!(error(&file).ends_with("the meta page at byte 4096 is invalid"));
}

#[test]
fn a_newer_format_is_rejected() {
    let mut file = without_checksum("3.6");
    while let Some(start) = file.windows(19).position(|bytes| bytes == b"storageVersion3.6.0") {
        file[start + 16] = b'7';
    }
    assert_eq!(error(&file), "the file is not supported: it is from etcd 3.7, and the newest known format is 3.6");
}

#[test]
fn a_cycle_of_pages_is_damage() {
    let mut file = without_checksum("3.5");
    for start in pages(&file, BRANCH) {
        file.copy_within(start..start + 8, start + HEADER_BYTES + 8);
    }
    assert!(error(&file).ends_with("is not part of a valid tree"));
}

/// A file that the test can replace while it is open.
struct Shared<'a>(&'a RefCell<Cursor<Vec<u8>>>);

impl Read for Shared<'_> {
    fn read(&mut self, bytes: &mut [u8]) -> io::Result<usize> {
        self.0.borrow_mut().read(bytes)
    }
}

impl Seek for Shared<'_> {
    fn seek(&mut self, position: SeekFrom) -> io::Result<u64> {
        self.0.borrow_mut().seek(position)
    }
}

#[test]
fn a_change_between_the_passes_is_an_error() {
    let (original, other) = (without_checksum("3.5"), without_checksum("compacted"));
    let with_other_meta_pages = [&other[..2 * PAGE_BYTES], &original[2 * PAGE_BYTES..]].concat();
    for changed in [with_other_meta_pages, original[..2 * PAGE_BYTES].to_vec()] {
        let file = RefCell::new(Cursor::new(original.clone()));
        let mut snapshot = Snapshot::open(Shared(&file)).unwrap();
        file.replace(Cursor::new(changed));
        assert!(matches!(snapshot.keys().last(), Some(Err(Error::Changed))));
    }
}

proptest! {
    #[test]
    fn a_snapshot_with_a_flipped_bit_is_rejected(name in select(FIXTURES), at: Index, bit in 0..8u8) {
        let mut file = fixture(&format!("{name}.db"));
        *at.get_mut(&mut file) ^= 1u8 << bit;
        prop_assert!(list(&file).is_err());
    }

    #[test]
    fn a_truncated_file_is_rejected(name in select(FIXTURES), length: Index, unit in select(&[1, 32, PAGE_BYTES])) {
        let file = without_checksum(name);
        prop_assert!(list(&file[..length.index(file.len()) / unit * unit]).is_err());
    }
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(2000))]

    /// Most changes hit the headers and the elements, because those have the lengths and the references.
    #[test]
    fn damage_without_a_checksum_causes_no_panic(
        name in select(FIXTURES),
        changes in vec((any::<Index>(), prop_oneof![0..32usize, 0..400usize, 0..PAGE_BYTES], any::<u8>()), 1..4),
    ) {
        let mut file = without_checksum(name);
        let starts = [pages(&file, BRANCH), pages(&file, LEAF)].concat();
        for (page, offset, byte) in changes {
            file[page.get(&starts) + offset] = byte;
        }
        // A file that passes the first pass also passes the second one.
        prop_assert!(!matches!(list(&file), Err(Error::Read(_) | Error::Changed)));
    }
}
