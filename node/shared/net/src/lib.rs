//! Host name resolution and the open file limit, for clients and servers.
//!
//! This is a separate crate so that clients do not depend on the HTTP server.

pub mod names;
pub mod open_files;
