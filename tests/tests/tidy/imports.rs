//! Files of a crate must not import each other in a cycle. Then each one can be read, tested and moved with only what is below it.

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;

use syn::visit::{self, Visit};
use syn::{ItemMod, ItemUse, UseTree};

use crate::assert_none;
use crate::rust::{is_test_only, parsed};

/// Crates to check.
const CRATES: [&str; 3] = ["node/types/src", "node/core/src", "node/http/src"];

/// A module as a path from the crate's root.
type Module = Vec<String>;

#[test]
fn files_do_not_import_each_other_in_a_cycle() {
    let mut found = Vec::new();
    for root in CRATES {
        let files: BTreeMap<Module, _> = parsed()
            .into_iter()
            .filter_map(|(file, syntax)| Some((module(file.strip_prefix(root).ok()?), syntax)))
            .collect();
        assert!(files.len() > 1, "{root} has no files");
        let modules: BTreeSet<Module> = files.keys().cloned().collect();
        let imports = files.iter().map(|(module, syntax)| {
            let mut imports = Imports { of: module, modules: &modules, found: BTreeSet::new() };
            imports.visit_file(syntax);
            imports.found.remove(module);
            (module.clone(), imports.found)
        });
        found.extend(cycle(imports.collect()).map(|cycle| format!("{root}: {}", cycle.join(" -> "))));
    }
    assert_none("import cycles; move what both files need into a third one below them", found);
}

/// The module of a file in `src`.
fn module(file: &Path) -> Module {
    let names = file.with_extension("");
    let mut names: Module = names.iter().map(|name| name.to_string_lossy().into_owned()).collect();
    names.pop_if(|name| name == "mod" || name == "lib" || name == "main");
    names
}

/// A cycle of imports, by the names of its modules; `None` if there is none.
fn cycle(mut imports: BTreeMap<Module, BTreeSet<Module>>) -> Option<Vec<String>> {
    // Repeatedly remove the modules that import no remaining module.
    while let Some(bottom) = imports.iter().find(|(_, imported)| imported.is_empty()).map(|(module, _)| module.clone())
    {
        imports.remove(&bottom);
        imports.values_mut().for_each(|imported| {
            imported.remove(&bottom);
        });
    }
    let mut path = vec![imports.keys().next()?];
    loop {
        let next = imports[path[path.len() - 1]].first()?;
        if let Some(start) = path.iter().position(|module| *module == next) {
            return Some(path[start..].iter().chain([&next]).map(|module| module.join("::")).collect());
        }
        path.push(next);
    }
}

/// Collects what a file imports, without its tests.
struct Imports<'a> {
    of: &'a Module,
    modules: &'a BTreeSet<Module>,
    found: BTreeSet<Module>,
}

impl Imports<'_> {
    fn add(&mut self, path: &[String]) {
        let mut target = match path.first().map(String::as_str) {
            Some("crate") => Module::new(),
            Some("super" | "self") => self.of.clone(),
            // A child, or another crate.
            Some(name) if self.modules.contains(&[&self.of[..], &[name.to_owned()]].concat()) => self.of.clone(),
            _ => return,
        };
        for name in path.iter().filter(|name| *name != "crate" && *name != "self") {
            if name == "super" {
                target.pop();
            } else {
                target.push(name.clone());
            }
        }
        while !self.modules.contains(&target) {
            target.pop();
        }
        self.found.insert(target);
    }

    fn add_tree(&mut self, tree: &UseTree, path: &mut Vec<String>) {
        match tree {
            UseTree::Path(part) => {
                path.push(part.ident.to_string());
                self.add_tree(&part.tree, path);
                path.pop();
            }
            UseTree::Group(group) => group.items.iter().for_each(|tree| self.add_tree(tree, path)),
            UseTree::Name(name) => self.add(&[&path[..], &[name.ident.to_string()]].concat()),
            UseTree::Rename(name) => self.add(&[&path[..], &[name.ident.to_string()]].concat()),
            UseTree::Glob(_) => self.add(path),
        }
    }
}

impl<'ast> Visit<'ast> for Imports<'_> {
    fn visit_item_mod(&mut self, module: &'ast ItemMod) {
        if !module.attrs.iter().any(is_test_only) {
            visit::visit_item_mod(self, module);
        }
    }

    fn visit_item_use(&mut self, item: &'ast ItemUse) {
        self.add_tree(&item.tree, &mut Vec::new());
    }

    fn visit_path(&mut self, path: &'ast syn::Path) {
        let names: Vec<String> = path.segments.iter().map(|segment| segment.ident.to_string()).collect();
        if names.len() > 1 {
            self.add(&names);
        }
        visit::visit_path(self, path);
    }
}

#[test]
fn a_cycle_is_found_and_a_chain_is_none() {
    let module = |name: &str| vec![name.to_owned()];
    let imports = |pairs: &[(&str, &[&str])]| {
        let all = pairs.iter().map(|(from, to)| (module(from), to.iter().map(|name| module(name)).collect()));
        cycle(all.collect())
    };
    assert_eq!(imports(&[("a", &["b", "c"]), ("b", &["c"]), ("c", &[])]), None);
    let found = imports(&[("a", &["b"]), ("b", &["c", "d"]), ("c", &["b"]), ("d", &[])]);
    assert_eq!(found.unwrap(), ["b", "c", "b"]);
}
