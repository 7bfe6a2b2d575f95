//! Rules about text: trailing spaces and paths.

use std::path::Path;

use pulldown_cmark::{Event, Parser};

use crate::assert_none;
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
    let (all, mut missing) = (files(), Vec::new());
    // STYLE.md recommends files of other projects.
    for file in files_with_extension("md").into_iter().filter(|file| file != Path::new("STYLE.md")) {
        let text = text(&file).expect("a Markdown file is text");
        let code = Parser::new(&text).filter_map(|event| if let Event::Code(code) = event { Some(code) } else { None });
        let sources = code.filter(|code| code.ends_with(".rs") && !code.contains([' ', '*']));
        let unknown = sources.filter(|source| !all.iter().any(|known| known.ends_with(source.as_ref())));
        missing.extend(unknown.map(|source| format!("{}: {source}", file.display())));
    }
    assert_none("source files that do not exist", missing);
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
