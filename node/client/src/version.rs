//! The version of a key.

use std::fmt;
use std::str::FromStr;

/// The version of a key's value. It increases with every write to the key, even across moves and restarts.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Version(pub u64);

impl fmt::Display for Version {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.fmt(f)
    }
}

/// The error for a string that is not a valid [`Version`].
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("`{0}` is not a version (a whole number, such as 42)")]
pub struct ParseVersionError(String);

impl FromStr for Version {
    type Err = ParseVersionError;

    /// Parses `42` or the ETag form `"42"`.
    fn from_str(text: &str) -> Result<Self, ParseVersionError> {
        let error = || ParseVersionError(text.to_owned());
        let digits = text.strip_prefix('"').and_then(|rest| rest.strip_suffix('"')).unwrap_or(text);
        if !digits.bytes().all(|byte| byte.is_ascii_digit()) {
            return Err(error());
        }
        digits.parse().map(Self).map_err(|_| error())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_version_is_read_from_a_number_and_from_an_etag() {
        assert_eq!("42".parse(), Ok(Version(42)));
        assert_eq!("\"42\"".parse(), Ok(Version(42)));
        for text in ["", "\"\"", "+1", "W/\"1\"", "-1", "1 ", "18446744073709551616"] {
            assert!(text.parse::<Version>().is_err(), "{text}");
        }
    }
}
