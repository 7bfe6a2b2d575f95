//! Limits on requests. A decoded operation is much larger than its bytes, so operations are counted before decoding.

use annulus_types::keyspace::{MAX_KEY_BYTES, MAX_REQUEST_BYTES, RequestLimits};
use prost::encoding::{DecodeContext, WireType, decode_key, decode_varint, skip_field};

use crate::status::{Code, Status};

/// Largest request as JSON with the default limits, in bytes.
pub const MAX_JSON_BYTES: usize = max_json_bytes(MAX_REQUEST_BYTES as u64);
/// A gRPC message is read if it exceeds the limit by at most this size. Above it, etcd reports another error.
const FRAME_EXCESS_BYTES: usize = 512 * 1024;
const FRAME_ERROR: &str = "grpc: received message larger than max";
/// Maximum number of transactions around an operation.
pub(crate) const MAX_DEPTH: usize = 32;

/// Returns the size of the largest request as JSON, for this limit on its size as protobuf.
pub const fn max_json_bytes(request_bytes: u64) -> usize {
    3 * request_bytes as usize
}

pub(crate) fn max_frame_bytes(limits: RequestLimits) -> usize {
    limits.bytes as usize + FRAME_EXCESS_BYTES
}

/// Returns the maximum number of comparisons and operations of a transaction, including all nested ones.
pub(crate) fn max_elements(limits: RequestLimits) -> usize {
    (3 * limits.operations as usize).max(4096)
}

/// Whether higher [`RequestLimits`] could accept the request that has failed with this status.
pub fn is_beyond_limits(status: &Status) -> bool {
    [Status::TOO_LARGE, Status::TOO_MANY_OPERATIONS].contains(status) || status.message.starts_with(FRAME_ERROR)
}

/// Returns the limit on the size of requests, if the status is the error for a gRPC message that is far too large.
pub fn request_bytes_in(status: &Status) -> Option<u64> {
    let (_, limit) = status.message.strip_prefix(FRAME_ERROR)?.strip_suffix(')')?.rsplit_once(' ')?;
    limit.parse::<u64>().ok()?.checked_sub(FRAME_EXCESS_BYTES as u64)
}

/// Checks the key of a put.
pub fn check_key(key: &[u8]) -> Result<(), Status> {
    match key.len() {
        0 => Err(Status::EMPTY_KEY),
        1..=MAX_KEY_BYTES => Ok(()),
        bytes => Err(Status::invalid(format!("the key has {bytes} bytes, and the limit is {MAX_KEY_BYTES}"))),
    }
}

pub(crate) fn check_frame(bytes: usize, limits: RequestLimits) -> Result<(), Status> {
    let limit = max_frame_bytes(limits);
    if bytes <= limit {
        return Ok(());
    }
    Err(Status::new(Code::ResourceExhausted, format!("{FRAME_ERROR} ({bytes} vs. {limit})")))
}

pub(crate) fn check_size(bytes: usize, limits: RequestLimits) -> Result<(), Status> {
    if bytes as u64 <= limits.bytes { Ok(()) } else { check_frame(bytes, limits).and(Err(Status::TOO_LARGE)) }
}

/// Limits the number of values in a JSON text. Keys and values are base64, which has none of the counted characters.
pub(crate) fn check_json(text: &[u8], limits: RequestLimits) -> Result<(), Status> {
    let objects = text.iter().filter(|byte| **byte == b'{').count();
    let others = text.iter().filter(|byte| matches!(byte, b',' | b'[')).count();
    if objects <= 2 * max_elements(limits) + 1 && others <= 16 * max_elements(limits) {
        Ok(())
    } else {
        Err(Status::TOO_MANY_OPERATIONS)
    }
}

/// Limits the number of elements in an encoded transaction. Each has at least two bytes.
pub(crate) fn check_encoded_txn(bytes: &[u8], limits: RequestLimits) -> Result<(), Status> {
    let mut left = max_elements(limits);
    if bytes.len() <= 2 * left { Ok(()) } else { count_elements(bytes, MAX_DEPTH, &mut left) }
}

fn count_elements(mut txn: &[u8], depth: usize, left: &mut usize) -> Result<(), Status> {
    let depth = depth.checked_sub(1).ok_or(Status::TOO_MANY_OPERATIONS)?;
    while let Some((tag, mut element)) = next_delimited(&mut txn)? {
        *left = left.checked_sub(1).ok_or(Status::TOO_MANY_OPERATIONS)?;
        // The tags are those of `success`, `failure` and `request_txn`.
        while matches!(tag, 2 | 3)
            && let Some(field) = next_delimited(&mut element)?
        {
            if let (4, nested) = field {
                count_elements(nested, depth, left)?;
            }
        }
    }
    Ok(())
}

/// Returns the tag and the content of the next field that has a length.
fn next_delimited<'a>(message: &mut &'a [u8]) -> Result<Option<(u32, &'a [u8])>, Status> {
    while !message.is_empty() {
        let (tag, kind) = decode_key(message).map_err(Status::invalid)?;
        if kind == WireType::LengthDelimited {
            let length = usize::try_from(decode_varint(message).map_err(Status::invalid)?).unwrap_or(usize::MAX);
            let content = message.split_off(..length).ok_or_else(|| Status::invalid("a field exceeds its message"))?;
            return Ok(Some((tag, content)));
        }
        skip_field(kind, tag, message, DecodeContext::default()).map_err(Status::invalid)?;
    }
    Ok(None)
}
