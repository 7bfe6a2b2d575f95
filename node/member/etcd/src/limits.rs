//! Limits on requests. A decoded operation is much larger than its bytes, so operations are counted before decoding.

use annulus_types::keyspace::{MAX_KEY_BYTES, MAX_REQUEST_BYTES};
use prost::encoding::{DecodeContext, WireType, decode_key, decode_varint, skip_field};

use crate::status::{Code, Status};

/// Largest request as JSON, in bytes.
pub const MAX_JSON_BYTES: usize = 3 * MAX_REQUEST_BYTES;
/// Largest gRPC message that is read. Above it, etcd reports another error than for [`MAX_REQUEST_BYTES`].
pub(crate) const MAX_FRAME_BYTES: usize = 2 << 20;
/// Maximum number of comparisons and operations of a transaction, including all nested ones.
pub(crate) const MAX_ELEMENTS: usize = 4096;
/// Maximum number of transactions around an operation.
pub(crate) const MAX_DEPTH: usize = 32;

/// Checks the key of a put.
pub fn check_key(key: &[u8]) -> Result<(), Status> {
    match key.len() {
        0 => Err(Status::EMPTY_KEY),
        1..=MAX_KEY_BYTES => Ok(()),
        bytes => Err(Status::invalid(format!("the key has {bytes} bytes, and the limit is {MAX_KEY_BYTES}"))),
    }
}

pub(crate) fn check_frame(bytes: usize) -> Result<(), Status> {
    if bytes <= MAX_FRAME_BYTES {
        return Ok(());
    }
    let text = format!("grpc: received message larger than max ({bytes} vs. {MAX_FRAME_BYTES})");
    Err(Status::new(Code::ResourceExhausted, text))
}

pub(crate) fn check_size(bytes: usize) -> Result<(), Status> {
    if bytes <= MAX_REQUEST_BYTES { Ok(()) } else { check_frame(bytes).and(Err(Status::TOO_LARGE)) }
}

/// Limits the number of values in a JSON text. Keys and values are base64, which has none of the counted characters.
pub(crate) fn check_json(text: &[u8]) -> Result<(), Status> {
    let objects = text.iter().filter(|byte| **byte == b'{').count();
    let others = text.iter().filter(|byte| matches!(byte, b',' | b'[')).count();
    if objects <= 2 * MAX_ELEMENTS + 1 && others <= 16 * MAX_ELEMENTS {
        Ok(())
    } else {
        Err(Status::TOO_MANY_OPERATIONS)
    }
}

/// Limits the number of elements in an encoded transaction. Each has at least two bytes.
pub(crate) fn check_encoded_txn(bytes: &[u8]) -> Result<(), Status> {
    if bytes.len() <= 2 * MAX_ELEMENTS { Ok(()) } else { count_elements(bytes, MAX_DEPTH, &mut { MAX_ELEMENTS }) }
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
