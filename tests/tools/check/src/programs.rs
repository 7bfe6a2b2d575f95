//! Finds the test programs in cargo's JSON messages.

use std::path::{Path, PathBuf};

/// Builds test programs. Prints a JSON line for each to stdout, and compiler errors to stderr.
pub(crate) const BUILD: &str = "cargo test --no-run --timings --message-format json-render-diagnostics";

/// A test program of the workspace.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Program {
    /// The name in `cargo test --test NAME`.
    pub(crate) name: String,
    pub(crate) executable: PathBuf,
    /// The folder of its package, in which `cargo test` would run it.
    pub(crate) folder: PathBuf,
}

/// Returns the test programs in cargo's messages.
pub(crate) fn from_messages(messages: &str) -> Vec<Program> {
    messages.lines().filter_map(from_message).collect()
}

fn from_message(message: &str) -> Option<Program> {
    // Ordinary binaries also have an executable, but not the test profile.
    let (target, profile) = message.split_once("\"profile\":{")?;
    if !profile.split('}').next()?.contains("\"test\":true") {
        return None;
    }
    let executable = PathBuf::from(string_field(profile, "executable")?);
    let folder = Path::new(&string_field(target, "manifest_path")?).parent()?.to_path_buf();
    Some(Program { name: string_field(target, "name")?, executable, folder })
}

/// Returns the first string field with this name in a line of JSON.
fn string_field(json: &str, field: &str) -> Option<String> {
    let start = format!("\"{field}\":\"");
    let mut rest = json[json.find(&start)? + start.len()..].chars();
    let mut text = String::new();
    loop {
        match rest.next()? {
            '"' => return Some(text),
            // Paths contain only escaped quotation marks and backslashes.
            '\\' => text.push(rest.next()?),
            letter => text.push(letter),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const RING: &str = r#"{"reason":"compiler-artifact","package_id":"path+file:///src/tests#suite@0.1.0","manifest_path":"/src/tests/Cargo.toml","target":{"kind":["test"],"crate_types":["bin"],"name":"ring","src_path":"/src/tests/ring/main.rs","edition":"2024","doc":false,"doctest":false,"test":true},"profile":{"opt_level":"0","debuginfo":"line-tables-only","debug_assertions":true,"overflow_checks":true,"test":true},"features":[],"filenames":["/target/deps/ring-1"],"executable":"/target/deps/ring-1","fresh":false}"#;

    #[test]
    fn a_test_program_is_found_with_its_folder() {
        let programs = from_messages(RING);
        let expected =
            Program { name: "ring".to_owned(), executable: "/target/deps/ring-1".into(), folder: "/src/tests".into() };
        assert_eq!(programs, [expected]);
    }

    #[test]
    fn other_artifacts_are_ignored() {
        let binary = RING.replace("\"test\":true},\"features\"", "\"test\":false},\"features\"");
        let library = RING.replace("\"executable\":\"/target/deps/ring-1\"", "\"executable\":null");
        let finished = r#"{"reason":"build-finished","success":true}"#;
        for message in [binary.as_str(), library.as_str(), finished, ""] {
            assert_eq!(from_messages(message), [], "{message}");
        }
    }

    #[test]
    fn a_path_with_a_quotation_mark_is_read() {
        assert_eq!(string_field(r#"{"a":"b","path":"/x\"y\\z"}"#, "path").as_deref(), Some(r#"/x"y\z"#));
    }
}
