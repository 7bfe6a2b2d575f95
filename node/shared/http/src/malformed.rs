//! Explanations for requests that hyper cannot parse. hyper's own messages do not name the remedy.

use std::error::Error;
use std::io;

/// Start of hyper's message about a request head, and what is wrong with that head. hyper offers no other way to distinguish them.
const HEAD: &[(&str, &str)] = &[
    (
        "invalid HTTP method",
        "its method has a character that is not allowed; a request starts like `GET /v1/kv/a HTTP/1.1`",
    ),
    ("invalid HTTP version", "its first line must end with `HTTP/1.1`; a space in the path is written `%20`"),
    ("invalid URI", "its path has a character that must be percent-encoded"),
    (
        "invalid HTTP header",
        "a header is malformed; each one is a line like `Name: value`, without a space before the colon",
    ),
    ("invalid content-length", "`Content-Length` must be a whole number"),
    ("invalid transfer-encoding", "`Transfer-Encoding` must be `chunked`"),
    ("unexpected transfer-encoding", "`Transfer-Encoding` needs HTTP/1.1"),
];

/// Explains why the head of a request is invalid.
pub(crate) fn head(error: &hyper::Error) -> &'static str {
    let message = error.to_string();
    let known = HEAD.iter().find(|(start, _)| message.starts_with(start));
    known.map_or("its head is malformed", |(_, reason)| reason)
}

/// Explains why the body of a request cannot be read.
pub(crate) fn body(error: &hyper::Error) -> &'static str {
    match error.source().and_then(|source| source.downcast_ref::<io::Error>()).map(io::Error::kind) {
        Some(io::ErrorKind::UnexpectedEof) => "the connection ended before all of it arrived",
        Some(io::ErrorKind::InvalidInput | io::ErrorKind::InvalidData) => {
            "a chunk is malformed; each one is its length in hexadecimal digits, a line break, its bytes, and a line break"
        }
        _ => "the connection failed",
    }
}
