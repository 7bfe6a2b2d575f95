//! Finds the state that an etcd has after it is restored from a snapshot.
//!
//! The file has changes in the order of their revisions. The first pass checks them, and notes the last put of each key. The
//! second pass returns these puts. So nothing is sorted, and the memory for a key does not depend on its size.

use std::collections::BTreeMap;
use std::io::{Read, Seek};

use sha2::{Digest, Sha256};

use crate::buckets::{self, Change, KeyValue, Role, User};
use crate::database::{Cursor, Database, Entry, Node, invalid};
use crate::error::Error;

/// The newest release of etcd whose records are known.
const NEWEST_VERSION: (u32, u32) = (3, 6);

/// The first half of a key's SHA-256.
type KeyHash = [u8; 16];

/// A snapshot that was checked. It needs about 40 bytes of memory for each key and lease.
pub struct Snapshot<R> {
    database: Database<R>,
    changes: Node,
    /// The position in the file of the last put of each existing key.
    puts: BTreeMap<KeyHash, u64>,
    lease_ttls_s: BTreeMap<i64, u64>,
    revision: u64,
}

impl<R: Read + Seek> Snapshot<R> {
    /// Reads and checks the whole file.
    pub fn open(file: R) -> Result<Self, Error> {
        let mut database = Database::open(file)?;
        let mut bucket = |name| match database.bucket(name) {
            Ok(root) => root.ok_or(Error::OtherFormat),
            Err(error) => database.check_unchanged().and(Err(error)),
        };
        let (meta, leases, changes) = (bucket(buckets::META)?, bucket(buckets::LEASE)?, bucket(buckets::KEY)?);
        // An etcd without changes is at revision 1.
        let mut snapshot =
            Self { database, changes, puts: BTreeMap::new(), lease_ttls_s: BTreeMap::new(), revision: 1 };
        let read =
            snapshot.read_meta(meta).and_then(|()| snapshot.read_leases(leases)).and_then(|()| snapshot.read_changes());
        // A running etcd reuses pages, which looks like damage.
        snapshot.database.check_unchanged().and(read).map(|()| snapshot)
    }

    /// Returns whether the file has a checksum. Without one, damage within a key or a value is not detected.
    pub fn has_checksum(&self) -> bool {
        self.database.has_checksum()
    }

    /// Returns the current revision.
    pub fn revision(&self) -> u64 {
        self.revision
    }

    /// Returns the granted TTL of each lease by its id. It is at most 9,000,000,000 seconds.
    pub fn lease_ttls_s(&self) -> &BTreeMap<i64, u64> {
        &self.lease_ttls_s
    }

    /// Returns the number of existing keys.
    pub fn key_count(&self) -> u64 {
        self.puts.len() as u64
    }

    /// Returns whether a key exists.
    pub fn contains(&self, key: &[u8]) -> bool {
        self.puts.contains_key(&hash(key))
    }

    /// Reads the existing keys, in the order of their last puts. They are complete only if no item is an error.
    pub fn keys(&mut self) -> impl Iterator<Item = Result<KeyValue, Error>> {
        let (mut cursor, mut unread) = (Some(self.database.cursor(self.changes)), self.key_count());
        std::iter::from_fn(move || {
            let last = match self.next_key(cursor.as_mut()?) {
                Ok(Some(item)) => {
                    unread = unread.wrapping_sub(1);
                    return Some(Ok(item));
                }
                Ok(None) if unread == 0 => self.database.check_unchanged(),
                Err(error @ Error::Read(_)) => Err(error),
                // The first pass has found no damage.
                Ok(None) | Err(_) => Err(Error::Changed),
            };
            cursor = None;
            last.err().map(Err)
        })
    }

    /// Reads the users and the roles.
    pub fn users_and_roles(&mut self) -> Result<(Vec<User>, Vec<Role>), Error> {
        Ok((self.read_all(buckets::USERS)?, self.read_all(buckets::ROLES)?))
    }

    fn read_all<M: prost::Message + Default>(&mut self, bucket: &str) -> Result<Vec<M>, Error> {
        let Some(root) = self.database.bucket(bucket)? else { return Ok(Vec::new()) };
        let (mut cursor, mut all) = (self.database.cursor(root), Vec::new());
        while let Some(Entry { value, start, .. }) = self.database.next(&mut cursor)? {
            all.push(M::decode(value).map_err(|_| invalid("user or role", start))?);
        }
        Ok(all)
    }

    fn next_key(&mut self, cursor: &mut Cursor) -> Result<Option<KeyValue>, Error> {
        while let Some(Entry { key, value, start, .. }) = self.database.next(cursor)? {
            if let (_, Change::Put(item)) = buckets::decode_change(&key, value).ok_or(Error::Changed)?
                && self.puts.get(&hash(&item.key)) == Some(&start)
            {
                return Ok(Some(item));
            }
        }
        Ok(None)
    }

    fn read_meta(&mut self, root: Node) -> Result<(), Error> {
        let mut cursor = self.database.cursor(root);
        while let Some(Entry { key, value, start, .. }) = self.database.next(&mut cursor)? {
            match &key[..] {
                // A compaction can remove the last change, if that is a deletion.
                buckets::SCHEDULED_COMPACTION | buckets::FINISHED_COMPACTION => {
                    let revision = buckets::decode_revision(&value).ok_or_else(|| invalid("revision", start))?;
                    self.revision = self.revision.max(revision);
                }
                buckets::STORAGE_VERSION => {
                    let (major, minor) = buckets::decode_version(&value).ok_or_else(|| invalid("version", start))?;
                    if (major, minor) > NEWEST_VERSION {
                        let (newest_major, newest_minor) = NEWEST_VERSION;
                        return Err(Error::Unsupported(format!(
                            "it is from etcd {major}.{minor}, and the newest known format is {newest_major}.{newest_minor}"
                        )));
                    }
                }
                _ => {}
            }
        }
        Ok(())
    }

    fn read_leases(&mut self, root: Node) -> Result<(), Error> {
        let mut cursor = self.database.cursor(root);
        while let Some(Entry { key, value, start, .. }) = self.database.next(&mut cursor)? {
            let lease = buckets::decode_lease(&key, value).ok_or_else(|| invalid("lease", start))?;
            self.lease_ttls_s.insert(lease.id, lease.ttl_s);
        }
        Ok(())
    }

    fn read_changes(&mut self) -> Result<(), Error> {
        let mut cursor = self.database.cursor(self.changes);
        while let Some(Entry { key, value, start, .. }) = self.database.next(&mut cursor)? {
            let (revision, change) = buckets::decode_change(&key, value).ok_or_else(|| invalid("change", start))?;
            self.revision = self.revision.max(revision);
            match change {
                Change::Put(item) => _ = self.puts.insert(hash(&item.key), start),
                Change::Deletion { key } => _ = self.puts.remove(&hash(&key)),
                Change::Bump => {}
            }
        }
        Ok(())
    }
}

fn hash(key: &[u8]) -> KeyHash {
    *Sha256::digest(key).first_chunk().expect("a SHA-256 has 32 bytes")
}
