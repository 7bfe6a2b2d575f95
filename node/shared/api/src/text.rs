//! Bytes in JSON. Valid UTF-8 is in a field such as `key`, and other data is in `key_base64`.

use std::borrow::Cow;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;

/// Returns the values of a text field and of its `_base64` field. Exactly one of them is set.
pub fn encode(bytes: &[u8]) -> (Option<Cow<'_, str>>, Option<String>) {
    std::str::from_utf8(bytes).map_or_else(|_| (None, Some(STANDARD.encode(bytes))), |text| (Some(text.into()), None))
}

/// Like [`encode`], but also uses base64 for text with control characters, each of which has six bytes in JSON.
pub fn encode_compact(bytes: &[u8]) -> (Option<Cow<'_, str>>, Option<String>) {
    // Without an early exit, the compiler checks many bytes at once.
    let has_control =
        bytes.iter().fold(false, |found, byte| found | (*byte < b' ') & (*byte != b'\n') & (*byte != b'\t'));
    if has_control { (None, Some(STANDARD.encode(bytes))) } else { encode(bytes) }
}

/// Like [`encode`], but copies the text.
pub fn encode_owned(bytes: &[u8]) -> (Option<String>, Option<String>) {
    let (text, base64) = encode(bytes);
    (text.map(Cow::into_owned), base64)
}

/// Returns the bytes of the two fields. Returns `None` if both or neither are set, or if the base64 is invalid.
pub fn decode(text: Option<impl Into<String>>, base64: Option<String>) -> Option<Vec<u8>> {
    match (text, base64) {
        (Some(text), None) => Some(text.into().into_bytes()),
        (None, Some(base64)) => STANDARD.decode(base64).ok(),
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_invalid_utf8_is_written_in_base64() {
        assert_eq!(encode("ü".as_bytes()), (Some("ü".into()), None));
        assert_eq!(encode(b"\xff"), (None, Some("/w==".to_owned())));
    }

    #[test]
    fn bytes_are_read_from_exactly_one_field() {
        let read = |text: Option<&str>, base64: Option<&str>| decode(text, base64.map(str::to_owned));
        assert_eq!((read(Some("a"), None), read(None, Some("/w=="))), (Some(b"a".to_vec()), Some(vec![0xff])));
        assert_eq!([read(None, None), read(Some("a"), Some("/w==")), read(None, Some("/w"))], [None, None, None]);
    }
}
