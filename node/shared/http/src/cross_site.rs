//! Keeps the pages of other sites from writing through the browser of a user.
//!
//! A browser sends a simple `POST` to any address that a page names. An open store would run it, and so would a store for which the
//! browser has a client certificate. Programs send neither of the headers that are checked here.
//!
//! | the request has | it may write if |
//! | --- | --- |
//! | `Sec-Fetch-Site`, as with https and localhost | the page has the same origin |
//! | only `Origin` | that origin is trusted; or it is the `Host`, and not a name that anyone could point at this server |

use std::net::IpAddr;

use http::Uri;
use http::header::{HOST, HeaderName, ORIGIN};
use http::request::Parts;

use crate::problem::{Kind, Problem};

static SEC_FETCH_SITE: HeaderName = HeaderName::from_static("sec-fetch-site");

/// Rejects a request that can change something, and that a page of another site has caused.
pub fn check(parts: &Parts, is_trusted: impl FnOnce(&str) -> bool) -> Result<(), Problem> {
    if parts.method.is_safe() {
        return Ok(());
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

/// With DNS rebinding, a hostile page has the same origin as the server. It then has a name, and no valid certificate.
fn is_own(parts: &Parts, origin: &str) -> bool {
    let Ok(origin) = origin.parse::<Uri>() else { return false };
    let (Some(scheme), Some(authority)) = (origin.scheme_str(), origin.authority()) else { return false };
    let host = parts.headers.get(HOST).and_then(|host| host.to_str().ok());
    let host = parts.uri.authority().map(http::uri::Authority::as_str).or(host);
    let name = authority.host().trim_matches(['[', ']']);
    host.is_some_and(|host| host.eq_ignore_ascii_case(authority.as_str()))
        && (scheme == "https" || name == "localhost" || name.parse::<IpAddr>().is_ok())
}

#[cfg(test)]
mod tests {
    use super::*;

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
