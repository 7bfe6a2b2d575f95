//! Builds a sorted page of keys or locks from all partitions.
//!
//! Names are spread over the partitions by hash. So every partition returns its first names after the cursor, and the
//! results are merged. When the buffered names of a partition run out, the merge first fetches more, because the next
//! name could be there. If one partition fails, the whole request fails. A client could not notice that a page is
//! incomplete.
//!
//! For a short page of keys, each lane merges its own partitions first, and counts as one source. Partitions that it can't
//! read at once become sources of their own.
//!
//! ```text
//! partitions ─▶ names with their content ─▶ merge ─▶ page
//!                     │ too much to keep               ▲
//!                     └─▶ names only ─▶ merge ─▶ read ─┘  one name after the other
//! ```
//!
//! The leaders report the keys of transactions that ended recently. If none of the page's keys is among them, the page is
//! consistent. Otherwise the leaders are queried for transactions that were prepared after the page was read. If there are any,
//! the page is read again while the leaders pause transactions that write keys of the listing.
//!
//! A caller may be allowed to see only some prefixes within the requested one. Only those are read, in order.
//!
//! # Invariants
//!
//! - A page shows a transaction completely or not at all, unless it is a stale read.
//! - A page has every visible name from its start to its last name, in ascending order.
//! - Memory does not depend on the number of partitions: a listing keeps the content of about two pages. The runtime reserves
//!   memory for each reply of unknown size in advance.

mod batches;
mod content;
mod machine;
mod merge;
mod query;
mod reads;

pub use content::{Content, Part, in_moment};
pub use machine::{Call, Listing, Next};
pub use query::{Error, Host, Limits, Page, Query};
