//! Formatting of text and JSON output.

use std::io::{self, IsTerminal};
use std::path::Path;
use std::time::Duration;

use annulus_client::BytesAsText;
use anstyle::{AnsiColor, Style};
use clap::{Args, ValueEnum};
use jiff::Timestamp;
use serde_json::{Map, Value};

/// Values of `--output` and `--log-format`.
#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum, Default)]
pub enum Format {
    /// Human-readable text
    #[default]
    Text,
    /// JSON, for scripts
    Json,
}

/// Output options.
#[derive(Debug, Args)]
pub struct OutputOptions {
    /// Output format
    #[arg(long, short, value_enum, default_value_t, value_name = "FORMAT")]
    pub output: Format,
    /// Print details, such as the version, to stderr
    #[arg(long, short)]
    pub verbose: bool,
}

/// Returns whether to use colours: stdout is a terminal, `NO_COLOR` is not set, and `TERM` is not `dumb`.
pub fn colour() -> bool {
    let plain = std::env::var_os("NO_COLOR").is_some_and(|value| !value.is_empty());
    let dumb = std::env::var_os("TERM").is_some_and(|value| value == "dumb");
    io::stdout().is_terminal() && !plain && !dumb
}

/// Returns the colour of the member at this index. Cycles through six colours that work on dark and light backgrounds.
pub(crate) fn member_style(place: usize) -> Style {
    let colours =
        [AnsiColor::Blue, AnsiColor::Yellow, AnsiColor::Magenta, AnsiColor::Green, AnsiColor::Cyan, AnsiColor::Red];
    colours[place % colours.len()].on_default()
}

/// Adds bytes to a JSON object: as `name` when they are UTF-8, else as `name_base64`.
pub fn insert_bytes(object: &mut Map<String, Value>, name: &str, bytes: &[u8]) {
    let text = BytesAsText::new(bytes);
    object.insert(text.field(name), Value::String(text.text));
}

/// Formats bytes as one line, reversibly. Percent-encodes `%`, control characters and invalid UTF-8.
pub fn escape_line(bytes: &[u8]) -> String {
    let mut line = String::with_capacity(bytes.len());
    for chunk in bytes.utf8_chunks() {
        for character in chunk.valid().chars() {
            if character.is_control() || character == '%' {
                let mut buffer = [0; 4];
                character.encode_utf8(&mut buffer).bytes().for_each(|byte| push_encoded(&mut line, byte));
            } else {
                line.push(character);
            }
        }
        chunk.invalid().iter().for_each(|byte| push_encoded(&mut line, *byte));
    }
    line
}

/// Formats a key or lock name so that every command accepts it (see [`crate::input::name`]). Also encodes a leading
/// dash, which would be parsed as an option.
pub fn name(bytes: &[u8]) -> String {
    match bytes.strip_prefix(b"-") {
        Some(rest) => format!("%2D{}", escape_line(rest)),
        None => escape_line(bytes),
    }
}

fn push_encoded(line: &mut String, byte: u8) {
    line.push_str(&format!("%{byte:02X}"));
}

/// Formats a count as `1 key` or `N keys`.
pub fn keys(count: u64) -> String {
    if count == 1 { "1 key".to_owned() } else { format!("{count} keys") }
}

/// Formats a duration in one rounded unit.
pub fn span(span: Duration) -> String {
    match span.as_secs() {
        0..10 => format!("{:.1} s", span.as_secs_f64()),
        seconds @ 10..120 => format!("{seconds} s"),
        seconds @ 120..7200 => format!("{} min", seconds / 60),
        seconds => format!("{} h", seconds / 3600),
    }
}

/// Seconds since 1970 as a time in RFC 3339.
pub fn date(time_s: i64) -> String {
    format!("{:.0}", Timestamp::from_second(time_s.max(0)).unwrap_or(Timestamp::MAX))
}

/// A path that can be pasted into a shell.
pub fn shell_word(path: &Path) -> String {
    let text = path.display().to_string();
    let is_plain = text.chars().all(|character| character.is_alphanumeric() || "/._-@".contains(character));
    if is_plain { text } else { format!("'{}'", text.replace('\'', r"'\''")) }
}

/// Formats a table, each column as wide as its widest cell. The columns in `right` are right-aligned.
pub fn table(head: &[&str], right: &[usize], rows: &[Vec<String>]) -> Vec<String> {
    let head: Vec<String> = head.iter().map(|cell| (*cell).to_owned()).collect();
    let width = |column: usize| {
        let cells = std::iter::once(&head).chain(rows).filter_map(|row| row.get(column));
        cells.map(|cell| cell.chars().count()).max().unwrap_or(0)
    };
    let columns = rows.iter().map(Vec::len).fold(head.len(), usize::max);
    let widths: Vec<usize> = (0..columns).map(width).collect();
    let line = |row: &Vec<String>| {
        let cell = |(column, cell): (usize, &String)| match widths[column] {
            width if right.contains(&column) => format!("{cell:>width$}"),
            width => format!("{cell:<width$}"),
        };
        row.iter().enumerate().map(cell).collect::<Vec<_>>().join("  ").trim_end().to_owned()
    };
    std::iter::once(&head).chain(rows).map(line).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_key_on_a_line_is_readable_and_never_breaks_the_line() {
        assert_eq!(escape_line("users/grün 1".as_bytes()), "users/grün 1");
        assert_eq!(escape_line(b"a\nb\t100%\xff\x1b[31m"), "a%0Ab%09100%25%FF%1B[31m");
    }

    #[test]
    fn columns_are_as_wide_as_their_widest_cell() {
        let rows = [vec!["node-1".to_owned(), "7".to_owned()], vec!["n".to_owned(), "128".to_owned()]];
        assert_eq!(table(&["name", "leads"], &[1], &rows), ["name    leads", "node-1      7", "n         128"]);
    }
}
