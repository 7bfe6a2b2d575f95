//! Tests of the server over loopback connections.

mod http2;
mod malformed;
