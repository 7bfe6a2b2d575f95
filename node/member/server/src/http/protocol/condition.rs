//! `If-Match` and `If-None-Match` (RFC 9110, 13.1). The entity tag of version 17 is `"17"`.
//!
//! Proxies that compress responses change their tags: nginx sends `W/"17"`, Apache `"17-gzip"`. Clients send these tags back, so they
//! mean version 17, too. RFC 9110 lets no weak tag satisfy `If-Match`, because a weak tag may belong to several contents. A version
//! belongs to one.

use annulus_core::partition::Condition;
use annulus_http::{Kind, Problem};
use http::header::{HeaderName, IF_MATCH, IF_NONE_MATCH};
use http::{HeaderMap, HeaderValue};

/// Suffixes that proxies append to a tag, after one or two hyphens, when they compress the content.
const CODINGS: [&[u8]; 4] = [b"gzip", b"br", b"zstd", b"deflate"];

/// The version of a key that does not exist. No entry of a log has this index, and other stores use it in the same way.
const ABSENT: u64 = 0;

/// Maximum number of versions in the `If-Match` of a write with an `Idempotency-Key`. A retry may have to try each of
/// them.
const MAX_NAMED_VERSIONS: usize = 8;

/// Entity tags of one header.
#[derive(Clone, PartialEq, Eq, Debug)]
enum Tags {
    /// `*`: any version.
    Any,
    /// These versions. Tags that no version has are left out.
    Versions(Vec<u64>),
}

/// The conditions of a request. Both must hold.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub(crate) struct Conditions {
    if_match: Option<Tags>,
    if_none_match: Option<Tags>,
}

impl Conditions {
    /// Reads the conditions of a request. Each header can be given several times, which is the same as one list.
    pub(crate) fn read(headers: &HeaderMap) -> Result<Self, Problem> {
        Ok(Self { if_match: read(headers, IF_MATCH)?, if_none_match: read(headers, IF_NONE_MATCH)? })
    }

    /// Returns the headers' form of a partition's condition.
    pub(crate) fn of(condition: Condition) -> Self {
        match condition {
            Condition::Always => Self::default(),
            Condition::Exists => Self { if_match: Some(Tags::Any), if_none_match: None },
            Condition::Absent => Self { if_match: None, if_none_match: Some(Tags::Any) },
            Condition::Version(version) => Self { if_match: Some(Tags::Versions(vec![version])), if_none_match: None },
        }
    }

    /// Whether the key may have this version. `None`: the key does not exist.
    pub(crate) fn hold(&self, current: Option<u64>) -> bool {
        self.if_match.as_ref().is_none_or(|tags| tags.contain(current))
            && !self.if_none_match.as_ref().is_some_and(|tags| tags.contain(current))
    }

    /// Whether `If-Match` allows this version.
    pub(crate) fn allow(&self, version: u64) -> bool {
        self.if_match.as_ref().is_none_or(|tags| tags.contain(Some(version)))
    }

    /// Whether `If-None-Match` names this version: the client has its value already.
    pub(crate) fn is_known(&self, version: u64) -> bool {
        self.if_none_match.as_ref().is_some_and(|tags| tags.contain(Some(version)))
    }

    /// Returns the equivalent condition of a partition. If there is none, the caller must read the version first.
    pub(crate) fn as_one(&self) -> Option<Condition> {
        let excluded = self.if_none_match.as_ref().filter(|tags| **tags != Tags::Versions(Vec::new()));
        match (&self.if_match, excluded) {
            (None, None) => Some(Condition::Always),
            (Some(Tags::Any), None) => Some(Condition::Exists),
            (None, Some(Tags::Any)) => Some(Condition::Absent),
            (Some(Tags::Versions(versions)), None) => match versions[..] {
                [version] => Some(of_version(version)),
                _ => None,
            },
            (None, Some(Tags::Versions(versions))) if versions[..] == [ABSENT] => Some(Condition::Exists),
            _ => None,
        }
    }

    /// The versions of which the key must have one, if nothing else is required.
    pub(crate) fn versions(&self) -> Option<&[u64]> {
        match (&self.if_match, &self.if_none_match) {
            (Some(Tags::Versions(versions)), None) => Some(versions),
            _ => None,
        }
    }

    /// Rejects the conditions of a write with an `Idempotency-Key` if a retry could not find the outcome of the first
    /// attempt.
    pub(super) fn check_repeatable(&self) -> Result<(), Problem> {
        let has_few = |versions: &[u64]| versions.len() <= MAX_NAMED_VERSIONS;
        if self.as_one().is_some() || self.versions().is_some_and(has_few) {
            return Ok(());
        }
        let detail = format!(
            "a write with an `Idempotency-Key` can have `If-Match` with up to {MAX_NAMED_VERSIONS} versions, `If-Match: *` or \
             `If-None-Match: *`"
        );
        Err(Problem::new(Kind::InvalidCondition, detail))
    }
}

/// The condition that a key has this version.
pub(crate) fn of_version(version: u64) -> Condition {
    if version == ABSENT { Condition::Absent } else { Condition::Version(version) }
}

impl Tags {
    fn contain(&self, current: Option<u64>) -> bool {
        match self {
            Self::Any => current.is_some(),
            Self::Versions(versions) => versions.contains(&current.unwrap_or(ABSENT)),
        }
    }
}

fn read(headers: &HeaderMap, name: HeaderName) -> Result<Option<Tags>, Problem> {
    let mut found = None;
    for value in headers.get_all(&name) {
        let tags = tags(value);
        found = match (found, tags) {
            (None, Some(tags)) => Some(tags),
            (Some(Tags::Versions(mut all)), Some(Tags::Versions(more))) => {
                all.extend(more.into_iter().filter(|version| !all.contains(version)).collect::<Vec<_>>());
                Some(Tags::Versions(all))
            }
            _ => {
                let name = if name == IF_MATCH { "If-Match" } else { "If-None-Match" };
                let detail = format!("`{name}` must be `*` or a list of versions in double quotes, such as \"17\"");
                return Err(Problem::new(Kind::InvalidCondition, detail));
            }
        };
    }
    Ok(found)
}

/// Reads `*` or a list of entity tags. `None` if it is neither.
fn tags(value: &HeaderValue) -> Option<Tags> {
    let mut rest = value.as_bytes().trim_ascii();
    if rest == b"*" {
        return Some(Tags::Any);
    }
    let (mut versions, mut count) = (Vec::new(), 0);
    while !rest.is_empty() {
        // A list can have empty elements (RFC 9110, 5.6.1).
        if let Some(next) = rest.strip_prefix(b",") {
            rest = next.trim_ascii_start();
            continue;
        }
        let tag = rest.strip_prefix(b"W/").unwrap_or(rest).strip_prefix(b"\"")?;
        let end = tag.iter().position(|byte| *byte == b'"')?;
        count += 1;
        versions.extend(version(&tag[..end]).filter(|version| !versions.contains(version)));
        rest = tag[end + 1..].trim_ascii_start();
        if !rest.is_empty() && !rest.starts_with(b",") {
            return None;
        }
    }
    (count > 0).then_some(Tags::Versions(versions))
}

/// Parses the version in an unquoted tag.
fn version(tag: &[u8]) -> Option<u64> {
    let digits = tag.iter().take_while(|byte| byte.is_ascii_digit()).count();
    let (digits, suffix) = tag.split_at(digits);
    let coding = suffix.strip_prefix(b"--").or_else(|| suffix.strip_prefix(b"-"));
    let is_ours = suffix.is_empty() || coding.is_some_and(|coding| CODINGS.contains(&coding));
    is_ours.then(|| std::str::from_utf8(digits).ok()?.parse().ok()).flatten()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn read(matches: &[&str], matches_none: &[&str]) -> Result<Conditions, Problem> {
        let value = |text: &&str| HeaderValue::from_str(text).unwrap();
        let matches = matches.iter().map(|text| (IF_MATCH, value(text)));
        let matches_none = matches_none.iter().map(|text| (IF_NONE_MATCH, value(text)));
        let mut headers = HeaderMap::new();
        matches.chain(matches_none).for_each(|(name, value)| _ = headers.append(name, value));
        Conditions::read(&headers)
    }

    #[test]
    fn a_single_version_becomes_a_partition_condition_in_every_proxy_notation() {
        for text in [
            "\"17\"",
            "W/\"17\"",
            " \"17\" ",
            "\"17-gzip\"",
            "W/\"17--gzip\"",
            "\"17-br\"",
            "\"17\", \"17-gzip\"",
            ",\"17\",,",
        ] {
            assert_eq!(read(&[text], &[]).unwrap().as_one(), Some(Condition::Version(17)), "{text}");
        }
        assert_eq!(read(&["\"17\"", "W/\"17\""], &[]).unwrap().as_one(), Some(Condition::Version(17)));
        assert_eq!(read(&["\"17\", \"other\""], &[]).unwrap().as_one(), Some(Condition::Version(17)));
        assert_eq!(read(&[], &[]).unwrap().as_one(), Some(Condition::Always));
        assert_eq!(read(&["*"], &[]).unwrap().as_one(), Some(Condition::Exists));
        assert_eq!(read(&[], &["*"]).unwrap().as_one(), Some(Condition::Absent));
        assert_eq!(read(&["*"], &["\"other\""]).unwrap().as_one(), Some(Condition::Exists));
        for (matches, matches_none) in
            [(&["\"1\", \"2\""][..], &[][..]), (&["\"other\""], &[]), (&[], &["\"1\""]), (&["*"], &["*"])]
        {
            assert_eq!(read(matches, matches_none).unwrap().as_one(), None, "{matches:?} {matches_none:?}");
        }
    }

    #[test]
    fn a_list_matches_if_one_of_its_tags_does() {
        for (matches, matches_none, versions) in [
            (&["\"1\", W/\"2\""][..], &[][..], [false, true, true, false]),
            (&["\"1\"", "\"2\""], &[], [false, true, true, false]),
            (&["\"a,\", \"3-gzip\""], &[], [false, false, false, true]),
            (&["\"other\""], &[], [false; 4]),
            (&["*"], &[], [false, true, true, true]),
            (&[], &["\"1\", \"2\""], [true, false, false, true]),
            (&[], &["\"other\""], [true; 4]),
            (&[], &["*"], [true, false, false, false]),
            (&["\"1\", \"2\""], &["\"2\""], [false, true, false, false]),
            (&["*"], &["*"], [false; 4]),
        ] {
            let conditions = read(matches, matches_none).unwrap();
            let hold = [None, Some(1), Some(2), Some(3)].map(|current| conditions.hold(current));
            assert_eq!(hold, versions, "{matches:?} {matches_none:?}");
        }
    }

    #[test]
    fn invalid_tags_are_rejected_and_foreign_tags_match_nothing() {
        for text in ["17", "", ",", "\"", "\"17", "\"1\" \"2\"", "\"1\"2", "*, \"1\"", "w/\"1\"", "W/*", "**"] {
            assert!(read(&[text], &[]).is_err(), "{text}");
            assert!(read(&[], &[text]).is_err(), "{text}");
        }
        assert!(read(&["*", "\"1\""], &[]).is_err());
        for text in ["\"\"", "\"x\"", "\"-1\"", "\"+1\"", "\"1-x\"", "\"1gzip\"", "\"1-\"", "\"18446744073709551616\""]
        {
            let conditions = read(&[text], &[]).unwrap();
            assert!((0..20).all(|version| !conditions.hold(Some(version))), "{text}");
        }
    }
}
