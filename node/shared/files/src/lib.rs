//! Parsing of user input: the configuration of a member, StorageClusters, transactions, kubeconfigs, JSON in
//! requests, and the [`units`] of durations and sizes.
//!
//! ```text
//!  path, `-` ─▶ source ─▶ text: byte order mark, UTF-16 ─▶ yaml, json ─▶ a type, or a Mistake: line, column, reason
//! ```
//!
//! Lines end with LF or CR LF. `wording` translates the messages of serde, serde_json and serde_yaml into plain words.
//!
//! It never guesses an encoding, and never changes a file.

mod invisible;
pub mod json;
mod mistake;
mod private;
mod source;
mod text;
pub mod units;
mod wording;
pub mod yaml;

pub use mistake::Mistake;
pub use private::create_private_folder;
pub use source::{Error, load};
pub use text::other_encoding;
pub use wording::plain;
