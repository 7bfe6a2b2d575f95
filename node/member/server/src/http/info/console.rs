//! `GET /ui`: the files of the web console. They need no credentials, because they contain nothing about the store.

use annulus_api::route::Route;
use annulus_console::File;
use annulus_http::response::{content, empty};
use annulus_http::{Kind, Problem, Response};
use bytes::Bytes;
use http::StatusCode;
use http::header::{CONTENT_SECURITY_POLICY, HeaderValue, LOCATION, REFERRER_POLICY, X_CONTENT_TYPE_OPTIONS};

/// The page runs only its own files, reaches only its member, and can't turn text into markup.
const POLICY: &str = "default-src 'none'; script-src 'self'; style-src 'self'; img-src 'self'; connect-src 'self'; \
                      base-uri 'none'; form-action 'none'; frame-ancestors 'none'; require-trusted-types-for 'script'";

/// Returns a file, or the way to the page.
pub(crate) fn handle(is_on: bool, route: Route, path: &str) -> Result<Response, Problem> {
    if !is_on {
        return Err(Problem::new(Kind::UnknownPath, "the console is turned off by this member's setting `console`"));
    }
    if route == Route::Console {
        let mut response = empty(StatusCode::TEMPORARY_REDIRECT);
        // A relative address also works behind a proxy that adds a prefix.
        response.headers_mut().insert(LOCATION, HeaderValue::from_static("ui/"));
        return Ok(response);
    }
    let file = File::find(route.parameter(path));
    let file =
        file.ok_or_else(|| Problem::new(Kind::UnknownPath, "the console has no such file; it starts at /ui/"))?;
    let mut response = content(file.content_type(), Bytes::from_static(file.bytes));
    response.headers_mut().extend([
        (CONTENT_SECURITY_POLICY, HeaderValue::from_static(POLICY)),
        (X_CONTENT_TYPE_OPTIONS, HeaderValue::from_static("nosniff")),
        (REFERRER_POLICY, HeaderValue::from_static("same-origin")),
    ]);
    Ok(response)
}
