//! Rules that keep types small. The limits on files and functions alone could be met by adding files, and by bundling arguments.

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;

use syn::visit::{self, Visit};
use syn::{FnArg, Item, Pat, Signature, Type};

use crate::assert_none;
use crate::repository::root;
use crate::syntax::{Trees, with_trees};

/// STYLE.md, "Small types".
const FILES_OF_A_TYPE: usize = 6;
/// Types above the limit, with their exact number of files. A number may only decrease.
const LARGER_TYPES: &[(&str, usize)] = &[
    ("node/client: Client", 14),
    ("node/member/core: Editor", 7),
    ("node/member/core: Lane", 8),
    ("node/member/server: Server", 7),
    ("node/shared/backup: Repository", 13),
    ("tests/simulation/simulator: Member", 8),
    ("tests/simulation/simulator: World", 9),
];

#[test]
fn the_methods_of_a_type_are_in_few_files() {
    let mut counts = with_trees(files_by_type);
    let mut found = Vec::new();
    for (name, allowed) in LARGER_TYPES {
        let count = counts.remove(*name).unwrap_or(0);
        found.extend((count != *allowed).then(|| format!("{name} has {count} files, and LARGER_TYPES has {allowed}")));
    }
    counts.retain(|_, count| *count > FILES_OF_A_TYPE);
    found.extend(counts.iter().map(|(name, count)| format!("{name} has {count} files")));
    assert_none("give each type parts with their own methods, or lower its number if it has fewer files", found);
}

/// Counts the file that declares a type, and each other file of its package that adds methods to it.
fn files_by_type(trees: &Trees) -> BTreeMap<String, usize> {
    let is_package = |folder: &&Path| root().join(folder).join("Cargo.toml").exists();
    let mut counts = BTreeMap::new();
    for (file, syntax) in trees {
        let package = file.ancestors().find(is_package).expect("the root has a manifest");
        for name in extended_types(syntax) {
            *counts.entry(format!("{}: {name}", package.display())).or_insert(1) += 1;
        }
    }
    counts
}

/// Returns the types of other files to which this file adds methods. Implementations of traits don't count.
fn extended_types(syntax: &syn::File) -> BTreeSet<String> {
    let (mut declared, mut implemented) = (BTreeSet::new(), BTreeSet::new());
    for item in &syntax.items {
        match item {
            Item::Struct(item) => _ = declared.insert(item.ident.to_string()),
            Item::Enum(item) => _ = declared.insert(item.ident.to_string()),
            Item::Impl(item) if item.trait_.is_none() => {
                if let Type::Path(name) = &*item.self_ty {
                    implemented.extend(name.path.segments.last().map(|last| last.ident.to_string()));
                }
            }
            _ => {}
        }
    }
    &implemented - &declared
}

#[test]
fn no_parameter_is_a_tuple_pattern() {
    let found = with_trees(|trees| {
        let places = trees.iter().flat_map(|(file, syntax)| {
            tuple_parameters(syntax).into_iter().map(move |function| format!("{}:{function}", file.display()))
        });
        places.collect()
    });
    assert_none("tuple patterns in parameters; declare a type, or use separate parameters", found);
}

/// Returns the line and name of each function with such a parameter.
fn tuple_parameters(syntax: &syn::File) -> Vec<String> {
    struct Functions(Vec<String>);

    impl<'ast> Visit<'ast> for Functions {
        fn visit_signature(&mut self, signature: &'ast Signature) {
            if signature.inputs.iter().any(|input| matches!(input, FnArg::Typed(input) if is_tuple(&input.pat))) {
                self.0.push(format!("{}: {}", signature.ident.span().start().line, signature.ident));
            }
            visit::visit_signature(self, signature);
        }
    }

    let mut functions = Functions(Vec::new());
    functions.visit_file(syntax);
    functions.0
}

fn is_tuple(pattern: &Pat) -> bool {
    match pattern {
        Pat::Tuple(tuple) => !tuple.elems.is_empty(),
        Pat::Reference(reference) => is_tuple(&reference.pat),
        Pat::Ident(name) => name.subpat.as_ref().is_some_and(|(_, pattern)| is_tuple(pattern)),
        _ => false,
    }
}

#[test]
fn only_methods_for_a_type_of_another_file_extend_it() {
    let syntax = syn::parse_file("struct A; impl A {} impl<S> b::B<S> {} impl Drop for C {}").expect("it parses");
    assert_eq!(Vec::from_iter(extended_types(&syntax)), ["B"]);
}

#[test]
fn tuple_patterns_are_found_in_functions_and_not_in_closures() {
    let source = "fn f((a, b): P) {}\nimpl A { fn g(&self, &(a, b): &P) {} }\nfn h(a: P) { |(a, b)| a; }";
    assert_eq!(tuple_parameters(&syn::parse_file(source).expect("it parses")), ["1: f", "2: g"]);
}
