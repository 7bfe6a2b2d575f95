//! The files of a crate must not import each other in a cycle, and neither must its top-level modules.
//! Then each one can be read, tested and moved with only what is below it.

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};

use syn::visit::{self, Visit};
use syn::{Item, ItemMod, ItemUse, UseTree};

use crate::assert_none;
use crate::repository::root;
use crate::rust::is_test_only;
use crate::syntax::{Trees, with_trees};

/// A module as a path from the crate's root.
type Module = Vec<String>;

#[test]
fn files_and_modules_do_not_import_each_other_in_a_cycle() {
    assert_none("import cycles; move what both need into a third module below them", with_trees(cycles_of_all_crates));
}

fn cycles_of_all_crates(trees: &Trees) -> Vec<String> {
    let mut crates: BTreeMap<PathBuf, BTreeMap<Module, &syn::File>> = BTreeMap::new();
    for (file, syntax) in trees {
        let Some(root) = file.ancestors().filter(|folder| folder.ends_with("src")).last() else { continue };
        let below_root = file.strip_prefix(root).expect("the root is an ancestor");
        // A binary next to a library is a crate of its own, with one file.
        let is_binary = below_root.starts_with("bin") || (file.ends_with("main.rs") && has_library(root));
        if !is_binary {
            crates.entry(root.to_path_buf()).or_default().insert(module(below_root), syntax);
        }
    }
    assert!(crates.contains_key(Path::new("node/member/core/src")), "the crates were not found");
    let mut found = Vec::new();
    for (root, files) in &crates {
        let modules: BTreeSet<Module> = files.keys().cloned().collect();
        let tests = test_modules(files);
        let shipped = files.iter().filter(|(module, _)| !tests.iter().any(|tests| module.starts_with(tests)));
        let imports = shipped.map(|(module, syntax)| {
            let mut imports = Imports { of: module, modules: &modules, found: BTreeSet::new() };
            imports.visit_file(syntax);
            imports.found.remove(module);
            (module.clone(), imports.found)
        });
        let imports = imports.collect();
        let all = [cycles(&imports), cycles(&between_top_level_modules(&imports))].concat();
        found.extend(all.iter().map(|cycle| format!("{}: {cycle}", root.display())));
    }
    found
}

/// Counts each file as a part of its top-level module.
fn between_top_level_modules(imports: &BTreeMap<Module, BTreeSet<Module>>) -> BTreeMap<Module, BTreeSet<Module>> {
    let top = |module: &Module| -> Module { module.iter().take(1).cloned().collect() };
    let mut joined: BTreeMap<Module, BTreeSet<Module>> = BTreeMap::new();
    for (from, imported) in imports {
        joined.entry(top(from)).or_default().extend(imported.iter().map(top).filter(|to| *to != top(from)));
    }
    joined
}

fn has_library(folder: &Path) -> bool {
    root().join(folder).join("lib.rs").exists()
}

/// The modules that are declared with `#[cfg(test)]`.
fn test_modules(files: &BTreeMap<Module, &syn::File>) -> Vec<Module> {
    let mut found = Vec::new();
    for (parent, syntax) in files {
        for item in &syntax.items {
            if let Item::Mod(child) = item
                && child.attrs.iter().any(is_test_only)
            {
                found.push([&parent[..], &[child.ident.to_string()]].concat());
            }
        }
    }
    found
}

/// The module of a file in `src`.
fn module(file: &Path) -> Module {
    let names = file.with_extension("");
    let mut names: Module = names.iter().map(|name| name.to_string_lossy().into_owned()).collect();
    names.pop_if(|name| name == "mod" || name == "lib" || name == "main");
    names
}

/// Describes each group of modules that import each other, with the imports inside the group.
fn cycles(imports: &BTreeMap<Module, BTreeSet<Module>>) -> Vec<String> {
    let reached: BTreeMap<&Module, _> = imports.keys().map(|module| (module, reachable(imports, module))).collect();
    let reaches = |from: &Module, to: &Module| reached.get(from).is_some_and(|reached| reached.contains(to));
    let group_of = |module| imports.keys().filter(|other| reaches(module, other) && reaches(other, module)).collect();
    let groups: BTreeSet<Vec<&Module>> = imports.keys().map(group_of).collect();
    let name = |module: &Module| if module.is_empty() { "crate".to_owned() } else { module.join("::") };
    let describe = |group: &Vec<&Module>| {
        let lines = group.iter().map(|module| {
            let inside: Vec<String> = imports[*module].iter().filter(|to| group.contains(to)).map(name).collect();
            format!("{} -> {}", name(module), inside.join(", "))
        });
        lines.collect::<Vec<_>>().join("; ")
    };
    groups.iter().filter(|group| !group.is_empty()).map(describe).collect()
}

/// The modules that `start` imports, directly or through others.
fn reachable<'a>(imports: &'a BTreeMap<Module, BTreeSet<Module>>, start: &'a Module) -> BTreeSet<&'a Module> {
    let (mut found, mut pending) = (BTreeSet::new(), vec![start]);
    while let Some(module) = pending.pop() {
        pending.extend(imports.get(module).into_iter().flatten().filter(|imported| found.insert(*imported)));
    }
    found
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
        cycles(&all.collect())
    };
    assert_eq!(imports(&[("a", &["b", "c"]), ("b", &["c"]), ("c", &[])]), [""; 0]);
    let found = imports(&[("a", &["b"]), ("b", &["c", "d"]), ("c", &["b"]), ("d", &[])]);
    assert_eq!(found, ["b -> c; c -> b"]);
}

#[test]
fn modules_can_have_a_cycle_although_their_files_have_none() {
    let import = |from: &str, to: &str| (module(Path::new(from)), BTreeSet::from([module(Path::new(to))]));
    let imports = BTreeMap::from([import("a/x.rs", "b/x.rs"), import("b/y.rs", "a/y.rs"), import("c/x.rs", "c/y.rs")]);
    assert_eq!(cycles(&imports), [""; 0]);
    assert_eq!(cycles(&between_top_level_modules(&imports)), ["a -> b; b -> a"]);
}
