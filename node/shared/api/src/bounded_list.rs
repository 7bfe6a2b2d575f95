//! A JSON list with a limit. Items beyond the limit are counted and dropped, so that a body with too many items uses
//! only as much memory as a valid one.

use std::fmt;

use serde::de::{SeqAccess, Visitor};
use serde::{Deserialize, Deserializer};

/// A list of at most `MOST` items.
#[derive(Debug, PartialEq)]
pub struct BoundedList<T, const MOST: usize> {
    pub items: Vec<T>,
    /// Number of items in the JSON.
    pub count: usize,
}

impl<T, const MOST: usize> Default for BoundedList<T, MOST> {
    fn default() -> Self {
        Self { items: Vec::new(), count: 0 }
    }
}

impl<'de, T: Deserialize<'de>, const MOST: usize> Deserialize<'de> for BoundedList<T, MOST> {
    fn deserialize<D: Deserializer<'de>>(from: D) -> Result<Self, D::Error> {
        from.deserialize_seq(ListVisitor(Self::default()))
    }
}

struct ListVisitor<T, const MOST: usize>(BoundedList<T, MOST>);

impl<'de, T: Deserialize<'de>, const MOST: usize> Visitor<'de> for ListVisitor<T, MOST> {
    type Value = BoundedList<T, MOST>;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("a list")
    }

    fn visit_seq<A: SeqAccess<'de>>(self, mut seq: A) -> Result<Self::Value, A::Error> {
        let Self(mut list) = self;
        while let Some(item) = seq.next_element()? {
            list.count += 1;
            if list.items.len() < MOST {
                list.items.push(item);
            }
        }
        Ok(list)
    }
}
