//! `GET /openapi.json`: the API description.

use annulus_api::openapi::DESCRIPTION;
use annulus_http::response::{Response, content};
use bytes::Bytes;

/// Returns the embedded description.
pub(crate) fn handle() -> Response {
    content("application/json", Bytes::from_static(DESCRIPTION.as_bytes()))
}
