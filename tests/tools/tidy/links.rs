//! Checks that links to files and headings have a target.

use std::path::Path;

use crate::assert_none;
use crate::markdown::{anchors, is_anchor_character, links, page};
use crate::repository::{files, files_with_extension, normalize, root, text};

#[test]
fn every_relative_link_has_a_target() {
    let mut found = Vec::new();
    for file in files_with_extension("md") {
        let broken = links(&page(&file)).into_iter().filter(|link| is_broken(&file, link));
        found.extend(broken.map(|link| format!("{}: {link}", file.display())));
    }
    assert_none("links to missing files or headings", found);
}

/// Covers help texts, errors, alerts and comments.
#[test]
fn every_reference_in_code_has_a_target() {
    let mut found = Vec::new();
    for file in files().iter().filter(|file| file.extension().is_none_or(|extension| extension != "md")) {
        let source = text(file).unwrap_or_default();
        let broken = references(&source).filter(|link| is_broken(Path::new("README.md"), link));
        found.extend(broken.map(|link| format!("{}: {link}", file.display())));
    }
    assert_none("references to missing pages or headings", found);
}

#[test]
fn the_readme_is_short_and_links_to_every_page() {
    let readme = page("README.md");
    assert!(readme.lines().count() <= 90, "README.md has more than 90 lines; move details to a page");
    let links = links(&readme);
    let pages = files().into_iter().filter(|file| file.starts_with("docs")).map(|file| file.display().to_string());
    assert_none("pages without a link in README.md", pages.filter(|page| !links.contains(page)).collect());
}

#[test]
fn the_navigation_lists_every_page_once() {
    let summary = Path::new("docs/SUMMARY.md");
    let listed = Vec::from_iter(links(&page(summary)).iter().map(|link| normalize(&summary.with_file_name(link))));
    let is_page =
        |file: &Path| file != summary && [Some(Path::new("docs")), Some(Path::new(""))].contains(&file.parent());
    let pages = files_with_extension("md").into_iter().filter(|file| is_page(file));
    let wrong = pages.filter(|page| listed.iter().filter(|link| *link == page).count() != 1);
    assert_none(
        "pages that docs/SUMMARY.md does not list once",
        wrong.map(|page| page.display().to_string()).collect(),
    );
}

/// Finds the paths of documentation pages in any text.
fn references(source: &str) -> impl Iterator<Item = &str> {
    let words = source.split(|character| !is_anchor_character(character) && !"/.#".contains(character));
    words.filter(|word| word.starts_with("docs/") && word.contains(".md")).map(|word| word.trim_end_matches('.'))
}

fn is_broken(from: &Path, link: &str) -> bool {
    if link.contains("://") || link.starts_with("mailto:") {
        return false;
    }
    let (path, anchor) = link.split_once('#').unwrap_or((link, ""));
    let target = if path.is_empty() { from.to_owned() } else { normalize(&from.with_file_name(path)) };
    !root().join(&target).exists() || (!anchor.is_empty() && !anchors(&page(target)).contains(&anchor.to_owned()))
}

#[test]
fn missing_files_and_headings_are_detected() {
    let from = Path::new("docs/locks.md");
    for link in ["#fencing", "../README.md#limits", "https://example.com/a#b"] {
        assert!(!is_broken(from, link), "{link}");
    }
    for link in ["#missing", "README.md", "keys.md#missing"] {
        assert!(is_broken(from, link), "{link}");
    }
    assert!(references("(See docs/locks.md#fencing.)").eq(["docs/locks.md#fencing"]));
}
