//! Optional fields of requests.

use serde::{Deserialize, Deserializer};

/// Reads a field that can be omitted, but can't be `null`. Use it as `#[serde(default, deserialize_with = "not_null")]`.
///
/// JavaScript writes NaN and Infinity as `null`, and scripts write an unset variable so. The default of the field would hide that mistake.
///
/// # Errors
///
/// The value is not a `T`.
pub fn not_null<'de, T: Deserialize<'de>, D: Deserializer<'de>>(from: D) -> Result<Option<T>, D::Error> {
    T::deserialize(from).map(Some)
}
