//! Extracts links, headings, tables and code from Markdown.

use std::path::Path;

use pulldown_cmark::{Event, Parser, Tag, TagEnd};

use crate::repository::text;

/// Reads a text file by its path in the repository.
pub(crate) fn page(file: impl AsRef<Path>) -> String {
    text(file.as_ref()).expect("the file is text")
}

/// Returns the targets of links and images outside of code.
pub(crate) fn links(markdown: &str) -> Vec<String> {
    let target = |event| match event {
        Event::Start(Tag::Link { dest_url, .. } | Tag::Image { dest_url, .. }) => Some(dest_url.to_string()),
        _ => None,
    };
    Parser::new(markdown).filter_map(target).collect()
}

pub(crate) fn code_blocks(markdown: &str) -> Vec<String> {
    element_texts(markdown, |end| end == TagEnd::CodeBlock)
}

/// Returns the anchor of each heading, by GitHub's rules.
pub(crate) fn anchors(markdown: &str) -> Vec<String> {
    let anchor = |heading: String| heading.to_lowercase().replace(' ', "-").replace(|c| !is_anchor_character(c), "");
    element_texts(markdown, |end| matches!(end, TagEnd::Heading(_))).into_iter().map(anchor).collect()
}

pub(crate) fn is_anchor_character(character: char) -> bool {
    character.is_alphanumeric() || "-_".contains(character)
}

/// Returns the cells of the table rows that start with code.
pub(crate) fn table_rows(markdown: &str) -> impl Iterator<Item = Vec<&str>> {
    let rows = markdown.lines().filter(|line| line.starts_with("| `"));
    rows.map(|row| row.trim_matches('|').split('|').map(str::trim).collect())
}

pub(crate) fn code_spans(cell: &str) -> Vec<&str> {
    cell.split('`').skip(1).step_by(2).collect()
}

fn element_texts(markdown: &str, is_wanted: impl Fn(TagEnd) -> bool) -> Vec<String> {
    let (mut texts, mut current) = (Vec::new(), String::new());
    for event in Parser::new(markdown) {
        match event {
            Event::Start(tag) if is_wanted(tag.to_end()) => current.clear(),
            Event::End(end) if is_wanted(end) => texts.push(current.trim().to_owned()),
            Event::Text(text) | Event::Code(text) => current.push_str(&text),
            _ => {}
        }
    }
    texts
}

#[test]
fn links_in_code_are_ignored() {
    let markdown = "[a](b.md#c) ![i](i.png) [r]\n\n```\n[no](no.md)\n```\n`[no](no.md)`\n\n[r]: <d/e.md>\n";
    assert_eq!(links(markdown), ["b.md#c", "i.png", "d/e.md"]);
}

#[test]
fn code_blocks_and_headings_are_returned_in_order() {
    let markdown = "# Expiry (TTL)\n\n```sh\n# one\n```\n\nb `c`\n\n## Is `a_b` set?\n\n```sh\ntwo\n```\n";
    assert_eq!(code_blocks(markdown), ["# one", "two"]);
    assert_eq!(anchors(markdown), ["expiry-ttl", "is-a_b-set"]);
}
