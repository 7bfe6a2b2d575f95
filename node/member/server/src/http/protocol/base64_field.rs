//! Bytes of JSON fields that are written in base64, such as `key_base64`.

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use bytes::Bytes;

/// Decodes a field such as `then[1].get.key_base64`. The error has the cause and the position.
pub(crate) fn decode(field: &str, text: &str) -> Result<Bytes, String> {
    STANDARD.decode(text).map(Bytes::from).map_err(|_| format!("`{field}` is not valid base64: {}", mistake(text)))
}

/// Explains why a text is not valid base64. Characters are counted from 1.
fn mistake(text: &str) -> String {
    let data = text.trim_end_matches('=');
    let is_allowed = |character: char| character.is_ascii_alphanumeric() || matches!(character, '+' | '/');
    if let Some((index, wrong)) = data.chars().enumerate().find(|(_, character)| !is_allowed(*character)) {
        let remedy = match wrong {
            '-' => "write `+` instead",
            '_' => "write `/` instead",
            '=' => "`=` is only allowed at the end",
            _ => "only letters without accents, digits, `+` and `/` are allowed, and `=` at the end",
        };
        return format!("character {} is `{}`; {remedy}", index + 1, wrong.escape_debug());
    }
    let padding = match data.len() % 4 {
        0 => "",
        // Such a text cannot be completed.
        1 => return format!("its length of {} characters without `=` is not possible; is a part missing?", data.len()),
        2 => "==",
        _ => "=",
    };
    match (&text[data.len()..], padding) {
        (found, "") if !found.is_empty() => "it must not end with `=`".to_owned(),
        (found, needed) if found != needed => format!("it must end with `{needed}` after character {}", data.len()),
        // The unused bits of the last character are not zero.
        _ => {
            let last = data.chars().next_back().unwrap_or_default();
            format!("character {} is `{last}`, which is not possible at the end; is a part missing?", data.len())
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn errors_have_a_position_and_a_remedy() {
        for (text, mistake) in [
            ("%%", "character 1 is `%`; only letters without accents"),
            ("YWJj\nYWJj", "character 5 is `\\n`; only letters"),
            ("YWé=", "character 3 is `é`; only letters"),
            ("ab-_", "character 3 is `-`; write `+` instead"),
            ("abc_", "character 4 is `_`; write `/` instead"),
            ("Yg==Yg==", "character 3 is `=`; `=` is only allowed at the end"),
            ("Yg", "it must end with `==` after character 2"),
            ("Yg=", "it must end with `==` after character 2"),
            ("YWI", "it must end with `=` after character 3"),
            ("YWI==", "it must end with `=` after character 3"),
            ("YWJj=", "it must not end with `=`"),
            ("=", "it must not end with `=`"),
            ("YWJjY", "its length of 5 characters without `=` is not possible"),
            ("Yh==", "character 2 is `h`, which is not possible at the end"),
        ] {
            let error = decode("get.key_base64", text).unwrap_err();
            let expected = format!("`get.key_base64` is not valid base64: {mistake}");
            assert!(error.starts_with(&expected), "{text}: {error}");
        }
        assert_eq!(decode("key_base64", "Yv8=").unwrap(), &b"b\xff"[..]);
        assert_eq!(decode("key_base64", "").unwrap(), "");
    }
}
