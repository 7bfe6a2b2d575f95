//! The origins whose pages may read watches.

use std::fmt;
use std::str::FromStr;

use http::uri::Authority;

/// Origins in the form in which browsers send them, or `*` for all.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct Origins(Vec<String>);

impl Origins {
    /// Whether the list has exactly this text.
    pub fn contains(&self, origin: &[u8]) -> bool {
        self.0.iter().any(|allowed| allowed.as_bytes() == origin)
    }
}

impl FromStr for Origins {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let origins = text.split(',').map(str::trim).filter(|origin| !origin.is_empty());
        let invalid = |text| {
            format!(
                "`{text}` is not an origin; write `*`, or a scheme and a host without a path or wildcard, such as https://app.example.com"
            )
        };
        origins.map(|text| origin(text).ok_or_else(|| invalid(text))).collect::<Result<_, _>>().map(Self)
    }
}

impl fmt::Display for Origins {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0.join(","))
    }
}

/// Returns an origin as a browser sends it: in lower case, and without a default port.
fn origin(text: &str) -> Option<String> {
    let text = text.strip_suffix('/').unwrap_or(text).to_ascii_lowercase();
    let (scheme, host, default_port) = match text.split_once("://") {
        Some(("http", host)) => ("http", host, ":80"),
        Some(("https", host)) => ("https", host, ":443"),
        _ => return (text == "*").then_some(text),
    };
    host.parse::<Authority>().ok().filter(|_| !host.contains(['*', '@']))?;
    Some(format!("{scheme}://{}", host.strip_suffix(default_port).unwrap_or(host)))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn origins_get_the_form_that_browsers_send() {
        let origins: Origins = "HTTPS://App.example.com:443/, http://[::1]:8080,*".parse().unwrap();
        assert_eq!(origins.to_string(), "https://app.example.com,http://[::1]:8080,*");
        for wrong in ["app.example.com", "https://a/path", "https://*.example.com", "null", "ftp://a", "https://"] {
            assert!(wrong.parse::<Origins>().unwrap_err().contains("is not an origin"), "{wrong}");
        }
    }
}
