//! The header of a repository, and the keys that are derived from its salt.

use bytes::{Buf, BufMut, Bytes};
use ring::{aead, digest, hkdf, hmac};

use crate::error::Error;
use crate::object::HEADER;
use crate::storage::Storage;

const MAGIC: &[u8; 8] = b"ANNULUSB";
/// The version of a repository until it gets its first keyspace.
const FIRST_VERSION: u32 = 1;
const VERSION: u32 = 2;
/// The limit for the headers of all versions.
pub(crate) const MAX_HEADER_BYTES: u64 = 4096;

/// A SHA-256 hash, or an HMAC with SHA-256.
pub(crate) type Hash = [u8; 32];

/// The keys of a repository. Empty without encryption.
pub(crate) struct Keys(Option<Secrets>);

struct Secrets {
    root: hkdf::Prk,
    chunks: hmac::Key,
}

impl Keys {
    fn derive(key: &[u8], salt: &[u8]) -> Self {
        let root = hkdf::Salt::new(hkdf::HKDF_SHA256, salt).extract(key);
        let chunks = hmac::Key::new(hmac::HMAC_SHA256, &expand(&root, "chunks", ""));
        Self(Some(Secrets { root, chunks }))
    }

    /// Returns the name of a chunk. With encryption, the name does not confirm a guess of the content.
    pub(crate) fn chunk_hash(&self, content: &[u8]) -> Hash {
        let Some(secrets) = &self.0 else { return sha256(&[content]) };
        hmac::sign(&secrets.chunks, content).as_ref().try_into().expect("SHA-256 has 32 bytes")
    }

    /// Returns the key of one object, so that its frames are invalid under any other name.
    pub(crate) fn of_object(&self, name: &str) -> Option<aead::LessSafeKey> {
        let key = expand(&self.0.as_ref()?.root, "object ", name);
        Some(aead::LessSafeKey::new(aead::UnboundKey::new(&aead::AES_256_GCM, &key).expect("the key has 32 bytes")))
    }

    fn check_value(&self) -> Hash {
        self.0.as_ref().map_or([0; 32], |secrets| expand(&secrets.root, "check", ""))
    }
}

/// Returns the hash of the concatenated pieces.
pub(crate) fn sha256(pieces: &[&[u8]]) -> Hash {
    let mut context = digest::Context::new(&digest::SHA256);
    pieces.iter().for_each(|piece| context.update(piece));
    context.finish().as_ref().try_into().expect("SHA-256 has 32 bytes")
}

/// Returns the header of a new repository.
pub(crate) fn encode(key: Option<&[u8]>) -> Bytes {
    let salt: [u8; 32] = key.map_or([0; 32], |_| rand::random());
    let mut header = MAGIC.to_vec();
    header.put_u32_le(FIRST_VERSION);
    header.put_u8(key.is_some().into());
    header.put_slice(&salt);
    header.put_slice(&key.map_or(Keys(None), |key| Keys::derive(key, &salt)).check_value());
    header.extend(sha256(&[&header]));
    header.into()
}

/// Returns a checked header with the version for keyspaces, or `None` if it already has that version.
pub(crate) fn with_keyspaces(header: &[u8]) -> Option<Bytes> {
    let (content, _): (_, &Hash) = header.split_last_chunk()?;
    let fields = content.strip_prefix(MAGIC)?.strip_prefix(&FIRST_VERSION.to_le_bytes())?;
    let mut header = [&MAGIC[..], &VERSION.to_le_bytes(), fields].concat();
    header.extend(sha256(&[&header]));
    Some(header.into())
}

/// Whether two headers differ at most in their version.
pub(crate) fn has_same_keys(one: &Bytes, other: &Bytes) -> bool {
    let raised = |header: &Bytes| with_keyspaces(header).unwrap_or_else(|| header.clone());
    raised(one) == raised(other)
}

/// Checks a header and the user's key.
pub(crate) fn decode(storage: &Storage, header: &[u8], key: Option<&[u8]>) -> Result<Keys, Error> {
    let url = storage.url.clone();
    let damaged = || storage.damaged(HEADER, "its hash or its layout is wrong");
    // The hash is checked first, so that damage is not reported as a newer version or a wrong key.
    let (content, _) = header.split_last_chunk().filter(|(it, hash)| sha256(&[it]) == **hash).ok_or_else(damaged)?;
    let mut fields = content.strip_prefix(MAGIC).ok_or_else(damaged)?;
    let version = fields.try_get_u32_le().map_err(|_| damaged())?;
    if version > VERSION {
        return Err(Error::NewerFormat { url, version });
    }
    if fields.len() != 1 + 32 + 32 {
        return Err(damaged());
    }
    match (fields[0], key) {
        (0, None) => Ok(Keys(None)),
        (0, Some(_)) => Err(Error::KeyNotExpected { url }),
        (1, None) => Err(Error::KeyMissing { url }),
        (1, Some(key)) => {
            let keys = Keys::derive(key, &fields[1..33]);
            if keys.check_value() == fields[33..] { Ok(keys) } else { Err(Error::KeyWrong { url }) }
        }
        _ => Err(damaged()),
    }
}

fn expand(root: &hkdf::Prk, purpose: &str, name: &str) -> Hash {
    let mut key = [0; 32];
    let info = [purpose.as_bytes(), name.as_bytes()];
    root.expand(&info, hkdf::HKDF_SHA256).and_then(|output| output.fill(&mut key)).expect("HKDF can return 32 bytes");
    key
}
