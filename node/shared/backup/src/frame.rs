//! Frames: pieces of an object that are compressed, and either encrypted or followed by a checksum.
//!
//! Every object except the header is a sequence of frames. The check of a frame covers its stored bytes, its offset
//! and the name of its object. So a reader detects changed, moved and renamed data before it decompresses anything.

use std::cell::RefCell;
use std::sync::Arc;

use bytes::{Buf, BufMut, Bytes};
use ring::aead::{Aad, LessSafeKey, NONCE_LEN, Nonce};
use serde::Serialize;
use serde::de::DeserializeOwned;
use zstd::bulk::{Compressor, Decompressor};

use crate::error::Error;
use crate::header::{Keys, sha256};
use crate::storage::Storage;

/// The limit for the content of a frame. The largest record needs about two thirds of it.
const MAX_CONTENT_BYTES: usize = 48 * 1024 * 1024;
/// The limit for a frame, including its length and its check.
pub(crate) const MAX_FRAME_BYTES: usize = MAX_CONTENT_BYTES + 64;
/// Minimum size of the requests of a [`Reader`] after its first one.
const WINDOW_BYTES: u64 = 2 * 1024 * 1024;
const LENGTH_BYTES: usize = 4;
const RAW: u8 = 0;
const COMPRESSED: u8 = 1;
const COMPRESSION_LEVEL: i32 = 1;

thread_local! {
    static COMPRESSOR: RefCell<Compressor<'static>> =
        RefCell::new(Compressor::new(COMPRESSION_LEVEL).expect("the level is valid"));
    static DECOMPRESSOR: RefCell<Decompressor<'static>> = RefCell::default();
}

/// Encodes and decodes the frames of one object.
pub(crate) struct Codec {
    pub name: String,
    key: Option<LessSafeKey>,
}

impl Codec {
    pub(crate) fn new(keys: &Keys, name: String) -> Self {
        Self { key: keys.of_object(&name), name }
    }

    /// Returns the frame for this content at this offset of the object.
    pub(crate) fn encode(&self, offset: u64, content: &[u8]) -> Vec<u8> {
        assert!(content.len() <= MAX_CONTENT_BYTES, "writers limit their frames");
        let compressed = COMPRESSOR.with_borrow_mut(|zstd| zstd.compress(content)).ok();
        let compressed = compressed.filter(|compressed| compressed.len() + LENGTH_BYTES < content.len());
        let mut frame = Vec::with_capacity(compressed.as_ref().map_or(content.len(), Vec::len) + 64);
        frame.put_u32_le(0);
        let nonce = self.key.as_ref().map(|_| rand::random::<[u8; NONCE_LEN]>());
        frame.extend(nonce.iter().flatten());
        let start = frame.len();
        if let Some(compressed) = compressed {
            frame.put_u8(COMPRESSED);
            frame.put_u32_le(content.len() as u32);
            frame.put_slice(&compressed);
        } else {
            frame.put_u8(RAW);
            frame.put_slice(content);
        }
        if let (Some(key), Some(nonce)) = (&self.key, nonce) {
            let (nonce, offset) = (Nonce::assume_unique_for_key(nonce), Aad::from(offset.to_le_bytes()));
            let tag = key.seal_in_place_separate_tag(nonce, offset, &mut frame[start..]).expect("the frame is small");
            frame.put_slice(tag.as_ref());
        } else {
            frame.extend(self.checksum(offset, &frame[start..]));
        }
        let length = (frame.len() - LENGTH_BYTES) as u32;
        frame[..LENGTH_BYTES].copy_from_slice(&length.to_le_bytes());
        frame
    }

    /// Returns the first frame of an object, with a value as JSON.
    pub(crate) fn encode_json(&self, value: &impl Serialize) -> Vec<u8> {
        self.encode(0, &serde_json::to_vec(value).expect("descriptions have no maps"))
    }

    /// Checks a frame and returns its content.
    pub(crate) fn decode(&self, storage: &Storage, offset: u64, frame: Bytes) -> Result<Bytes, Error> {
        let content = self.payload(offset, frame).and_then(decompress);
        content.ok_or_else(|| storage.damaged(&self.name, &format!("the checksum at byte {offset} is wrong")))
    }

    fn payload(&self, offset: u64, mut frame: Bytes) -> Option<Bytes> {
        if frame.try_get_u32_le().ok()? as usize != frame.len() {
            return None;
        }
        let Some(key) = &self.key else {
            let checksum = frame.split_off(frame.len().checked_sub(if self.is_pack() { 4 } else { 32 })?);
            return (checksum == self.checksum(offset, &frame)).then_some(frame);
        };
        let (nonce, sealed) = frame.split_first_chunk()?;
        let mut payload = sealed.to_vec();
        let (nonce, offset) = (Nonce::assume_unique_for_key(*nonce), Aad::from(offset.to_le_bytes()));
        let length = key.open_in_place(nonce, offset, &mut payload).ok()?.len();
        payload.truncate(length);
        Some(payload.into())
    }

    fn checksum(&self, offset: u64, payload: &[u8]) -> Vec<u8> {
        let pieces = [self.name.as_bytes(), &offset.to_le_bytes(), payload];
        if !self.is_pack() {
            return sha256(&pieces).to_vec();
        }
        // The index has the SHA-256 of each chunk. A second one would double the largest cost of a backup.
        let mut crc = crc32fast::Hasher::new();
        pieces.iter().for_each(|piece| crc.update(piece));
        crc.finalize().to_le_bytes().to_vec()
    }

    fn is_pack(&self) -> bool {
        self.name.ends_with(".pack")
    }
}

fn decompress(mut payload: Bytes) -> Option<Bytes> {
    match payload.try_get_u8().ok()? {
        RAW => Some(payload),
        COMPRESSED => {
            let length = Some(payload.try_get_u32_le().ok()? as usize).filter(|it| *it <= MAX_CONTENT_BYTES)?;
            let content = DECOMPRESSOR.with_borrow_mut(|zstd| zstd.decompress(&payload, length)).ok()?;
            (content.len() == length).then(|| content.into())
        }
        _ => None,
    }
}

/// Reads the frames of an object in order, with limited memory.
pub(crate) struct Reader {
    storage: Arc<Storage>,
    codec: Codec,
    /// Size of the object.
    pub bytes: u64,
    /// The position of the next frame, and of the start of `buffer`.
    offset: u64,
    buffer: Bytes,
}

impl Reader {
    /// Fetches up to `first_bytes`. Returns `None` if the object is missing.
    pub(crate) async fn open(storage: Arc<Storage>, codec: Codec, first_bytes: u64) -> Result<Option<Self>, Error> {
        let start = storage.get(&codec.name, 0..first_bytes).await?;
        Ok(start.map(|(buffer, bytes)| Self { storage, codec, bytes, offset: 0, buffer }))
    }

    pub(crate) fn is_at_end(&self) -> bool {
        self.offset >= self.bytes
    }

    pub(crate) fn damaged(&self, reason: &str) -> Error {
        self.storage.damaged(&self.codec.name, reason)
    }

    /// Returns the content of the next frame, which must exist.
    pub(crate) async fn next(&mut self) -> Result<Bytes, Error> {
        self.fill(LENGTH_BYTES).await?;
        let length = LENGTH_BYTES + (&self.buffer[..]).get_u32_le() as usize;
        self.fill(length).await?;
        let content = self.codec.decode(&self.storage, self.offset, self.buffer.split_to(length))?;
        self.offset += length as u64;
        Ok(content)
    }

    /// Parses the next frame as JSON.
    pub(crate) async fn next_json<T: DeserializeOwned>(&mut self) -> Result<T, Error> {
        serde_json::from_slice(&self.next().await?).map_err(|_| self.damaged("its description is invalid"))
    }

    /// Checks that no bytes follow the last frame.
    pub(crate) fn expect_end(&self) -> Result<(), Error> {
        if self.is_at_end() { Ok(()) } else { Err(self.damaged("it has bytes after its end")) }
    }

    async fn fill(&mut self, length: usize) -> Result<(), Error> {
        if length > MAX_FRAME_BYTES || self.offset + length as u64 > self.bytes {
            return Err(self.damaged(&format!("it is truncated, or the length at byte {} is wrong", self.offset)));
        }
        if self.buffer.len() < length {
            let start = self.offset + self.buffer.len() as u64;
            let end = (self.offset + length as u64).max(start + WINDOW_BYTES).min(self.bytes);
            let more = self.storage.get_exact(&self.codec.name, start..end).await?;
            self.buffer = [&self.buffer[..], &more[..]].concat().into();
        }
        Ok(())
    }
}
