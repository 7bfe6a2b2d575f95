//! Formats and shortens logs and errors for use in events and the status.

use std::collections::BTreeSet;

const ELLIPSIS: &str = " … ";
/// Maximum number of partitions that one message names.
const MAX_NAMED_PARTITIONS: usize = 16;

/// Names replicas by their partitions, such as `the map and partitions 3, 5`. `None` is the map.
pub fn replicas(partitions: impl IntoIterator<Item = Option<i64>>) -> String {
    let mut partitions: BTreeSet<Option<i64>> = partitions.into_iter().collect();
    let map = if partitions.remove(&None) { "the map and " } else { "" };
    let named = partitions.iter().flatten().take(MAX_NAMED_PARTITIONS).map(i64::to_string);
    let named = named.collect::<Vec<_>>().join(", ");
    match partitions.len() {
        0 => "the map".to_owned(),
        1 => format!("{map}partition {named}"),
        2..=MAX_NAMED_PARTITIONS => format!("{map}partitions {named}"),
        count => format!("{map}partitions {named} and {} more", count - MAX_NAMED_PARTITIONS),
    }
}

/// Cuts the middle out of a text that exceeds `max_bytes`. The end is kept, because it usually has the cause.
pub fn shortened(text: &str, max_bytes: usize) -> String {
    if text.len() <= max_bytes {
        return text.to_owned();
    }
    let room = max_bytes.saturating_sub(ELLIPSIS.len());
    let head = text.floor_char_boundary(room / 4);
    let tail = text.ceil_char_boundary(text.len() - (room - room / 4));
    format!("{}{ELLIPSIS}{}", &text[..head], &text[tail..])
}

/// Returns the last message of a log in text or JSON format.
pub fn last_message(log: &str) -> String {
    // Skip the note that the Rust runtime prints after a panic.
    let is_hint = |line: &&str| line.is_empty() || line.starts_with("note: ");
    let Some(line) = log.lines().rev().map(str::trim).find(|line| !is_hint(line)) else { return String::new() };
    let Ok(serde_json::Value::Object(entry)) = serde_json::from_str(line) else {
        return line.strip_prefix("annulus: ").unwrap_or(line).to_owned();
    };
    let fields = ["message", "error"].into_iter().filter_map(|field| entry.get(field)?.as_str());
    let text = fields.collect::<Vec<_>>().join(": ");
    if text.is_empty() { line.to_owned() } else { text }
}

/// Formats an error with its causes. Includes only the `message` of an API server error.
pub fn chain(error: &(dyn std::error::Error + 'static)) -> String {
    let message_of = |error: &(dyn std::error::Error + 'static)| {
        let unboxed = error.downcast_ref::<Box<kube::Error>>().map(|error| &**error);
        match error.downcast_ref::<kube::Error>().or(unboxed) {
            Some(kube::Error::Api(status)) => (status.message.clone(), true),
            _ => (error.to_string(), false),
        }
    };
    let (mut text, mut is_last) = message_of(error);
    let mut source = error.source().filter(|_| !is_last);
    while let Some(cause) = source {
        let (cause_text, ends) = message_of(cause);
        is_last = ends;
        // Some errors already include their cause.
        if !text.contains(&cause_text) {
            text = format!("{text}: {cause_text}");
        }
        source = cause.source().filter(|_| !is_last);
    }
    text
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn shortening_keeps_the_start_and_the_end() {
        let text = format!("failed to pull: {}: no such host", "x".repeat(2000));
        let short = shortened(&text, 100);
        assert!(
            short.len() <= 100 && short.starts_with("failed to pull") && short.ends_with(": no such host"),
            "{short}"
        );
        for character in ["x", "ж", "✗", "😀"] {
            let text = character.repeat(2000);
            let short = shortened(&text, 1024);
            assert!(short.len() <= 1024 && short.len() > 1000, "{character}: {}", short.len());
            let fits = &text[..text.floor_char_boundary(1000)];
            assert_eq!(shortened(fits, 1024), fits);
        }
    }

    #[test]
    fn the_last_message_of_a_log_is_its_cause() {
        let json = r#"{"level":"ERROR","message":"the member did not start","error":"no space"}"#;
        assert_eq!(last_message(&format!("{json}\nannulus: `foo` is not a level\n")), "`foo` is not a level");
        assert_eq!(last_message(json), "the member did not start: no space");
        assert_eq!(
            last_message("thread panicked\nindex out of bounds\nnote: run with RUST_BACKTRACE=1\n"),
            "index out of bounds"
        );
        assert_eq!(last_message("\n"), "");
    }
}
