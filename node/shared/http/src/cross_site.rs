//! Keeps the pages of other sites from using the store through the browser of a user.
//!
//! A browser sends a simple `POST` to any address that a page names. An open store would run it, and so would a store for which the
//! browser has a client certificate. A page can also read, if its owner points its name at this server (DNS rebinding).
//!
//! | the request has | it may write if | it may read if |
//! | --- | --- | --- |
//! | `Sec-Fetch-Site`, as with https and localhost | the page has the same origin | always |
//! | only `Origin` | that origin is trusted; or it is the `Host`, and not a name that anyone could point at this server | that origin is not the `Host`, so that the browser checks CORS; or as in the next row |
//! | only `Accept-Language` | always, because a browser's write has `Origin` | the `Host` is trusted, or not a name that anyone could point at this server |
//!
//! # Why `Accept-Language` identifies a browser
//!
//! A page can change its value, but can't remove it. Programs rarely send it. The `fetch` of Node.js does, together with `Sec-Fetch-Mode`,
//! which a page with plain http can't send.

use std::net::IpAddr;

use http::Uri;
use http::header::{ACCEPT_LANGUAGE, HOST, HeaderName, ORIGIN};
use http::request::Parts;
use http::uri::Authority;

use crate::problem::{Kind, Problem};

static SEC_FETCH_SITE: HeaderName = HeaderName::from_static("sec-fetch-site");
static SEC_FETCH_MODE: HeaderName = HeaderName::from_static("sec-fetch-mode");

/// Rejects a request that a page of another site has caused, if it can change something or the page can read the response.
pub fn check(parts: &Parts, is_trusted: impl FnOnce(&str) -> bool) -> Result<(), Problem> {
    if parts.method.is_safe() {
        return check_read(parts, is_trusted);
    }
    let is_allowed = match (parts.headers.get(&SEC_FETCH_SITE), parts.headers.get(ORIGIN)) {
        (None, None) => true,
        (Some(site), _) => site == "same-origin" || site == "none",
        (None, Some(origin)) => origin.to_str().is_ok_and(|origin| is_own(parts, origin) || is_trusted(origin)),
    };
    if is_allowed {
        return Ok(());
    }
    let detail = "a browser has sent this request for a page of another site, or for a page with plain http whose name this server \
                  does not know; serve the page and the store at one origin; nothing was changed";
    Err(Problem::new(Kind::CrossSiteRequest, detail))
}

fn check_read(parts: &Parts, is_trusted: impl FnOnce(&str) -> bool) -> Result<(), Problem> {
    let has = |name| parts.headers.contains_key(name);
    if !has(&ACCEPT_LANGUAGE) || has(&SEC_FETCH_SITE) || has(&SEC_FETCH_MODE) {
        return Ok(());
    }
    let Some(host) = host(parts) else { return Ok(()) };
    let own = format!("http://{}", host.to_ascii_lowercase());
    let has_other_origin = parts.headers.get(ORIGIN).is_some_and(|origin| *origin != own);
    if has_other_origin || is_own(parts, &own) || is_trusted(&own) {
        return Ok(());
    }
    let detail = "a browser has sent this request to a name that this server does not know, and that could belong to another site; use \
                  the IP address, localhost or https, or add the origin to `allowed_origins` of the members";
    Err(Problem::new(Kind::CrossSiteRequest, detail))
}

/// With DNS rebinding, a hostile page has the same origin as the server. It then has a name, and no valid certificate.
fn is_own(parts: &Parts, origin: &str) -> bool {
    let Ok(origin) = origin.parse::<Uri>() else { return false };
    let (Some(scheme), Some(authority)) = (origin.scheme_str(), origin.authority()) else { return false };
    let name = authority.host().trim_matches(['[', ']']);
    host(parts).is_some_and(|host| host.eq_ignore_ascii_case(authority.as_str()))
        && (scheme == "https" || name == "localhost" || name.parse::<IpAddr>().is_ok())
}

fn host(parts: &Parts) -> Option<&str> {
    parts.uri.authority().map(Authority::as_str).or_else(|| parts.headers.get(HOST)?.to_str().ok())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_browser_reads_only_at_names_that_no_other_site_can_have() {
        let may_read = |host: &str, headers: &[(&str, &str)]| {
            let request =
                headers.iter().fold(http::Request::get("/v1/kv"), |it, (name, value)| it.header(*name, *value));
            let (parts, ()) = request.header(HOST, host).body(()).unwrap().into_parts();
            check(&parts, |origin| origin == "http://known.example:7070").is_ok()
        };
        let browser = ("accept-language", "*");
        for host in ["localhost:7070", "10.0.0.1:7070", "[::1]:7070", "Known.example:7070"] {
            assert!(may_read(host, &[browser]), "{host}");
        }
        let other = "news.example:7070";
        assert!(!may_read(other, &[browser]) && !may_read(other, &[browser, ("origin", "http://news.example:7070")]));
        assert!(may_read(other, &[]), "a program");
        assert!(may_read(other, &[browser, ("sec-fetch-mode", "cors")]), "Node.js");
        assert!(may_read(other, &[browser, ("origin", "https://app.example")]), "the browser checks CORS");
    }

    fn is_allowed(method: &str, host: &str, headers: &[(&str, &str)]) -> bool {
        let request = http::Request::builder().method(method).uri("/v1/txn").header(HOST, host);
        let request = headers.iter().fold(request, |request, (name, value)| request.header(*name, *value));
        check(&request.body(()).unwrap().into_parts().0, |origin| origin == "http://trusted.example").is_ok()
    }

    #[test]
    fn programs_and_reads_are_not_affected() {
        assert!(is_allowed("POST", "store.example", &[("sec-fetch-mode", "cors")]));
        assert!(is_allowed("GET", "store.example", &[("sec-fetch-site", "cross-site")]));
    }

    #[test]
    fn only_a_page_of_the_same_origin_writes() {
        for (site, expected) in [("same-origin", true), ("none", true), ("same-site", false), ("cross-site", false)] {
            let headers = [("sec-fetch-site", site), ("origin", "http://trusted.example")];
            assert_eq!(is_allowed("POST", "localhost:7070", &headers), expected, "{site}");
        }
    }

    #[test]
    fn without_fetch_metadata_the_origin_must_be_the_host_and_safe_from_rebinding() {
        for (host, origin, expected) in [
            ("10.0.0.1:7070", "http://10.0.0.1:7070", true),
            ("[::1]:7070", "http://[::1]:7070", true),
            ("store.example", "https://store.example", true),
            ("10.0.0.1:7070", "http://trusted.example", true),
            ("10.0.0.1:7070", "http://10.0.0.1:8080", false),
            ("10.0.0.1:7070", "null", false),
            ("rebound.example:7070", "http://rebound.example:7070", false),
        ] {
            assert_eq!(is_allowed("PUT", host, &[("origin", origin)]), expected, "{origin}");
        }
    }
}
