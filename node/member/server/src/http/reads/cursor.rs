//! The pagination cursor of listings.
//!
//! ```text
//! base64url, no padding:  1 byte version = 1 │ 8 bytes checksum │ last name of the page
//! at a standby:           1 byte version = 2 │ 8 bytes checksum │ 8 bytes id of the point │ last name of the page
//! in a snapshot:          1 byte version = 3 │ 8 bytes checksum │ 8 bytes id of the moment │ 2 bytes number of the listing │
//!                         2 bytes count of the moment's listings │ last name of the page
//! checksum = first 8 bytes of SHA-256(listing ‖ cluster ‖ length of prefix (8 bytes, little-endian) ‖ prefix ‖ the rest)
//! ```
//!
//! The checksum is not a secret. It detects truncated cursors, and cursors of another store, listing or prefix.

use annulus_core::id::{ClusterId, MomentId};
use annulus_core::partition::MAX_KEY_BYTES;
use annulus_http::{Kind, Problem};
use base64::Engine;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use bytes::{Buf, Bytes};
use sha2::{Digest, Sha256};

use crate::http::state::snapshots::Snapshot;

const VERSION: u8 = 1;
const WITH_POINT: u8 = 2;
const WITH_SNAPSHOT: u8 = 3;

/// The state that the next page reads.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Source {
    Current,
    /// The point of a standby.
    Point(MomentId),
    Snapshot(Snapshot),
}

/// Encodes the cursor of a page that ends with `last`.
pub(super) fn write(listing: &str, cluster: ClusterId, prefix: &[u8], last: &[u8], source: Source) -> String {
    let (version, mut rest) = match source {
        Source::Current => (VERSION, Vec::new()),
        Source::Point(id) => (WITH_POINT, id.0.to_le_bytes().to_vec()),
        Source::Snapshot(Snapshot { moment, listing, listings }) => {
            (WITH_SNAPSHOT, [&moment.0.to_le_bytes()[..], &listing.to_le_bytes(), &listings.to_le_bytes()].concat())
        }
    };
    rest.extend_from_slice(last);
    URL_SAFE_NO_PAD.encode([&[version][..], &checksum(listing, cluster, prefix, &rest), &rest].concat())
}

/// Decodes a cursor into the last name of the previous page, and the source of that page.
pub(super) fn read(listing: &str, cluster: ClusterId, prefix: &[u8], cursor: &str) -> Result<(Bytes, Source), Problem> {
    let last = URL_SAFE_NO_PAD.decode(cursor).ok().and_then(|bytes| {
        let (version, rest) = bytes.split_first()?;
        let (sum, rest) = rest.split_at_checked(8)?;
        let mut last = rest;
        let source = match *version {
            VERSION => Source::Current,
            WITH_POINT => Source::Point(MomentId(last.try_get_u64_le().ok()?)),
            WITH_SNAPSHOT => Source::Snapshot(Snapshot {
                moment: Some(MomentId(last.try_get_u64_le().ok()?)).filter(|id| id.is_of_listings())?,
                listing: last.try_get_u16_le().ok()?,
                listings: last.try_get_u16_le().ok()?,
            }),
            _ => return None,
        };
        let fits = (1..=MAX_KEY_BYTES).contains(&last.len()) && last.starts_with(prefix);
        (sum == checksum(listing, cluster, prefix, rest) && fits).then(|| (Bytes::copy_from_slice(last), source))
    });
    last.ok_or_else(|| {
        let detail = "`cursor` was not issued by this store for this prefix; start again without a cursor";
        Problem::new(Kind::InvalidCursor, detail).with("parameter", "cursor")
    })
}

fn checksum(listing: &str, cluster: ClusterId, prefix: &[u8], last: &[u8]) -> [u8; 8] {
    let mut hash = Sha256::new();
    hash.update(listing);
    hash.update(cluster.0);
    hash.update((prefix.len() as u64).to_le_bytes());
    hash.update(prefix);
    hash.update(last);
    hash.finalize()[..8].try_into().expect("a SHA-256 digest has 32 bytes")
}

#[cfg(test)]
mod tests {
    use super::*;

    const CLUSTER: ClusterId = ClusterId([7; 16]);
    const KEYS: &str = "annulus cursor";

    #[test]
    fn a_cursor_round_trips() {
        for last in [&b"a/1"[..], b"a/", &[b"a/".to_vec(), vec![0xff; 4094]].concat()] {
            let snapshot = Snapshot { moment: MomentId::of_listings(6), listing: 1, listings: 2 };
            for point in [Source::Current, Source::Point(MomentId(6)), Source::Snapshot(snapshot)] {
                let cursor = write(KEYS, CLUSTER, b"a/", last, point);
                assert_eq!(read(KEYS, CLUSTER, b"a/", &cursor).unwrap(), (Bytes::copy_from_slice(last), point));
            }
        }
    }

    #[test]
    fn altered_truncated_and_foreign_cursors_are_rejected() {
        let cursor = write(KEYS, CLUSTER, b"a/", b"a/1", Source::Current);
        assert!(read(KEYS, CLUSTER, b"a", &cursor).is_err(), "another prefix");
        assert!(read(KEYS, CLUSTER, b"", &cursor).is_err(), "no prefix");
        assert!(read(KEYS, ClusterId([8; 16]), b"a/", &cursor).is_err(), "another store");
        assert!(read("annulus lock cursor", CLUSTER, b"a/", &cursor).is_err(), "another listing");
        assert!(
            read(KEYS, CLUSTER, b"a/", &write(KEYS, CLUSTER, b"a/", b"b/1", Source::Current)).is_err(),
            "a key outside the prefix"
        );
        assert!(read(KEYS, CLUSTER, b"", &write(KEYS, CLUSTER, b"", b"", Source::Current)).is_err(), "no key");
        let of_backup = Source::Snapshot(Snapshot { moment: MomentId(6), listing: 0, listings: 1 });
        assert!(read(KEYS, CLUSTER, b"", &write(KEYS, CLUSTER, b"", b"a", of_backup)).is_err(), "another moment");
        for at in 0..cursor.len() {
            let mut forged = cursor.clone().into_bytes();
            forged[at] = if forged[at] == b'A' { b'B' } else { b'A' };
            let forged = String::from_utf8(forged).unwrap();
            assert!(read(KEYS, CLUSTER, b"a/", &forged).is_err(), "{forged}");
            assert!(read(KEYS, CLUSTER, b"a/", &cursor[..at]).is_err(), "{at}");
        }
        assert!(read(KEYS, CLUSTER, b"a/", "not base64!").is_err());
    }
}
