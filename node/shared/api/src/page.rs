//! The body of the listings of keys and locks.

use serde::{Deserialize, Serialize};

/// A part of a listing, in the order of the names.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct Page<T> {
    pub items: Vec<T>,
    /// Cursor for the next page; null on the last page.
    pub cursor: Option<String>,
    /// A watch that continues after this id receives every later change. With several pages, use the id of the first.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub id: Option<String>,
}
