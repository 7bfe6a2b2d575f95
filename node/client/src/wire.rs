//! Serializes ids and states as JSON strings. For `#[serde(with = …)]`.
//!
//! # Why public structs have their own JSON
//!
//! The bodies of `annulus-api` gain fields, and the public structs of this crate must not. So the client reads and writes those bodies,
//! and converts them with private functions. The `Serialize` and `Deserialize` of a public struct are for applications.

use annulus_api::ring;
use annulus_types::member::MemberState;

/// A value as its text.
pub(crate) mod text {
    use std::fmt::Display;
    use std::str::FromStr;

    use serde::de::Error;
    use serde::{Deserialize, Deserializer, Serializer};

    pub(crate) fn serialize<T: Display, S: Serializer>(value: &T, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.collect_str(value)
    }

    pub(crate) fn deserialize<'de, T, D>(deserializer: D) -> Result<T, D::Error>
    where
        T: FromStr<Err: Display>,
        D: Deserializer<'de>,
    {
        String::deserialize(deserializer)?.parse().map_err(D::Error::custom)
    }
}

/// A value that may be absent, as its text or `null`.
pub(crate) mod optional {
    use std::fmt::Display;
    use std::str::FromStr;

    use serde::de::Error;
    use serde::{Deserialize, Deserializer, Serializer};

    pub(crate) fn serialize<T: Display, S: Serializer>(value: &Option<T>, serializer: S) -> Result<S::Ok, S::Error> {
        match value {
            Some(value) => serializer.collect_str(value),
            None => serializer.serialize_none(),
        }
    }

    pub(crate) fn deserialize<'de, T, D>(deserializer: D) -> Result<Option<T>, D::Error>
    where
        T: FromStr<Err: Display>,
        D: Deserializer<'de>,
    {
        let text = Option::<String>::deserialize(deserializer)?;
        text.map(|text| text.parse().map_err(D::Error::custom)).transpose()
    }
}

/// Values as a list of their texts.
pub(crate) mod list {
    use std::fmt::Display;
    use std::str::FromStr;

    use serde::de::Error;
    use serde::{Deserialize, Deserializer, Serializer};

    pub(crate) fn serialize<T: Display, S: Serializer>(values: &[T], serializer: S) -> Result<S::Ok, S::Error> {
        serializer.collect_seq(values.iter().map(ToString::to_string))
    }

    pub(crate) fn deserialize<'de, T, D>(deserializer: D) -> Result<Vec<T>, D::Error>
    where
        T: FromStr<Err: Display>,
        D: Deserializer<'de>,
    {
        let texts = Vec::<String>::deserialize(deserializer)?;
        texts.iter().map(|text| text.parse().map_err(D::Error::custom)).collect()
    }
}

/// A member's state as its name.
pub(crate) mod state {
    use annulus_types::member::MemberState;
    use serde::de::Error;
    use serde::{Deserialize, Deserializer, Serializer};

    use crate::wire::{state_of, state_text};

    pub(crate) fn serialize<S: Serializer>(state: &MemberState, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.serialize_str(state_text(*state))
    }

    pub(crate) fn deserialize<'de, D: Deserializer<'de>>(deserializer: D) -> Result<MemberState, D::Error> {
        let text = String::deserialize(deserializer)?;
        state_of(&text).ok_or_else(|| D::Error::custom(format!("unknown member state `{text}`")))
    }
}

/// The name of a member's state: `joining`, `active`, `leaving` or `draining`.
pub fn state_text(state: MemberState) -> &'static str {
    ring::MemberState::from(state).name()
}

/// Parses the name of a state.
pub(crate) fn state_of(text: &str) -> Option<MemberState> {
    ring::MemberState::parse(text).map(Into::into)
}
