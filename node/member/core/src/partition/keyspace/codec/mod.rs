//! Encoding of the log entries, requests and responses of keyspaces.

mod fields;
mod loads;
mod requests;
mod responses;

pub use fields::*;
pub(crate) use loads::{read_mode, write_mode};
pub use requests::*;
pub use responses::*;
