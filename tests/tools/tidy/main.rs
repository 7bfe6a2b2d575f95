//! Checks the rules of STYLE.md that the compiler and clippy don't cover.
//!
//! Each test collects all violations as `file:line: description`, and fails with the whole list.
//!
//! The tests never change a file. They skip files that git ignores.

mod imports;
mod links;
mod manifests;
mod markdown;
mod prose;
mod reference;
mod repository;
mod rust;
mod suites;
mod syntax;
mod types;
mod versions;
mod wording;

/// Fails with the whole list unless it is empty.
fn assert_none(rule: &str, mut found: Vec<String>) {
    found.sort();
    found.dedup();
    assert!(found.is_empty(), "{rule}\n  {}\n", found.join("\n  "));
}
