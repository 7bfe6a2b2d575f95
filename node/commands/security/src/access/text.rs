//! Names, prefixes and limits in the output of `annulus access`.

use annulus_access::Quota;
use annulus_command::{eprintln, output};
use annulus_files::units::write_size;

/// Puts a name in quotes if a part of it can't be seen.
pub(super) fn visible(name: &str) -> String {
    let quoted = format!("{name:?}");
    if name.trim() == name && quoted.len() == name.len() + 2 { name.to_owned() } else { quoted }
}

/// Formats a prefix as an argument of `access quota` and `access audit`.
pub(super) fn quoted_prefix(prefix: &str) -> String {
    format!("{:?}", output::name(prefix.as_bytes()))
}

pub(super) fn quota_text(quota: &Quota) -> String {
    let keys = quota.max_keys.map(output::keys);
    let limits = Vec::from_iter(quota.max_bytes.map(write_size).into_iter().chain(keys));
    format!("at most {} under {:?}", limits.join(" and "), quota.keys)
}

pub(super) fn warn_of_wildcard(prefix: &str) {
    if prefix.ends_with('*') {
        eprintln!(
            "annulus: `*` in {prefix:?} is not a wildcard; without it, the prefix matches all names that start with it"
        );
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_name_with_an_invisible_part_is_quoted() {
        let names = ["Jörg M", "alice ", "alice\u{a0}", "a\u{200b}b"].map(visible);
        assert_eq!(names, ["Jörg M", r#""alice ""#, r#""alice\u{a0}""#, r#""a\u{200b}b""#]);
    }
}
