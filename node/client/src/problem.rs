//! The error responses of the store.

use std::fmt;

use annulus_api::problem::Kind;
use serde::Deserialize;

/// An error response from the store (`application/problem+json`, RFC 9457).
#[derive(Debug, Clone, PartialEq, Eq, Default, Deserialize)]
#[serde(default)]
pub struct Problem {
    /// A stable URI whose last segment identifies the kind of problem (see [`Problem::kind`]).
    pub r#type: String,
    /// A human-readable summary of the kind.
    pub title: String,
    /// The HTTP status.
    pub status: u16,
    /// A description of this occurrence, including the limit or field that caused it.
    pub detail: String,
    /// Additional fields, such as `partitions` or `current`.
    #[serde(flatten)]
    pub other: serde_json::Map<String, serde_json::Value>,
}

impl Problem {
    /// Parses an error response. A body in another format, such as a proxy's error page, is truncated and used as the
    /// detail.
    pub(crate) fn read(status: u16, body: &[u8]) -> Self {
        match serde_json::from_slice::<Self>(body) {
            Ok(problem) => Self { status, ..problem },
            Err(_) => {
                let text: String = String::from_utf8_lossy(body).trim().chars().take(200).collect();
                Self { status, detail: text, ..Self::default() }
            }
        }
    }

    /// Whether credentials are missing or invalid (`unauthenticated`), no rule allows the request (`forbidden`), or the port needs the other
    /// scheme (`tls-required`, `tls-disabled`).
    pub fn is_denied(&self) -> bool {
        [Kind::Unauthenticated, Kind::Forbidden, Kind::TlsRequired, Kind::TlsDisabled]
            .into_iter()
            .any(|kind| self.is(kind))
    }

    pub(crate) fn is(&self, kind: Kind) -> bool {
        self.kind() == kind.slug()
    }

    /// The last segment of the type: `outcome-unknown` of `https://annulus.dev/problems/outcome-unknown`.
    pub fn kind(&self) -> &str {
        self.r#type.rsplit(['/', ':', '#']).next().unwrap_or_default()
    }
}

impl fmt::Display for Problem {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let words = if self.detail.is_empty() { &self.title } else { &self.detail };
        match (words.is_empty(), self.kind()) {
            (true, "") => write!(f, "HTTP status {}", self.status),
            (true, kind) => write!(f, "{kind} (HTTP status {})", self.status),
            (false, _) => write!(f, "{words} (HTTP status {})", self.status),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn kind_is_the_last_segment_of_the_type() {
        for text in ["https://annulus.dev/problems/outcome-unknown", "outcome-unknown", "urn:annulus:outcome-unknown"] {
            let problem = Problem { r#type: text.into(), ..Problem::default() };
            assert_eq!(problem.kind(), "outcome-unknown");
        }
    }

    #[test]
    fn non_json_error_body_is_truncated() {
        let problem = Problem::read(502, format!("<html>{}", "x".repeat(5000)).as_bytes());
        assert_eq!((problem.status, problem.detail.chars().count()), (502, 200));
    }
}
