//! `cargo crate NAME ARGUMENT…`: runs `cargo test` for one crate. `tests/tools/unify/Cargo.toml` explains why it reuses
//! the build of the workspace.

use std::os::unix::process::CommandExt;
use std::path::Path;

use crate::members::{Member, parse};
use crate::process;

/// Replaces this process with Cargo. If that is not possible, returns a message for the user.
pub(crate) fn test(root: &Path, arguments: &[String]) -> String {
    let list = ["cargo", "tree", "--workspace", "--depth", "0", "--prefix", "none"];
    let Some(tree) = process::output(&list, root) else {
        return format!("the crates can't be listed; `{}` shows the cause", list.join(" "));
    };
    let crates = parse(&tree, root);
    match select(&crates, arguments.first().map(String::as_str)) {
        Ok(name) => {
            let mut cargo = process::interactive("cargo");
            let error =
                cargo.args(["test", "--package", "annulus-unify", "--package", name]).args(&arguments[1..]).exec();
            format!("Cargo can't be started: {error}")
        }
        Err(message) => message,
    }
}

/// Returns the name of the crate that has this name or folder.
fn select<'a>(crates: &[Member<'a>], wanted: Option<&str>) -> Result<&'a str, String> {
    let is_wanted = |found: &&Member| {
        wanted.is_some_and(|wanted| found.name == wanted || Path::new(found.folder) == Path::new(wanted))
    };
    if let Some(found) = crates.iter().find(is_wanted) {
        return Ok(found.name);
    }
    let list: String = crates.iter().map(|found| format!("  {:28} {}\n", found.name, found.folder)).collect();
    let problem = wanted.map_or("no crate was given".to_owned(), |wanted| format!("there is no crate `{wanted}`"));
    Err(format!("crates:\n{list}\n{problem}; use a name or folder from this list, as in `cargo crate annulus-core`"))
}

#[cfg(test)]
mod tests {
    use super::*;

    const TREE: &str =
        "annulus v0.1.0 (/my (old) files/node/cli)\n\nannulus-node v0.1.0 (/my (old) files/node/member/server)\n";

    fn select_in_tree(wanted: Option<&str>) -> Result<&'static str, String> {
        select(&parse(TREE, Path::new("/my (old) files")), wanted)
    }

    #[test]
    fn a_crate_is_selected_by_its_name_or_folder() {
        for wanted in ["annulus-node", "node/member/server", "node/member/server/"] {
            assert_eq!(select_in_tree(Some(wanted)), Ok("annulus-node"));
        }
    }

    #[test]
    fn a_missing_or_unknown_name_is_rejected_with_the_list_of_crates() {
        for (wanted, problem) in [(None, "no crate was given"), (Some("server"), "there is no crate `server`")] {
            let error = select_in_tree(wanted).unwrap_err();
            assert!(error.contains(problem) && error.contains(" node/member/server\n"), "{error}");
        }
    }
}
