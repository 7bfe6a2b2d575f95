//! Rewrites the messages of serde, serde_json and serde_yaml for users who do not know Rust.

/// Longest text from the file that a message repeats, in characters.
const MAX_SHOWN: usize = 60;

const INCOMPLETE_ESCAPE: &str =
    "`\\u` needs four hexadecimal digits, and a character beyond U+FFFF is written as two of them";

/// Syntax errors of the parsers, and their replacements.
const SYNTAX: &[(&str, &str)] = &[
    // serde_json
    ("EOF while parsing a list", "the text ends inside a list; `]` is missing"),
    ("EOF while parsing an object", "the text ends inside an object; `}` is missing"),
    ("EOF while parsing a string", "the closing `\"` is missing"),
    ("EOF while parsing a value", "the text ends where a value is expected"),
    ("expected value", "a value is expected"),
    ("expected ident", "a value is expected; write true, false or null in full"),
    ("expected `\"`", "`\"` is expected"),
    ("expected `:`", "`:` is expected"),
    ("expected `,` or `]`", "`,` or `]` is expected"),
    ("expected `,` or `}`", "`,` or `}` is expected"),
    ("key must be a string", "the name of a field is expected, in double quotes"),
    ("trailing comma", "the last entry must not end with a comma"),
    ("trailing characters", "the text must end here"),
    ("invalid escape", "this escape is not valid; write `\\\\` for a backslash"),
    ("invalid number", "this is not a number"),
    ("number out of range", "the number is too large"),
    ("invalid unicode code point", "this is not UTF-8 text"),
    ("control character (\\u0000-\\u001F) found", "a line break or tab in a text is written as `\\n` or `\\t`"),
    ("lone leading surrogate in hex escape", INCOMPLETE_ESCAPE),
    ("unexpected end of hex escape", INCOMPLETE_ESCAPE),
    ("recursion limit exceeded", "it is nested more than 127 levels deep"),
    // the standard library
    ("invalid socket address syntax", "an IP address and a port are expected, such as 0.0.0.0:7070"),
    // serde_yaml
    ("repetition limit exceeded", "its aliases repeat too much"),
    ("unknown anchor", "this alias has no anchor (`&name`) before it in the same document"),
    ("found a tab character", "a tab is in the indentation; use spaces"),
    ("found character that cannot start any token", "a value can't begin with this character; put it in quotes"),
    ("did not find expected key", "the name of a field is expected; check the indentation and the quotes"),
    ("could not find expected ':'", "`:` is missing after the name of a field"),
    ("mapping values are not allowed", "`: ` can't be here; check the indentation, or put the value in quotes"),
    ("block sequence entries are not allowed", "`- ` can't be here; begin the list on a line of its own"),
    ("did not find expected '-' indicator", "an entry of the list (`- `) is expected; check the indentation"),
    ("did not find expected ',' or ']'", "`,` or `]` is expected"),
    ("did not find expected ',' or '}'", "`,` or `}` is expected"),
    ("did not find expected node content", "a value is expected"),
    ("did not find expected <document start>", "a line `---` is missing before the next document"),
    ("found unexpected end of stream", "the closing quote is missing"),
    ("control characters are not allowed", "it contains a control character; is this the right file?"),
];

/// Rewrites a parser's message in plain words.
pub fn plain(message: &str) -> String {
    if let Some((_, plain)) = SYNTAX.iter().find(|(known, _)| message.starts_with(known)) {
        return (*plain).to_owned();
    }
    if let Some(rest) = message.strip_prefix("unknown variant ") {
        return format!("unknown value {rest}");
    }
    if message.starts_with("data did not match any variant") {
        return "it has none of the forms that are allowed here".to_owned();
    }
    let halves = |kind: &str| message.strip_prefix(kind)?.rsplit_once(", expected ");
    if let Some((found, wanted)) = halves("invalid type: ").or_else(|| halves("invalid value: ")) {
        return format!("{} is expected, not {}", expected(wanted), unexpected(found));
    }
    match halves("invalid length ") {
        // A list where an object is expected.
        Some((_, wanted)) if wanted.contains("struct ") => "an object is expected, not a list".to_owned(),
        Some((length, wanted)) => format!("{} is expected, not {length} entries", expected(wanted)),
        None => message.to_owned(),
    }
}

/// Escapes and truncates input, so that a message can quote it on one line.
pub fn shown(text: &str) -> String {
    let is_visible = |character: &char| *character == ' ' || !(character.is_whitespace() || character.is_control());
    let mut shown = String::new();
    for (count, character) in text.chars().enumerate() {
        if count == MAX_SHOWN {
            return shown + "…";
        }
        if is_visible(&character) && character != '\u{FEFF}' {
            shown.push(character);
        } else {
            shown.extend(character.escape_default());
        }
    }
    shown
}

/// Translates serde's name for the expected type.
fn expected(name: &str) -> &str {
    match name {
        "a string" | "string" | "a borrowed string" | "str" | "a character" => "text",
        "a boolean" => "true or false",
        "a map" | "map" => "an object",
        "a sequence" | "sequence" | "a tuple" => "a list",
        "u8" => "a whole number from 0 to 255",
        "u16" => "a whole number from 0 to 65535",
        "u32" => "a whole number from 0 to 4294967295",
        "u64" | "u128" | "usize" => "a whole number from 0",
        "i8" | "i16" | "i32" | "i64" | "i128" | "isize" => "a whole number",
        "f32" | "f64" | "a JSON number" => "a number",
        "path string" => "a path",
        "unit" | "null" => "no value",
        "any value" | "any valid JSON value" | "any YAML value" | "option" => "a value",
        _ if name.starts_with("struct ") || name.starts_with("enum ") => "an object",
        _ if name.starts_with("tuple ") || name.starts_with("an array ") => "a list",
        _ => name,
    }
}

/// Translates serde's description of the value that it found.
fn unexpected(name: &str) -> String {
    match name {
        "unit value" | "null" | "Option value" => return "an empty value".to_owned(),
        "map" => return "an object".to_owned(),
        "sequence" => return "a list".to_owned(),
        _ => {}
    }
    if let Some(text) = name.strip_prefix("string ") {
        return format!("the text {}", shown(text));
    }
    let kinds = ["boolean ", "integer ", "floating point ", "character "];
    let value = kinds.iter().find_map(|kind| name.strip_prefix(kind)).unwrap_or(name);
    if value.starts_with('`') { shown(value) } else { "this value".to_owned() }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn messages_of_serde_become_plain() {
        for (message, expected) in [
            ("invalid type: unit value, expected struct Settings", "an object is expected, not an empty value"),
            ("invalid type: string \"ten\", expected i32", "a whole number is expected, not the text \"ten\""),
            (
                "invalid type: string \"a, expected b\", expected u64",
                "a whole number from 0 is expected, not the text \"a, expected b\"",
            ),
            (
                "invalid type: floating point `1.5`, expected u16",
                "a whole number from 0 to 65535 is expected, not `1.5`",
            ),
            ("invalid value: integer `-1`, expected u32", "a whole number from 0 to 4294967295 is expected, not `-1`"),
            ("invalid type: sequence, expected a map", "an object is expected, not a list"),
            ("invalid type: newtype variant, expected a boolean", "true or false is expected, not this value"),
            ("invalid length 0, expected struct Body with 4 elements", "an object is expected, not a list"),
            (
                "unknown variant `Sometimes`, expected `Always` or `Never`",
                "unknown value `Sometimes`, expected `Always` or `Never`",
            ),
            ("unknown field `replica`, expected `replicas`", "unknown field `replica`, expected `replicas`"),
            ("`5` is not a duration", "`5` is not a duration"),
        ] {
            assert_eq!(plain(message), expected);
        }
    }

    #[test]
    fn quoted_input_is_truncated_and_escaped() {
        let long = plain(&format!("invalid type: string {:?}, expected u64", "x".repeat(1 << 20)));
        assert!(long.len() < 200 && long.ends_with('…'), "{long}");
        assert_eq!(shown("a\u{a0}b\nc\u{feff}ü"), "a\\u{a0}b\\nc\\u{feff}ü");
    }
}
