//! Encodes bytes in JSON. Valid UTF-8 uses `key` or `value`, and other data uses `key_base64` or `value_base64`.

use annulus_api::text;

/// The JSON representation of a byte string: plain text or base64.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct BytesAsText {
    /// Whether the field's name ends in `_base64`.
    pub base64: bool,
    pub text: String,
}

impl BytesAsText {
    /// Encodes bytes as text if they are valid UTF-8, otherwise as base64.
    pub fn new(bytes: &[u8]) -> Self {
        match text::encode(bytes) {
            (_, Some(text)) => Self { base64: true, text },
            (text, None) => Self { base64: false, text: text.unwrap_or_default().into_owned() },
        }
    }

    /// Decodes the bytes. Returns `None` for invalid base64.
    pub fn bytes(&self) -> Option<Vec<u8>> {
        if self.base64 {
            text::decode(None::<String>, Some(self.text.clone()))
        } else {
            Some(self.text.as_bytes().to_vec())
        }
    }

    /// Returns the field name, with the suffix `_base64` if needed.
    pub fn field(&self, name: &str) -> String {
        if self.base64 { format!("{name}_base64") } else { name.to_owned() }
    }
}

/// Removes the byte order mark that some Windows editors add.
pub(crate) fn without_bom(json: &[u8]) -> &[u8] {
    json.strip_prefix(b"\xEF\xBB\xBF").unwrap_or(json)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn text_stays_text_and_other_bytes_become_base64() {
        let text = BytesAsText::new("grüße".as_bytes());
        assert_eq!((text.field("key").as_str(), text.text.as_str()), ("key", "grüße"));
        let bytes = BytesAsText::new(&[0xff, 0x00]);
        assert_eq!((bytes.field("key").as_str(), bytes.text.as_str()), ("key_base64", "/wA="));
        assert_eq!(bytes.bytes(), Some(vec![0xff, 0]));
        assert_eq!(text::decode(Some("a"), Some("YQ==".into())), None);
    }
}
