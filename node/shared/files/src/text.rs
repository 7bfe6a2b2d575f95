//! Bytes as text: UTF-8, or UTF-16 with its byte order mark.

use std::borrow::Cow;

use crate::mistake::Mistake;

const UTF8_MARK: &[u8] = b"\xEF\xBB\xBF";
const IS_UTF16: &str = "the text is UTF-16; save it as UTF-8";

/// Decodes text, without its byte order mark.
///
/// # Errors
///
/// The text is not UTF-8 and has no mark of UTF-16, or it contains NUL.
pub fn decode(bytes: &[u8]) -> Result<Cow<'_, str>, Mistake> {
    let units = match bytes {
        [0xFF, 0xFE, rest @ ..] if !rest.starts_with(&[0, 0]) => {
            rest.chunks(2).map(|pair| unit(pair, u16::from_le_bytes)).collect::<Vec<_>>()
        }
        [0xFE, 0xFF, rest @ ..] => rest.chunks(2).map(|pair| unit(pair, u16::from_be_bytes)).collect(),
        _ => return decode_utf8(bytes).map(Cow::Borrowed),
    };
    let mut text = String::with_capacity(units.len());
    for character in char::decode_utf16(units) {
        match character {
            Ok(character) if character != '\0' => text.push(character),
            _ => return Err(Mistake::at(&text, text.len(), "this is not UTF-16 text; save it as UTF-8")),
        }
    }
    Ok(Cow::Owned(text))
}

/// Returns the cause and the remedy if the start of a text shows that it is not UTF-8.
pub fn other_encoding(start: &[u8]) -> Option<&'static str> {
    match start {
        [0xFF, 0xFE, 0, 0, ..] | [0, 0, 0xFE, 0xFF, ..] => Some("the text is UTF-32; save it as UTF-8"),
        [0xFF, 0xFE, ..] | [0xFE, 0xFF, ..] | [1..=0x7F, 0, 1..=0x7F, 0, ..] | [0, 1..=0x7F, 0, 1..=0x7F, ..] => {
            Some(IS_UTF16)
        }
        [0x1F, 0x8B, ..] => Some("the text is compressed with gzip; decompress it"),
        _ => None,
    }
}

/// Decodes UTF-8, with or without its byte order mark.
pub(crate) fn decode_utf8(bytes: &[u8]) -> Result<&str, Mistake> {
    if let Some(reason) = other_encoding(bytes) {
        return Err(Mistake::first(reason));
    }
    let bytes = bytes.strip_prefix(UTF8_MARK).unwrap_or(bytes);
    let valid = bytes.utf8_chunks().next().map_or("", |chunk| chunk.valid());
    if let Some(nul) = bytes.iter().position(|byte| *byte == 0) {
        // Latin letters are a byte and a zero each in UTF-16.
        let zeros = bytes.iter().filter(|byte| **byte == 0).count();
        let reason =
            if zeros > bytes.len() / 4 { IS_UTF16 } else { "the text must have no NUL bytes; is this the right file?" };
        return Err(Mistake::at(valid, nul, reason));
    }
    match bytes.get(valid.len()) {
        None => Ok(valid),
        Some(byte) => {
            let reason = format!("the byte 0x{byte:02X} is not part of UTF-8 text; save the text as UTF-8");
            Err(Mistake::at(valid, valid.len(), reason))
        }
    }
}

/// Decodes a UTF-16 code unit. A trailing odd byte becomes NUL, which the caller rejects.
fn unit(pair: &[u8], from_bytes: fn([u8; 2]) -> u16) -> u16 {
    pair.try_into().map_or(0, from_bytes)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn utf16(text: &str, to_bytes: fn(u16) -> [u8; 2]) -> Vec<u8> {
        "\u{FEFF}".encode_utf16().chain(text.encode_utf16()).flat_map(to_bytes).collect()
    }

    #[test]
    fn text_is_the_same_in_every_encoding_with_a_mark() {
        for text in ["name: Größe 😀\r\n", ""] {
            let marked = [UTF8_MARK, text.as_bytes()].concat();
            for bytes in [text.as_bytes(), &marked, &utf16(text, u16::to_le_bytes), &utf16(text, u16::to_be_bytes)] {
                assert_eq!(decode(bytes).unwrap(), text, "{bytes:?}");
            }
        }
    }

    #[test]
    fn invalid_text_is_rejected_with_line_and_remedy() {
        let unmarked = utf16("name: n1\n", u16::to_le_bytes)[2..].to_vec();
        let mut cut = utf16("a\nb", u16::to_le_bytes);
        cut.pop();
        let utf32: Vec<u8> = "\u{FEFF}a".chars().flat_map(|character| (character as u32).to_le_bytes()).collect();
        for (bytes, line, reason) in [
            (b"a: 1\nb: Gr\xF6\xDFe\n".to_vec(), 2, "0xF6 is not part of UTF-8 text; save the text as UTF-8"),
            (unmarked, 1, "the text is UTF-16; save it as UTF-8"),
            (cut, 2, "this is not UTF-16 text"),
            (utf32, 1, "UTF-32"),
            (b"a: 1\nb: long enough\0\n".to_vec(), 2, "no NUL bytes"),
            (b"\xFE\xFF\xD8\x00\x00a".to_vec(), 1, "this is not UTF-16 text"),
        ] {
            let mistake = decode(&bytes).unwrap_err();
            assert!(mistake.line == line && mistake.reason.contains(reason), "{mistake}");
        }
    }
}
