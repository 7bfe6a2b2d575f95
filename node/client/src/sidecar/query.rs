//! Parses query parameters and percent-encoded names in the same way as members. Invalid input is forwarded unchanged,
//! so that the store rejects it with the reason.

use std::borrow::Cow;
use std::time::Duration;

use annulus_api::route::{Relay, Route};
use bytes::Bytes;
use percent_encoding::percent_decode_str;

/// The key or lock in a path, still encoded. Empty if the path has none.
pub(super) fn named(route: Route, path: &str) -> &str {
    if route.declaration().relay == Relay::Leader { route.parameter(path) } else { "" }
}

/// Percent-decodes text. Invalid escapes are left for the member to reject.
pub(super) fn decoded(text: &str) -> Bytes {
    match Cow::from(percent_decode_str(text)) {
        Cow::Borrowed(bytes) => Bytes::copy_from_slice(bytes),
        Cow::Owned(bytes) => Bytes::from(bytes),
    }
}

/// Returns whether the text has a `%` that is not followed by two hexadecimal digits.
pub(super) fn has_invalid_escape(text: &str) -> bool {
    let bytes = text.as_bytes();
    let is_hex = |at: usize| bytes.get(at).is_some_and(u8::is_ascii_hexdigit);
    (0..bytes.len()).any(|at| bytes[at] == b'%' && !(is_hex(at + 1) && is_hex(at + 2)))
}

/// Returns the value of a query parameter, if present.
pub(super) fn parameter<'a>(query: Option<&'a str>, name: &str) -> Option<&'a str> {
    query?.split('&').filter_map(|pair| pair.split_once('=')).find(|(known, _)| *known == name).map(|(_, value)| value)
}

/// Removes a parameter from a query. The result starts with `?` unless it is empty.
pub(super) fn without(query: Option<&str>, name: &str) -> String {
    let pairs = query.unwrap_or_default().split('&');
    let others =
        pairs.filter(|pair| pair.split_once('=').map_or(*pair, |(known, _)| known) != name && !pair.is_empty());
    let others = others.collect::<Vec<_>>().join("&");
    if others.is_empty() { others } else { format!("?{others}") }
}

/// Parses the `timeout` parameter. Returns `None` unless it is valid for a member (1 ms to 1 minute).
pub(super) fn timeout(query: Option<&str>) -> Option<Duration> {
    duration(parameter(query, "timeout")?)
}

/// Parses a duration from 1 ms to 1 minute.
pub(super) fn duration(text: &str) -> Option<Duration> {
    let digits = text.find(|sign: char| !sign.is_ascii_digit())?;
    let number: u64 = text[..digits].parse().ok()?;
    let unit_ms = match &text[digits..] {
        "ms" => 1,
        "s" => 1000,
        "m" => 60_000,
        _ => return None,
    };
    let timeout = Duration::from_millis(number.checked_mul(unit_ms)?);
    (Duration::from_millis(1)..=Duration::from_secs(60)).contains(&timeout).then_some(timeout)
}

/// Returns whether an attempt may set its own `timeout`, which requires that the parameter is absent or valid. An
/// invalid one is left for the member to reject.
pub(super) fn is_timed(query: Option<&str>) -> bool {
    let pairs = query.unwrap_or_default().split('&');
    match pairs.filter(|pair| pair.split_once('=').map_or(*pair, |(known, _)| known) == "timeout").count() {
        0 => true,
        1 => timeout(query).is_some(),
        _ => false,
    }
}

#[cfg(test)]
mod tests {
    use annulus_api::route::Port;
    use proptest::prelude::*;

    use super::*;

    #[test]
    fn timeout_is_parsed_like_on_a_member() {
        for (query, expected) in [
            ("timeout=5s", Some(5000)),
            ("a=1&timeout=250ms", Some(250)),
            ("timeout=1m&a=1", Some(60_000)),
            ("timeout=61s", None),
            ("timeout=0s", None),
            ("timeout=5", None),
            ("timeout=", None),
            ("timeout=99999999999999999999s", None),
            ("timeout=18446744073709551615m", None),
            ("xtimeout=5s", None),
            ("", None),
        ] {
            assert_eq!(timeout(Some(query)), expected.map(Duration::from_millis), "{query}");
        }
        assert_eq!(without(Some("a=1&timeout=5s&b"), "timeout"), "?a=1&b");
        assert_eq!(without(Some("timeout=5s"), "timeout"), "");
        assert_eq!(without(None, "timeout"), "");
    }

    #[test]
    fn invalid_timeout_is_not_replaced() {
        for (query, expected) in [
            ("", true),
            ("a=1", true),
            ("timeout=5s", true),
            ("a=1&timeout=5s", true),
            ("timeout=61s", false),
            ("timeout=", false),
            ("timeout", false),
            ("timeout=1s&timeout=2s", false),
            ("timeout=1s&timeout", false),
        ] {
            assert_eq!(is_timed(Some(query)), expected, "{query}");
        }
        assert!(is_timed(None));
    }

    proptest! {
        #[test]
        fn no_text_causes_a_panic(text in "(/v1/(kv|locks|txn)?)?.{0,20}") {
            let route = Route::of(Port::Sidecar, &text);
            prop_assert!(text.contains(named(route, &text)));
            let _ = (decoded(&text), timeout(Some(&text)), parameter(Some(&text), "a"));
        }

        #[test]
        fn percent_encoding_round_trips(bytes in prop::collection::vec(any::<u8>(), 0..50)) {
            let encoded = percent_encoding::percent_encode(&bytes, percent_encoding::NON_ALPHANUMERIC).to_string();
            prop_assert!(!has_invalid_escape(&encoded));
            prop_assert_eq!(&decoded(&encoded)[..], &bytes[..]);
        }
    }
}
