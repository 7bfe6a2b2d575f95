//! Parses the body of a request, and names the field that has a wrong value.

use std::fmt;

use serde::Deserialize;

/// Longest path of a field in an error, in bytes. The client chooses the names in a map.
const MAX_FIELD_BYTES: usize = 200;

/// The reason why a body is invalid. Its text is that of serde_json, after the field in backticks if that is known.
#[derive(Debug)]
pub struct Error {
    field: Option<String>,
    reason: String,
}

impl Error {
    /// Path of the value that has a wrong type or is out of range, such as `then[0].increment.by`.
    pub fn field(&self) -> Option<&str> {
        self.field.as_deref()
    }
}

impl fmt::Display for Error {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match &self.field {
            Some(field) => write!(f, "`{field}`: {}", self.reason),
            None => f.write_str(&self.reason),
        }
    }
}

impl std::error::Error for Error {}

/// Parses a body.
///
/// # Errors
///
/// It is not JSON, or does not match `T`.
pub fn parse<'a, T: Deserialize<'a>>(body: &'a [u8]) -> Result<T, Error> {
    serde_json::from_slice(body).map_err(|error| {
        let reason = error.to_string();
        let is_about_value = ["invalid type: ", "invalid value: "].iter().any(|start| reason.starts_with(start));
        Error { field: is_about_value.then(|| invalid_field::<T>(body)).flatten(), reason }
    })
}

/// Parses the body again, so that only an invalid one has the cost of tracking the path.
fn invalid_field<'a, T: Deserialize<'a>>(body: &'a [u8]) -> Option<String> {
    let error = serde_path_to_error::deserialize::<_, T>(&mut serde_json::Deserializer::from_slice(body)).err()?;
    error.path().iter().next()?;
    let mut field = error.path().to_string();
    field.truncate(field.floor_char_boundary(MAX_FIELD_BYTES));
    Some(field)
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use super::*;
    use crate::txn::Txn;

    #[test]
    fn only_a_wrong_value_has_a_field() {
        for (body, field) in [
            (r#"{"then": [{}, {"increment": {"key": "a", "by": null}}]}"#, Some("then[1].increment.by")),
            (r#"{"if": [{"version": -1}]}"#, Some("if[0].version")),
            (r#"{"then": [{"putt": {}}]}"#, None),
            (r#"{"then": [{"increment": {"by": NaN}}]}"#, None),
            ("null", None),
        ] {
            assert_eq!(parse::<Txn>(body.as_bytes()).unwrap_err().field(), field, "{body}");
        }
    }

    #[test]
    fn a_long_name_is_cut() {
        let body = format!(r#"{{"a{}": null}}"#, "ü".repeat(1000));
        let error = parse::<BTreeMap<String, u64>>(body.as_bytes()).unwrap_err();
        assert_eq!(error.field().unwrap().len(), MAX_FIELD_BYTES - 1);
    }
}
