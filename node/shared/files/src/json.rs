//! Mistakes in JSON, from the messages of serde_json.

use crate::mistake::Mistake;
use crate::{invisible, text, wording};

/// Converts a serde_json message about bytes that should be an object. A wrong encoding takes precedence.
pub fn explain_object(bytes: &[u8], message: &str) -> Mistake {
    let text = match text::decode_utf8(bytes) {
        Ok(text) => text,
        Err(mistake) => return mistake,
    };
    let begin = text.len() - text.trim_ascii_start().len();
    // serde would read the items of a list as the fields of the object.
    match text[begin..].starts_with('[') {
        true => Mistake::at(text, begin, "an object is expected, not a list"),
        false => explain(text, message),
    }
}

/// Converts a serde_json message such as `expected value at line 1 column 7` into a [`Mistake`]. The message about an invalid value
/// can start with its field in backticks.
pub fn explain(text: &str, message: &str) -> Mistake {
    let field_end = message.find("`: invalid ").filter(|_| message.starts_with('`'));
    let (field, message) = message.split_at(field_end.map_or(0, |end| end + "`: ".len()));
    let (message, place) = message.rsplit_once(" at line ").unwrap_or((message, ""));
    let mut numbers = place.split(" column ").map(|number| number.parse().unwrap_or(1_usize));
    let (line, column) = (numbers.next().unwrap_or(1), numbers.next().unwrap_or(1));
    let line_start = text.split_inclusive('\n').take(line.saturating_sub(1)).map(str::len).sum::<usize>();
    // serde_json counts bytes from 1, and a line break as the beginning of the next line.
    let at = if message.starts_with("EOF ") { text.len() } else { (line_start + column).saturating_sub(1) };
    let at = text.floor_char_boundary(at);
    let is_syntax = ["expected ", "key must", "trailing characters"].iter().any(|start| message.starts_with(start));
    if let Some(mistake) = invisible::at(text, at).filter(|_| is_syntax) {
        return mistake;
    }
    let found = text[at..].chars().next();
    let hint = match found.filter(|_| is_syntax) {
        Some('“' | '”' | '„' | '‘' | '’' | '«' | '»') => {
            "; typographic quotation marks don't work: write `\"`"
        }
        Some('\'') => "; write `\"` instead of `'`",
        Some('/' | '#') => "; JSON has no comments",
        _ => "",
    };
    Mistake::at(text, at, format!("{field}{}{hint}", reason(message)))
}

fn reason(message: &str) -> String {
    let plain = wording::plain(message);
    match plain.strip_suffix("an empty value").filter(|_| message.starts_with("invalid type: null")) {
        Some(start) if start.contains("number") => {
            format!(
                "{start}null. JavaScript writes NaN and Infinity as null. If the field has a default, omit it to get that"
            )
        }
        _ => plain,
    }
}

/// Returns the byte offset of a list item, such as `then[2]`, in a valid JSON object.
pub fn find_item(text: &str, item: &str) -> Option<usize> {
    let (list, index) = item.strip_suffix(']')?.split_once('[')?;
    let mut left: usize = index.parse().ok()?;
    let (mut depth, mut is_in_list, mut before) = (0_usize, false, b'\0');
    let mut bytes = text.bytes().enumerate().filter(|(_, byte)| !byte.is_ascii_whitespace());
    while let Some((at, byte)) = bytes.next() {
        let begins_item = is_in_list && depth == 2 && matches!(before, b'[' | b',') && byte != b']';
        if begins_item && left == 0 {
            return Some(at);
        }
        left -= usize::from(begins_item);
        match byte {
            b'"' => {
                let mut is_escaped = false;
                let end = bytes.find(|(_, byte)| {
                    let ends = *byte == b'"' && !is_escaped;
                    is_escaped = *byte == b'\\' && !is_escaped;
                    ends
                });
                if depth == 1 && matches!(before, b'{' | b',') {
                    is_in_list = text.get(at + 1..end?.0) == Some(list);
                }
            }
            b'[' | b'{' => depth += 1,
            b']' | b'}' => depth = depth.checked_sub(1)?,
            _ => {}
        }
        before = byte;
    }
    None
}

#[cfg(test)]
mod tests {
    use serde::Deserialize;

    use super::*;

    #[test]
    fn an_item_of_a_list_is_found() {
        let text = r#"{"id": "then[0]", "if": [{"key": "a\\\",["}], "then": [ {"put": {"key": [1, 2]}} ,
            {"get": {}}, 7], "else": []}"#;
        let found = |item| find_item(text, item).map(|at| text[at..].split([' ', ',']).next().unwrap());
        assert_eq!(found("if[0]"), Some("{\"key\":"));
        assert_eq!((found("then[0]"), found("then[1]")), (Some("{\"put\":"), Some("{\"get\":")));
        assert_eq!(found("then[2]"), Some("7]"));
        for nowhere in ["then[3]", "if[1]", "else[0]", "id[0]", "then", "", "then[x]"] {
            assert_eq!(found(nowhere), None, "{nowhere}");
        }
    }

    #[test]
    fn null_for_a_number_is_explained_with_its_field() {
        let mistake = explain(r#"{"by": null}"#, "`by`: invalid type: null, expected i64 at line 1 column 11");
        let start = "line 1, column 11: `by`: a whole number is expected, not null. JavaScript writes NaN";
        assert!(mistake.to_string().starts_with(start), "{mistake}");
    }

    #[test]
    fn a_wrong_encoding_is_named() {
        for (bytes, reason) in [
            (&b"\xff\xfe{\0}\0"[..], "the text is UTF-16"),
            (b"\0{\0}", "the text is UTF-16"),
            (b"\xff\xfe\0\0{\0\0\0", "the text is UTF-32"),
            (b"{\"key\": \"Gr\xf6\xdfe\"}", "the byte 0xF6 is not part of UTF-8 text"),
            (b"\x1f\x8b\x08\0", "compressed with gzip"),
        ] {
            let mistake = explain_object(bytes, "expected value at line 1 column 1");
            assert!(mistake.reason.contains(reason), "{mistake}");
        }
    }

    #[test]
    fn errors_have_a_position_and_a_remedy() {
        #[derive(Debug, Deserialize)]
        #[serde(deny_unknown_fields)]
        struct Put {
            #[serde(rename = "key")]
            _key: String,
        }
        for (json, line, column, reason) in [
            ("{\n \"key\": “a”}", 2, 9, "a value is expected; typographic quotation marks"),
            ("{'key': 1}", 1, 2, "the name of a field is expected, in double quotes; write `\"` instead"),
            ("{\n\"key\": \"ü\",\n// no\n}", 3, 1, "JSON has no comments"),
            ("{\"key\": \"ü\" 1}", 1, 13, "`,` or `}` is expected"),
            ("{\n\"key\": 5\n}", 2, 8, "text is expected, not `5`"),
            ("{\"kye\": \"a\"}", 1, 6, "unknown field `kye`, expected `key`"),
            ("{\"key\": \"a\",}", 1, 13, "the last entry must not end with a comma"),
            ("{\"key\": \"a\n\"}", 1, 11, "a line break or tab in a text is written as"),
            ("{\"key\":\u{a0}\"a\"}", 1, 8, "this is a no-break space (U+00A0); replace it with a normal space"),
            ("{\"key\":\"a\"}\u{200b}", 1, 12, "this is an invisible character (U+200B); remove it"),
            ("[]", 1, 2, "an object is expected, not a list"),
            ("", 1, 1, "the text ends where a value is expected"),
            ("{\"key\": \"a\"\n", 2, 1, "`}` is missing"),
            ("{\"key\": \"\\ud83d\"}", 1, 16, "is written as two"),
            ("{\"key\": \"C:\\dir\"}", 1, 13, "write `\\\\` for a backslash"),
        ] {
            let error = serde_json::from_str::<Put>(json).unwrap_err();
            let mistake = explain(json, &error.to_string());
            assert!(mistake.reason.contains(reason), "{json}\n{mistake}");
            assert_eq!((mistake.line, mistake.column), (line, column), "{json}\n{mistake}");
        }
    }
}
