//! `GET /ui`: the files of the web console. They need no credentials, because they contain nothing about the store.

use annulus_api::route::Route;
use annulus_console::File;
use annulus_http::response::{content, empty};
use annulus_http::{Kind, Problem, Response};
use bytes::Bytes;
use http::header::{ACCEPT, CONTENT_SECURITY_POLICY, HeaderValue, LOCATION, REFERRER_POLICY, X_CONTENT_TYPE_OPTIONS};
use http::request::Parts;
use http::{Method, StatusCode};

/// The page runs only its own files, reaches only its member, and can't turn text into markup.
const POLICY: &str = "default-src 'none'; script-src 'self'; style-src 'self'; img-src 'self'; connect-src 'self'; \
                      base-uri 'none'; form-action 'none'; frame-ancestors 'none'; require-trusted-types-for 'script'";

/// Whether a browser asks for the page at `/`. Other clients get the error that lists the paths.
pub(crate) fn is_browser_at_root(parts: &Parts) -> bool {
    let is_html =
        |range: &str| range.split(';').next().is_some_and(|name| name.trim().eq_ignore_ascii_case("text/html"));
    let has_html = |value: &HeaderValue| value.to_str().is_ok_and(|ranges| ranges.split(',').any(is_html));
    parts.uri.path() == "/"
        && (parts.method == Method::GET || parts.method == Method::HEAD)
        && parts.headers.get_all(ACCEPT).iter().any(has_html)
}

/// Returns a file, or the way to the page.
pub(crate) fn handle(is_on: bool, route: Route, path: &str) -> Result<Response, Problem> {
    if !is_on {
        return Err(Problem::new(Kind::UnknownPath, "the console is turned off by this member's setting `console`"));
    }
    if route == Route::Console {
        let mut response = empty(StatusCode::TEMPORARY_REDIRECT);
        // A relative address works from `/` and from `/ui`, also behind a proxy that adds a prefix.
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
