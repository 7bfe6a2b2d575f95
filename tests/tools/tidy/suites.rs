//! Every test runs, in one of the commands that CI calls.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};
use std::process::Command;

use serde_json::Value;

use crate::assert_none;
use crate::manifests::{members, relative};
use crate::markdown::code_blocks;
use crate::repository::{files, root, text};
use crate::rust::files_of_target;

/// Returns the tables of the steps of `cargo xtest`.
fn steps() -> String {
    let table = |name| text(Path::new(&format!("tests/tools/check/src/steps/{name}.rs"))).expect("a text file");
    ["linters", "gate", "long"].map(table).concat()
}

/// Returns the names after `--test` in a text, without its comments.
fn named_programs(text: &str) -> BTreeSet<String> {
    let lines = text.lines().map(str::trim);
    let commands = lines.filter(|line| !line.starts_with("//") && !line.starts_with('#'));
    let names = commands.flat_map(|line| line.split("--test ").skip(1));
    names.map(|rest| rest.split([' ', '"']).next().unwrap_or_default().to_owned()).filter(|name| name != "*").collect()
}

fn targets() -> Vec<Value> {
    members().iter().flat_map(|package| package["targets"].as_array().expect("a list of targets").clone()).collect()
}

#[test]
fn every_test_program_belongs_to_a_command() {
    let script = text(Path::new(".ci/kubernetes")).expect("a text file");
    let (long, on_a_cluster) = (named_programs(&steps()), named_programs(&script));
    assert_eq!(on_a_cluster, BTreeSet::from(["kubernetes".to_owned()]));
    let (mut found, mut names) = (Vec::new(), BTreeSet::new());
    for target in targets().iter().filter(|target| target["kind"][0] == "test") {
        let name = target["name"].as_str().expect("a target has a name");
        if target["test"] != true && !long.contains(name) && !on_a_cluster.contains(name) {
            found.push(format!("{}: no command runs it", target["src_path"]));
        }
        names.insert(name.to_owned());
    }
    found.extend(long.difference(&names).map(|name| format!("{name}: a step names it, but it does not exist")));
    assert_none("a test program runs in `cargo test`, or has `test = false` and a step in `cargo xtest`", found);
    assert!(!text(Path::new("Cargo.toml")).expect("a manifest").contains("default-members"), "`cargo test` tests all");
}

#[test]
fn a_target_that_cargo_does_not_test_has_no_tests() {
    let mut found = Vec::new();
    // annulus-crds runs the tests in the sources of annulus-crds-plain.
    for target in
        targets().iter().filter(|target| target["kind"][0] != "test" && target["name"] != "annulus_crds_plain")
    {
        let is_untested_library = target["kind"][0] == "lib" && target["doctest"] == false;
        for file in files_of_target(&relative(target["src_path"].as_str().expect("a target has a root file"))) {
            let source = text(&file).expect("a Rust file is text");
            let is_test = |line: &str| ["#[test]", "#[tokio::test"].iter().any(|start| line.trim().starts_with(start));
            if target["test"] == false && source.lines().any(is_test) {
                found.push(format!("{}: has tests, but its target has `test = false`", file.display()));
            }
            if is_untested_library && has_doc_example(&source) {
                found.push(format!("{}: has an example, but its target has `doctest = false`", file.display()));
            }
        }
    }
    assert_none("tests that never run", found);
}

/// Whether a doc comment has a block of Rust code.
fn has_doc_example(source: &str) -> bool {
    let comments =
        source.lines().filter_map(|line| line.trim().strip_prefix("///").or(line.trim().strip_prefix("//!")));
    let fences = comments.filter_map(|comment| comment.trim().strip_prefix("```"));
    fences.step_by(2).any(|language| ["", "rust", "no_run", "should_panic", "compile_fail"].contains(&language))
}

#[test]
fn only_blocks_of_rust_are_examples() {
    assert!(has_doc_example("//! ```text\n//! ```\n/// ```\n/// f();\n/// ```"));
    assert!(!has_doc_example("//! ```text\n//! a ─▶ b\n//! ```"));
}

/// Returns each package of a selection with its features.
fn features(selection: &[&str]) -> BTreeSet<String> {
    let output = Command::new(env!("CARGO"))
        .args(["tree", "--offline", "--prefix", "none", "--format", "{p} {f}"])
        .args(selection)
        .current_dir(root())
        .output()
        .expect("cargo runs");
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
    let tree = String::from_utf8(output.stdout).expect("cargo prints text");
    tree.lines().filter(|line| !line.is_empty()).map(|line| line.trim_end_matches(" (*)").trim().to_owned()).collect()
}

#[test]
fn the_tests_of_one_crate_reuse_the_build_of_the_workspace() {
    let (all, unified) = (features(&["--workspace"]), features(&["--package", "annulus-unify"]));
    let is_dependency = |line: &&String| !line.contains(&*root().to_string_lossy());
    // A dependency that the workspace builds with other features, or that the package lacks.
    let differences = unified.difference(&all).chain(all.difference(&unified).filter(is_dependency));
    assert_none(
        "tests/tools/unify/Cargo.toml must enable the same features as the workspace",
        differences.cloned().collect(),
    );
}

/// Returns the arguments of an alias of Cargo.
fn alias(name: &str) -> Vec<String> {
    let aliases = text(Path::new(".cargo/config.toml")).expect("cargo's configuration is text");
    let line = aliases.lines().find_map(|line| line.strip_prefix(&format!("{name} = \"")));
    line.expect("the alias exists").trim_end_matches('"').split(' ').map(str::to_owned).collect()
}

#[test]
fn the_tests_reuse_the_build_of_the_first_command() {
    let first = alias("annulus");
    let ["run", "--bin", "annulus", options @ .., "--"] = &first.iter().map(String::as_str).collect::<Vec<_>>()[..]
    else {
        panic!("`cargo annulus` must select the whole workspace and the profile of the tests: {first:?}")
    };
    let name = |line: &String| line.split(' ').next().map(str::to_owned);
    let used = features(&["--package", "annulus", "--no-default-features", "--edges", "no-dev"]);
    let used: BTreeSet<_> = used.iter().filter_map(name).filter(|name| name != "annulus").collect();
    assert!(!used.contains("k8s-openapi"), "the first command must not wait for the libraries of Kubernetes");
    let built = features(&[&["--workspace", "--edges", "no-dev"], options].concat());
    let tested = features(&["--workspace"]);
    let differences = built.difference(&tested).filter(|line| name(line).is_some_and(|name| used.contains(&name)));
    assert_none("only the tests enable further features of these packages", differences.cloned().collect());
}

/// The first command starts a store and the second tests the project.
#[test]
fn ci_runs_the_second_command_of_the_readme() {
    let readme = text(Path::new("README.md")).expect("README.md is text");
    let blocks = code_blocks(&readme);
    let [run, test, ..] = blocks.as_slice() else { panic!("README.md opens with two commands") };
    assert_eq!(run.as_str(), "cargo annulus dev");
    assert_eq!(test.as_str(), "cargo test");

    let ci = text(Path::new(".ci/run")).expect(".ci/run is text");
    for command in [test.as_str(), "cargo xtest --except test \"$@\""] {
        assert!(ci.lines().any(|line| line.trim() == format!("step {command}")), ".ci/run calls `{command}`");
    }
}

#[test]
fn a_crate_without_debug_assertions_has_none() {
    let profile = text(Path::new("Cargo.toml")).expect("a manifest");
    let (files, mut found) = (files(), Vec::new());
    for package in members() {
        let setting =
            format!("\n{} = {{ opt-level = 2, debug-assertions = false", package["name"].as_str().expect("a name"));
        let manifest = relative(package["manifest_path"].as_str().expect("a manifest"));
        let is_inside = |file: &&PathBuf| profile.contains(&setting) && file.starts_with(manifest.with_file_name(""));
        let has_one = |file: &&PathBuf| text(file).is_some_and(|text| text.contains("debug_assert"));
        found.extend(files.iter().filter(is_inside).filter(has_one).map(|file| file.display().to_string()));
    }
    assert_none("the tests would not run these assertions; use `assert!`", found);
}

#[test]
fn every_shell_script_is_linted() {
    let steps = steps();
    let step = steps.split('"').find(|text| text.starts_with("shellcheck .")).expect("a step runs ShellCheck");
    let is_script = |file: &&PathBuf| {
        text(file).is_some_and(|text| ["#!/usr/bin/env bash", "#!/bin/sh"].iter().any(|start| text.starts_with(start)))
    };
    let is_linted = |file: &PathBuf| step.split_whitespace().any(|word| Path::new(word) == file);
    let files = files();
    let missing = files.iter().filter(is_script).filter(|file| !is_linted(file));
    assert_none(
        "shell scripts that `cargo xtest shellcheck` leaves out",
        missing.map(|file| file.display().to_string()).collect(),
    );
}
