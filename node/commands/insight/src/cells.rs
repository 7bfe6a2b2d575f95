//! Formats the cells that several commands have. All text from clients is escaped, so that it can't control the terminal.

use annulus_api::activity::{Client, Coverage, Named};
use annulus_command::output::{self, escape_line};

/// Maximum number of members in a warning.
const SHOWN_MEMBERS: usize = 5;

/// Formats a name so that other commands accept it.
pub(crate) fn name(name: &Named) -> String {
    name.bytes().map_or_else(|| "-".to_owned(), |bytes| key(&bytes))
}

pub(crate) fn key(bytes: &[u8]) -> String {
    if bytes.is_empty() { "\"\"".to_owned() } else { without_overrides(&output::name(bytes)) }
}

pub(crate) fn text(text: &str) -> String {
    without_overrides(&escape_line(text.as_bytes()))
}

/// Escapes the characters that change the direction of the rest of a line.
fn without_overrides(text: &str) -> String {
    let escape = |character: char| match character {
        '\u{202a}'..='\u{202e}' | '\u{2066}'..='\u{2069}' => character.escape_unicode().to_string(),
        _ => character.to_string(),
    };
    text.chars().map(escape).collect()
}

/// Adds the keyspace to a name, if it has one.
pub(crate) fn in_keyspace(name: String, keyspace: Option<&str>) -> String {
    match keyspace {
        Some(keyspace) => format!("{name} (keyspace {})", text(keyspace)),
        None => name,
    }
}

/// Formats a client as `alice at 10.0.0.7 (curl/8.5.0)`.
pub(crate) fn client(client: Option<&Client>) -> String {
    let Some(Client { subject, address, agent }) = client else { return "-".to_owned() };
    let sender = Vec::from_iter(subject.iter().chain(address).map(String::as_str)).join(" at ");
    text(&agent.as_ref().map_or(sender.clone(), |agent| format!("{sender} ({agent})")))
}

/// Joins the first of `count` names. `None` means that there are more, but not how many.
pub(crate) fn some_of(names: impl Iterator<Item = String>, count: Option<u64>) -> String {
    let names = Vec::from_iter(names);
    match count.map(|count| count.saturating_sub(names.len() as u64)) {
        _ if names.is_empty() => "-".to_owned(),
        Some(0) => names.join(", "),
        Some(rest) => format!("{} and {} more", names.join(", "), self::count(rest)),
        None => format!("{} and more", names.join(", ")),
    }
}

pub(crate) fn span(span_ms: u64) -> String {
    output::span(std::time::Duration::from_millis(span_ms))
}

/// Shortens a time in RFC 3339 to milliseconds.
pub(crate) fn time(time: &str) -> String {
    text(&time.get(..23).map_or(time.to_owned(), |start| format!("{start}Z")))
}

/// Formats a whole number with commas between its thousands.
pub(crate) fn count(number: u64) -> String {
    indicatif::HumanCount(number).to_string()
}

pub(crate) fn bytes(bytes: u64) -> String {
    indicatif::BinaryBytes(bytes).to_string()
}

/// Returns a warning if some members did not respond.
pub(crate) fn missing(Coverage { members, missing }: &Coverage) -> Option<String> {
    let names = Vec::from_iter(missing.iter().take(SHOWN_MEMBERS).map(|name| text(name))).join(", ");
    let (count, further) = (missing.len(), if missing.len() > SHOWN_MEMBERS { ", …" } else { "" });
    (count > 0).then(|| {
        format!("{count} of {members} members did not respond ({names}{further}), so the result can be incomplete")
    })
}
