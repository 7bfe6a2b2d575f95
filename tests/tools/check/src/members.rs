//! Finds the packages of the workspace in the output of `cargo tree --prefix none`.

use std::collections::BTreeMap;
use std::path::Path;

/// A package of the workspace.
pub(crate) struct Member<'a> {
    pub(crate) name: &'a str,
    /// Relative to the root.
    pub(crate) folder: &'a str,
}

/// Reads lines of the form `NAME VERSION (FOLDER)`, and skips packages outside the root.
pub(crate) fn parse<'a>(tree: &'a str, root: &Path) -> Vec<Member<'a>> {
    let start = format!(" ({}/", root.display());
    let parse_line = |line: &'a str| {
        let (package, rest) = line.split_once(&start)?;
        Some(Member { name: package.split(' ').next()?, folder: rest.split(')').next()? })
    };
    // A package that replaces a dependency is listed twice.
    let by_folder: BTreeMap<&str, Member> = tree.lines().filter_map(parse_line).map(|it| (it.folder, it)).collect();
    by_folder.into_values().collect()
}
