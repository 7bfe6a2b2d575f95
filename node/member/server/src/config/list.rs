//! Settings that a file gives as a list, or as text with commas as in the environment.

use std::fmt;
use std::marker::PhantomData;
use std::str::FromStr;

use serde::de::{self, Deserialize, DeserializeSeed, Deserializer, SeqAccess, Visitor};

/// Reads a type that parses text with commas. The field is its description for errors.
pub(super) struct List<T>(pub(super) &'static str, pub(super) PhantomData<T>);

impl<'de, T: FromStr<Err = String>> Visitor<'de> for List<T> {
    type Value = T;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.0)
    }

    fn visit_str<E: de::Error>(self, text: &str) -> Result<T, E> {
        text.parse().map_err(E::custom)
    }

    fn visit_seq<A: SeqAccess<'de>>(self, mut list: A) -> Result<T, A::Error> {
        let mut items = Vec::new();
        while let Some(item) = list.next_element_seed(Item::<T>(PhantomData))? {
            items.push(item);
        }
        self.visit_str(&items.join(","))
    }
}

/// Reads one item, and checks it at once, so that an error has its position.
struct Item<T>(PhantomData<T>);

impl<'de, T: FromStr<Err = String>> DeserializeSeed<'de> for Item<T> {
    type Value = String;

    fn deserialize<D: Deserializer<'de>>(self, deserializer: D) -> Result<String, D::Error> {
        let text = String::deserialize(deserializer)?;
        text.parse::<T>().map(|_| text).map_err(de::Error::custom)
    }
}

macro_rules! as_list {
    ($($type:ident $description:literal;)*) => {$(
        impl<'de> Deserialize<'de> for $type {
            fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
                deserializer.deserialize_any(list::List($description, std::marker::PhantomData))
            }
        }

        impl Serialize for $type {
            fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
                serializer.collect_str(self)
            }
        }
    )*};
}
