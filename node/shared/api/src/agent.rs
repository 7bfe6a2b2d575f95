//! The `User-Agent` of this process. A store shows it in `top`, in the audit log, and in its lists of watches and leases.

use std::sync::OnceLock;

use http::HeaderMap;
use http::header::{HeaderValue, USER_AGENT};

static AGENT: OnceLock<HeaderValue> = OnceLock::new();

/// Names this process after a command of `annulus`. It has no effect after the first request.
pub fn set_command(command: &str) {
    AGENT.get_or_init(|| describe("annulus", command));
}

/// Adds the header, unless the request has that of an application. Without a command, it names the executable file.
pub fn add_to(headers: &mut HeaderMap) {
    let of_program = || {
        let path = std::env::current_exe().unwrap_or_default();
        describe("annulus-client", &path.file_name().unwrap_or_default().to_string_lossy())
    };
    headers.entry(USER_AGENT).or_insert_with(|| AGENT.get_or_init(of_program).clone());
}

fn describe(product: &str, program: &str) -> HeaderValue {
    let is_plain = |character: &char| character.is_ascii_alphanumeric() || " ._-".contains(*character);
    let program: String = program.chars().filter(is_plain).collect();
    let comment = if program.is_empty() { program } else { format!(" ({program})") };
    // All threads clone the value, and a static one needs no counter.
    HeaderValue::from_static(format!("{product}/{}{comment}", env!("CARGO_PKG_VERSION")).leak())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn any_name_of_a_program_gives_a_valid_header() {
        let version = env!("CARGO_PKG_VERSION");
        assert_eq!(describe("annulus", "a\n(b)é"), format!("annulus/{version} (ab)"));
        assert_eq!(describe("annulus", "é"), format!("annulus/{version}"));
    }

    #[test]
    fn the_header_of_an_application_is_kept() {
        let (mut own, mut other) = (HeaderMap::new(), HeaderMap::new());
        other.insert(USER_AGENT, HeaderValue::from_static("shop/1"));
        [&mut own, &mut other].into_iter().for_each(add_to);
        assert!(own[USER_AGENT].to_str().unwrap().contains("(annulus_api-"));
        assert_eq!(other[USER_AGENT], "shop/1");
    }
}
