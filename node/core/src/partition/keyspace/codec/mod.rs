//! Encoding of the log entries, requests and responses of keyspaces.

mod fields;
mod requests;
mod responses;

pub use fields::*;
pub use requests::*;
pub use responses::*;
