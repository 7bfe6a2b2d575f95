//! Rules about text: trailing spaces, paths, the README's two commands, and linted scripts.

use std::path::{Path, PathBuf};

use pulldown_cmark::{Event, Parser};

use crate::assert_none;
use crate::markdown::code_blocks;
use crate::repository::{files, files_with_extension, text};

#[test]
fn no_line_ends_in_a_space() {
    let mut found = Vec::new();
    each_line(|file, number, line| {
        if line.ends_with([' ', '\t', '\r']) {
            found.push(format!("{}:{number}", file.display()));
        }
    });
    assert_none("lines that end in a space, a tab or a carriage return", found);
}

#[test]
fn no_file_contains_a_machine_specific_path() {
    let mut found = Vec::new();
    each_line(|file, number, line| {
        if has_machine_specific_path(line) {
            found.push(format!("{}:{number}: {}", file.display(), line.trim()));
        }
    });
    assert_none("paths that exist on one machine only", found);
}

#[test]
fn source_files_in_the_documentation_exist() {
    let mut missing = Vec::new();
    // STYLE.md recommends files of other projects.
    for file in files_with_extension("md").into_iter().filter(|file| file != Path::new("STYLE.md")) {
        let text = text(&file).expect("a Markdown file is text");
        let code = Parser::new(&text).filter_map(|event| if let Event::Code(code) = event { Some(code) } else { None });
        let sources = code.filter(|code| code.ends_with(".rs") && !code.contains([' ', '*']));
        let unknown = sources.filter(|source| !files().iter().any(|known| known.ends_with(source.as_ref())));
        missing.extend(unknown.map(|source| format!("{}: {source}", file.display())));
    }
    assert_none("source files that do not exist", missing);
}

/// The first command starts a store and the second tests the project. CI builds what the first one runs, and runs the second.
#[test]
fn readmes_two_commands_are_the_ones_that_ci_runs() {
    let readme = text(Path::new("README.md")).expect("README.md is text");
    let blocks = code_blocks(&readme);
    let [run, test, ..] = blocks.as_slice() else { panic!("README.md opens with two commands") };
    assert_eq!(run.as_str(), "cargo annulus dev");
    assert_eq!(test.as_str(), "cargo xtest");

    let ci = text(Path::new(".ci/run")).expect(".ci/run is text");
    assert!(
        ci.lines().any(|line| line.trim() == format!("step {test}")),
        ".ci/run calls `{test}` on a line of its own"
    );
    let aliases = text(Path::new(".cargo/config.toml")).expect("cargo's configuration is text");
    let alias = |name: &str| {
        let start = format!("{name} = \"");
        let line = aliases.lines().find_map(|line| line.strip_prefix(start.as_str()));
        line.unwrap_or_else(|| panic!("{name} is an alias")).trim_end_matches('"').to_owned()
    };
    assert!(alias("xtest").starts_with("run "));

    let build = format!("cargo {}", alias("annulus").replacen("run", "build", 1).trim_end_matches(" --"));
    let steps = text(Path::new("tests/check/src/steps.rs")).expect("the table of steps is text");
    assert!(steps.contains(&format!("\"{build}\"")), "`{test}` has a step `{build}`");
}

#[test]
fn every_shell_script_is_linted() {
    let steps = text(Path::new("tests/check/src/steps.rs")).expect("the table of steps is text");
    let step = steps.lines().find(|line| line.contains("\"shellcheck .")).expect("a step runs ShellCheck");
    let is_script = |file: &&PathBuf| text(file).is_some_and(|text| text.starts_with("#!/usr/bin/env bash"));
    let is_linted = |file: &PathBuf| step.split([' ', '"']).any(|word| Path::new(word) == file);
    let files = files();
    let missing = files.iter().filter(is_script).filter(|file| !is_linted(file));
    assert_none(
        "shell scripts that `cargo xtest shellcheck` leaves out",
        missing.map(|file| file.display().to_string()).collect(),
    );
}

/// Calls `visit` with every line of every text file of the repository.
fn each_line(mut visit: impl FnMut(&Path, usize, &str)) {
    for file in files() {
        // Not `lines()`, which takes a carriage return away.
        for (index, line) in text(&file).unwrap_or_default().split('\n').enumerate() {
            visit(&file, index + 1, line);
        }
    }
}

/// Whether a line holds an absolute path into a home folder or the like. A path that only contains such a name, as
/// `docs/work/` does, is relative.
fn has_machine_specific_path(line: &str) -> bool {
    // The slashes are added here, so that this file does not break its own rule.
    let folders = ["home", "root", "work", "Users"].map(|name| format!("/{name}/"));
    folders.iter().any(|folder| {
        line.match_indices(folder.as_str()).any(|(start, _)| {
            let before = line[..start].chars().next_back();
            !before.is_some_and(|character| character.is_alphanumeric() || "._-})".contains(character))
        })
    })
}

/// Tests of the checks, with input that violates them.
mod the_rules {
    use super::*;

    #[test]
    fn relative_paths_are_not_machine_specific() {
        let home = format!("/{}/", "home");
        assert!(has_machine_specific_path(&format!("see {home}me/x")));
        assert!(has_machine_specific_path(&format!("`{home}`")));
        assert!(!has_machine_specific_path(&format!("docs{home}x")));
        assert!(!has_machine_specific_path("${HOME}/.cache"));
    }
}
