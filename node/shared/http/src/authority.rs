//! Repairs an `:authority` that is not a host and a port. Some gRPC clients send their whole target there, and h2 resets each such call.
//!
//! The replacement is a row of zeros with the same length, because both sides evict from the table of HPACK (RFC 7541) by the lengths
//! of its fields.

use httlib_huffman::DecoderSpeed;
use http::uri::Authority;

use crate::frame::{self, HEAD_BYTES, Head};

/// Index of the name in the static table.
const INDEX: usize = 1;
const NAME: &[u8] = b":authority";
const HUFFMAN: u8 = 0x80;
/// The code of `0` has this number of zero bits. No code is shorter, so a repaired frame is never longer.
const ZERO_BITS: usize = 5;

/// Whether an authority is the replacement of an invalid one.
pub fn is_replaced(authority: &str) -> bool {
    authority.bytes().all(|byte| byte == b'0')
}

/// Returns a replacement for a complete `HEADERS` frame, if it has an invalid authority. Leaves all other faults to h2.
pub(crate) fn repair(head: Head, frame: &[u8]) -> Option<Vec<u8>> {
    let is_padded = head.flags & frame::PADDED != 0;
    let start = HEAD_BYTES + usize::from(is_padded) + if head.flags & frame::PRIORITY == 0 { 0 } else { 5 };
    let end = frame.len().checked_sub(if is_padded { usize::from(*frame.get(HEAD_BYTES)?) } else { 0 })?;
    let mut fields = frame.get(start..end)?;
    skip_to_value(&mut fields)?;
    let value_at = end - fields.len();
    let value = Text::read(&mut fields)?.decode()?;
    if value.is_empty() || Authority::try_from(&value[..]).is_ok() {
        return None;
    }
    let mut repaired = frame[..value_at].to_vec();
    write_zeros(value.len(), &mut repaired);
    repaired.extend_from_slice(&frame[end - fields.len()..]);
    let length = (repaired.len() - HEAD_BYTES).to_be_bytes();
    repaired[..3].copy_from_slice(&length[length.len() - 3..]);
    Some(repaired)
}

/// Skips the fields before the literal value of the authority. An indexed authority was repaired when it entered the table.
fn skip_to_value(fields: &mut &[u8]) -> Option<()> {
    loop {
        let (prefix_bits, is_literal) = match fields.first()?.leading_zeros() {
            0 => (7, false),
            1 => (6, true),
            // A new size of the table.
            2 => (5, false),
            _ => (4, true),
        };
        let index = read_integer(fields, prefix_bits)?;
        if is_literal {
            if index == INDEX || (index == 0 && Text::read(fields)?.is_name()) {
                return Some(());
            }
            Text::read(fields)?;
        }
    }
}

/// A string as it is in the frame.
struct Text<'a> {
    bytes: &'a [u8],
    is_huffman: bool,
}

impl<'a> Text<'a> {
    fn read(fields: &mut &'a [u8]) -> Option<Self> {
        let is_huffman = fields.first()? & HUFFMAN != 0;
        let length = read_integer(fields, 7)?;
        Some(Self { bytes: fields.split_off(..length)?, is_huffman })
    }

    fn decode(&self) -> Option<Vec<u8>> {
        if !self.is_huffman {
            return Some(self.bytes.to_vec());
        }
        let mut text = Vec::new();
        httlib_huffman::decode(self.bytes, &mut text, DecoderSpeed::FourBits).ok().map(|()| text)
    }

    fn is_name(&self) -> bool {
        self.bytes.len() <= NAME.len() && self.decode().is_some_and(|name| name == NAME)
    }
}

fn read_integer(fields: &mut &[u8], prefix_bits: u32) -> Option<usize> {
    let full = (1 << prefix_bits) - 1;
    let mut number = usize::from(*fields.split_off_first()?) & full;
    if number < full {
        return Some(number);
    }
    for shift in [0, 7, 14, 21] {
        let byte = usize::from(*fields.split_off_first()?);
        number += (byte & 0x7f) << shift;
        if byte < 0x80 {
            return Some(number);
        }
    }
    None
}

fn write_zeros(count: usize, out: &mut Vec<u8>) {
    let bits = count * ZERO_BITS;
    let length = bits.div_ceil(8);
    out.push(HUFFMAN | length.min(0x7f) as u8);
    if let Some(mut rest) = length.checked_sub(0x7f) {
        while rest >= 0x80 {
            out.push(0x80 | (rest & 0x7f) as u8);
            rest >>= 7;
        }
        out.push(rest as u8);
    }
    out.resize(out.len() + length - 1, 0);
    // The padding consists of ones.
    out.push((1 << (8 * length - bits)) - 1);
}

#[cfg(test)]
mod tests {
    use proptest::collection::vec;
    use proptest::prelude::*;

    use super::*;

    fn repaired(flags: u8, payload: &[u8]) -> Option<Vec<u8>> {
        let frame = [&[0; HEAD_BYTES], payload].concat();
        let repaired = repair(Head { length: payload.len(), kind: frame::HEADERS, flags }, &frame)?;
        assert_eq!(Head::read(&repaired).unwrap().length, repaired.len() - HEAD_BYTES);
        assert!(repaired.len() <= frame.len());
        Some(repaired[HEAD_BYTES..].to_vec())
    }

    #[test]
    fn only_the_value_of_an_invalid_authority_changes() {
        let zeros = [0x82, 0, 1];
        assert_eq!(repaired(0, b"\x83\x41\x03a/b\x84"), Some([b"\x83\x41", &zeros[..], b"\x84"].concat()));
        assert_eq!(
            repaired(frame::PADDED | frame::PRIORITY, b"\x02.....\x20\x10\x0a:authority\x03a/b\0\0"),
            Some([b"\x02.....\x20\x10\x0a:authority", &zeros[..], b"\0\0"].concat())
        );
        assert_eq!(repaired(0, b"\x41\x03a:1"), None);
        assert_eq!(repaired(0, b"\x44\x03a/b"), None);
    }

    proptest! {
        #[test]
        fn zeros_decode_to_the_same_length(count in 1..30_000_usize) {
            let mut out = Vec::new();
            write_zeros(count, &mut out);
            prop_assert_eq!(Text::read(&mut &out[..]).unwrap().decode().unwrap(), vec![b'0'; count]);
        }

        #[test]
        fn any_bytes_are_repaired_once_or_left(flags: u8, bytes in vec(any::<u8>(), 0..40)) {
            for payload in [bytes.clone(), [&[0x41, HUFFMAN | bytes.len() as u8], &bytes[..]].concat()] {
                prop_assert_eq!(repaired(flags, &payload).and_then(|payload| repaired(flags, &payload)), None);
            }
        }
    }
}
