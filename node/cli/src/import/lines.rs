//! The lines of `annulus export`. An object that `jq` has spread over several lines has the number of its first line.

use std::io::{self, BufRead, BufReader, Read};

use annulus_files::{Mistake, json};

use super::sink::{CHUNK_BYTES, Entry, Sink};
use crate::export::{Line, MAX_LINE_BYTES, Mark};

const OTHER_FORMATS: &str =
    "; `annulus import` also reads a folder, and the JSON of `consul kv export` and `etcdctl get -w json`";

/// Reads all lines. Returns their number.
pub(super) fn read(input: impl Read, sink: &mut Sink) -> Result<u64, String> {
    let mut reader = BufReader::with_capacity(CHUNK_BYTES, input);
    // The number of exports that have started and not ended. A file can have several, in any order of lines.
    let (mut last, mut text, mut open) = (0, Vec::new(), 0_i64);
    // The keys that these exports have counted, and those in the input.
    let (mut counted, mut found) = (0_u64, 0);
    loop {
        // The next line can wait for a terminal or a pipe.
        if !reader.buffer().contains(&b'\n') {
            sink.flush()?;
        }
        let number = last + 1;
        text.clear();
        last += read_object(&mut reader, &mut text).map_err(|error| format!("line {number}: {error}"))?;
        if text.is_empty() {
            return match open {
                _ if sink.options.allows_partial => Ok(last),
                1.. => Err(incomplete("its last line is missing")),
                ..0 => Err(incomplete("its first line is missing")),
                0 if found < counted => Err(incomplete(&format!("it has {found} of its {counted} keys"))),
                0 => Ok(last),
            };
        }
        if memchr::memmem::find(&text, b"\"mark\"").is_some()
            && let Ok(Line { mark: Some(mark), .. }) = serde_json::from_slice(&text)
        {
            match mark {
                Mark::Start => open += 1,
                Mark::End(keys) => (open, counted) = (open - 1, counted.saturating_add(keys)),
            }
        }
        if open > 0 && !text.ends_with(b"\n") && parse(&text, number).is_err() {
            if !sink.options.allows_partial {
                return Err(incomplete(&format!("it ends inside line {number}")));
            }
            sink.notes.add(format!("line {number} was cut, and is skipped"));
            continue;
        }
        if !text.trim_ascii().is_empty() {
            found += 1;
            sink.add(number, |_| parse(text.trim_ascii(), number))?;
        }
    }
}

fn incomplete(sign: &str) -> String {
    format!(
        "the export is incomplete: {sign}, so it was interrupted, cut or filtered; export the keys again, or add --allow-partial"
    )
}

/// Reads one line, or the lines from a single `{` to its `}`. Returns the number of lines.
fn read_object(reader: &mut impl BufRead, text: &mut Vec<u8>) -> io::Result<u64> {
    let mut reader = reader.take(MAX_LINE_BYTES);
    let mut lines = u64::from(reader.read_until(b'\n', text)? > 0);
    let mut is_open = text.trim_ascii() == b"{";
    // A stray `{` must not include the objects after it.
    while is_open && reader.fill_buf()?.first().is_some_and(|byte| *byte != b'{') {
        let start = text.len();
        reader.read_until(b'\n', text)?;
        lines += 1;
        is_open = text[start..].trim_ascii() != b"}";
    }
    if reader.limit() == 0 {
        return Err(io::Error::other(format!("it has more than {MAX_LINE_BYTES} bytes, so this is not an export")));
    }
    Ok(lines)
}

fn parse(text: &[u8], number: u64) -> Result<Entry, String> {
    let line: Line = serde_json::from_slice(text).map_err(|error| {
        let Mistake { line, column, reason } = json::explain_object(text, &error.to_string());
        let hint = if number == 1 { OTHER_FORMATS } else { "" };
        format!("line {}, column {column}: not a line of an export ({reason}){hint}", number + line as u64 - 1)
    })?;
    let missing = |field| format!("line {number}: it must have exactly one of `{field}` and `{field}_base64`");
    let entry = Entry::new(line.key().ok_or_else(|| missing("key"))?, line.value().ok_or_else(|| missing("value"))?);
    Ok(Entry { ttl: line.ttl(), ..entry })
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;

    #[test]
    fn a_wrong_line_is_reported_with_its_column() {
        let entry = Entry { key: "a".into(), value: "x".into(), ttl: Some(Duration::from_secs(5)) };
        assert_eq!(parse(br#"{"key":"a","value":"x","ttl_ms":5000}"#, 2), Ok(entry));
        for (wrong, reason) in [
            ("{", ", column 2: not a line of an export (the text ends inside an object; `}` is missing)"),
            (
                r#"{"ttl_ms":"5"}"#,
                ", column 13: not a line of an export (a whole number from 0 is expected, not the text \"5\")",
            ),
            (r#"{"key":"a","value":5}"#, ", column 20: not a line of an export (text is expected, not `5`)"),
            ("[{}]", ", column 1: not a line of an export (an object is expected, not a list)"),
            (r#"{"key":"a"}"#, ": it must have exactly one of `value` and `value_base64`"),
            (r#"{"key":"a","key_base64":"","value":""}"#, ": it must have exactly one of `key` and `key_base64`"),
            (r#"{"key_base64":"!","value":""}"#, ": it must have exactly one of `key` and `key_base64`"),
        ] {
            assert_eq!(parse(wrong.as_bytes(), 2), Err(format!("line 2{reason}")));
        }
        let unknown = parse(br#"{"key":"a","value":"x","ttl":"5s"}"#, 2).unwrap_err();
        assert!(unknown.contains("unknown field `ttl`"), "{unknown}");
        assert!(parse(b"\xff\xfe{\0", 2).unwrap_err().contains("UTF-16"));
    }
}
