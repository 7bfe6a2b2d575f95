//! Checks the writing rules of STYLE.md.

use syn::visit::{self, Visit};
use syn::{Attribute, Ident, ImplItem, Item, Visibility};

use crate::assert_none;
use crate::markdown::{code_spans, page, table_rows};
use crate::repository::{files, text};
use crate::rust::is_test_only;
use crate::syntax::{Trees, with_trees};

/// Number of matches that remain in the repository. It may only decrease. All of them are in released names.
const ALLOWED_MATCHES: usize = 3;

#[test]
fn the_number_of_discouraged_phrases_only_decreases() {
    let style = page("STYLE.md");
    let patterns: Vec<&str> = table_rows(&style).flat_map(|row| code_spans(row[0])).collect();
    assert!(patterns.len() >= 24, "patterns are missing from the table in STYLE.md");
    let mut found = Vec::new();
    for file in files().iter().filter(|file| !["STYLE.md", "LICENSE"].iter().any(|path| file.starts_with(path))) {
        let matches = find_phrases(&text(file).unwrap_or_default(), &patterns);
        found.extend(matches.iter().map(|(line, pattern)| format!("{}:{line}: {pattern}", file.display())));
    }
    assert_eq!(
        found.len(),
        ALLOWED_MATCHES,
        "reword new matches (STYLE.md, \"Writing\"), or lower the count if there are fewer:\n  {}\n",
        found.join("\n  ")
    );
}

#[test]
fn files_and_public_items_have_doc_comments() {
    assert_none("missing doc comments", with_trees(missing_comments));
}

fn missing_comments(trees: &Trees) -> Vec<String> {
    let mut found = Vec::new();
    for (file, syntax) in trees {
        if !has_doc(&syntax.attrs) {
            found.push(format!("{}:1: the file", file.display()));
        }
        if file.iter().any(|folder| folder == "src") {
            found.extend(undocumented(syntax).iter().map(|item| format!("{}:{item}", file.display())));
        }
    }
    found
}

/// Returns the line and pattern of each match. Matches whole words, also across lines and in snake_case names.
fn find_phrases<'a>(text: &str, patterns: &[&'a str]) -> Vec<(usize, &'a str)> {
    let text = text.to_lowercase();
    let mut words = Vec::new();
    for (line, number) in text.lines().zip(1..) {
        let line = line.trim_start_matches([' ', '\t', '/', '!', '#', '*']).trim_end_matches('\\');
        for piece in line.split_inclusive(|character: char| !character.is_alphanumeric()) {
            let word = piece.trim_end_matches(|character: char| !character.is_alphanumeric());
            // Punctuation counts as a word, so that it ends a phrase.
            let parts = [word, &piece[word.len()..]].into_iter().filter(|part| !matches!(*part, "" | " " | "_"));
            words.extend(parts.map(|part| (number, part)));
        }
    }
    let mut found = Vec::new();
    for pattern in patterns {
        let phrase: Vec<&str> = pattern.split(' ').collect();
        let matches = words.windows(phrase.len()).filter(|window| window.iter().map(|(_, word)| word).eq(&phrase));
        found.extend(matches.map(|window| (window[0].0, *pattern)));
    }
    found
}

fn has_doc(attributes: &[Attribute]) -> bool {
    attributes.iter().any(|attribute| attribute.path().is_ident("doc"))
}

/// Returns the line and name of each `pub` item without a doc comment.
fn undocumented(syntax: &syn::File) -> Vec<String> {
    let mut visitor = Undocumented(Vec::new());
    visitor.visit_file(syntax);
    visitor.0
}

struct Undocumented(Vec<String>);

impl Undocumented {
    fn check(&mut self, visibility: &Visibility, attributes: &[Attribute], name: &Ident) {
        if matches!(visibility, Visibility::Public(_)) && !has_doc(attributes) {
            self.0.push(format!("{}: {name}", name.span().start().line));
        }
    }
}

impl<'ast> Visit<'ast> for Undocumented {
    fn visit_item(&mut self, node: &'ast Item) {
        match node {
            Item::Mod(item) if item.attrs.iter().any(is_test_only) => return,
            Item::Mod(item) if item.content.is_some() => self.check(&item.vis, &item.attrs, &item.ident),
            Item::Const(item) => self.check(&item.vis, &item.attrs, &item.ident),
            Item::Enum(item) => self.check(&item.vis, &item.attrs, &item.ident),
            Item::Fn(item) => self.check(&item.vis, &item.attrs, &item.sig.ident),
            Item::Static(item) => self.check(&item.vis, &item.attrs, &item.ident),
            Item::Struct(item) => self.check(&item.vis, &item.attrs, &item.ident),
            Item::Type(item) => self.check(&item.vis, &item.attrs, &item.ident),
            Item::Trait(item) => {
                self.check(&item.vis, &item.attrs, &item.ident);
                for member in &item.items {
                    if let syn::TraitItem::Fn(method) = member {
                        self.check(&item.vis, &method.attrs, &method.sig.ident);
                    }
                }
            }
            _ => {}
        }
        visit::visit_item(self, node);
    }

    fn visit_impl_item(&mut self, node: &'ast ImplItem) {
        match node {
            ImplItem::Const(item) => self.check(&item.vis, &item.attrs, &item.ident),
            ImplItem::Fn(item) => self.check(&item.vis, &item.attrs, &item.sig.ident),
            _ => {}
        }
    }
}

#[test]
fn phrases_match_across_lines_but_not_across_punctuation() {
    let source = "/// Red\n/// fox.\nfn a_red_fox() { \"red \\\n  fox\" }\n// red, fox; red foxes";
    assert_eq!(find_phrases(source, &["red fox"]), [(1, "red fox"), (3, "red fox"), (3, "red fox")]);
}

#[test]
fn items_need_doc_comments_but_fields_do_not() {
    let source = "/// A.\npub struct A { pub field: u8 }\npub enum B { C }\nimpl A { pub fn f() {} fn g() {} }";
    assert_eq!(undocumented(&syn::parse_file(source).expect("valid Rust")), ["3: B", "4: f"]);
}
