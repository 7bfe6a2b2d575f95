//! Tests of the server over loopback connections.

mod bursts;
mod http2;
mod idle;
mod malformed;
