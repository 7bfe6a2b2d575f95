//! Rules about Cargo's and clippy's files.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};
use std::process::Command;

use serde_json::Value;

use crate::assert_none;
use crate::repository::{files, normalize, root, text};

/// Crates that the core must not use, because they do I/O or belong to the server.
const NOT_IN_THE_CORE: &[&str] = &[
    "annulus-client",
    "annulus-clock",
    "annulus-node",
    "crossbeam-channel",
    "getrandom",
    "http",
    "hyper",
    "hyper-util",
    "libc",
    "rand",
    "redb",
    "reqwest",
    "rustix",
    "socket2",
    "tokio",
    "tracing-subscriber",
];

#[test]
fn the_core_depends_on_no_crate_that_does_input_or_output() {
    let mut found = Vec::new();
    for package in packages().iter().filter(|package| package["name"] == "annulus-core") {
        let dependencies = package["dependencies"].as_array().expect("a package lists its dependencies");
        let shipped = dependencies.iter().filter(|dependency| dependency["kind"] != "dev");
        let names = shipped.filter_map(|dependency| dependency["name"].as_str());
        found.extend(names.filter(|name| NOT_IN_THE_CORE.contains(name)).map(str::to_owned));
    }
    assert_none("dependencies of the core that do I/O", found);
}

/// Pairs of a crate and a crate that it must not use, directly or through others.
const FORBIDDEN_DEPENDENCIES: &[(&str, &str)] = &[
    ("annulus-node", "annulus-crds"),
    ("annulus-node", "annulus-client"),
    ("annulus-client", "annulus-core"),
    ("annulus-operator", "annulus-node"),
    ("annulus-operator", "annulus-fake-kubernetes"),
    ("annulus-kubectl", "annulus-node"),
    ("annulus-bench", "annulus-node"),
    ("annulus-simulator", "annulus-node"),
    ("annulus-harness", "annulus-simulator"),
];

#[test]
fn crates_depend_only_on_lower_layers() {
    let members = members();
    let shipped_dependencies = |name: &str| {
        let package = members.iter().find(|package| package["name"] == name);
        let all = package.and_then(|package| package["dependencies"].as_array()).into_iter().flatten();
        all.filter(|dependency| dependency["kind"] != "dev").filter_map(|dependency| dependency["name"].as_str())
    };
    let mut found = Vec::new();
    for (user, forbidden) in FORBIDDEN_DEPENDENCIES {
        assert!([user, forbidden].iter().all(|name| members.iter().any(|package| package["name"] == **name)));
        let (mut used, mut pending) = (BTreeSet::new(), vec![*user]);
        while let Some(name) = pending.pop() {
            pending.extend(shipped_dependencies(name).filter(|dependency| used.insert(*dependency)));
        }
        found.extend(used.get(forbidden).map(|_| format!("{user} uses {forbidden}")));
    }
    assert_none("forbidden dependencies", found);
}

#[test]
fn crates_inherit_dependencies_and_lints() {
    let mut found = Vec::new();
    for manifest in member_manifests() {
        let text = text(&manifest).expect("a manifest is text");
        if !text.contains("[lints]\nworkspace = true\n") {
            found.push(format!("{}: lacks `[lints]` `workspace = true`", manifest.display()));
        }
        let mut section = "";
        for (index, line) in text.lines().enumerate() {
            let line = line.split('#').next().unwrap_or_default().trim();
            if line.starts_with('[') {
                section = line;
            } else if section.ends_with("dependencies]") && line.contains('=') && !line.contains("workspace = true") {
                found.push(format!("{}:{}: {line}", manifest.display(), index + 1));
            }
        }
    }
    assert_none("crates must inherit dependencies and lints from the workspace", found);
}

#[test]
fn install_commands_use_the_tested_versions() {
    let (command, mut found) = (["cargo", "install"].join(" "), Vec::new());
    for file in files() {
        for (index, line) in text(&file).unwrap_or_default().lines().enumerate() {
            if line.contains(&command) && !line.contains("--locked") {
                found.push(format!("{}:{}", file.display(), index + 1));
            }
        }
    }
    assert_none("install commands without `--locked`, which ignore Cargo.lock", found);
}

#[test]
fn the_cores_clippy_bans_include_those_of_the_workspace() {
    let lines = |file: &str| -> BTreeSet<String> {
        let text = text(Path::new(file)).expect("clippy.toml is text");
        text.lines()
            .map(str::trim)
            .filter(|line| !line.is_empty() && !line.starts_with('#'))
            .map(str::to_owned)
            .collect()
    };
    let missing = lines("clippy.toml").difference(&lines("node/member/core/clippy.toml")).cloned().collect();
    assert_none("clippy reads only the nearest clippy.toml, and the core's lacks", missing);
}

/// The root file of every target of every package, relative to the repository.
pub(crate) fn target_roots() -> BTreeSet<PathBuf> {
    let mut roots = BTreeSet::new();
    for package in packages() {
        for target in package["targets"].as_array().expect("a package lists its targets") {
            roots.insert(relative(target["src_path"].as_str().expect("a target has a root file")));
        }
    }
    roots
}

/// The packages of the workspace.
pub(crate) fn members() -> Vec<Value> {
    metadata(Path::new("Cargo.toml"))
}

fn member_manifests() -> Vec<PathBuf> {
    members().iter().map(manifest_of).collect()
}

/// Every package of the repository: the workspace's, and those that are a workspace of their own.
fn packages() -> Vec<Value> {
    let mut packages = members();
    let mut known: BTreeSet<PathBuf> = packages.iter().map(manifest_of).collect();
    known.insert(PathBuf::from("Cargo.toml"));
    let manifests = files().into_iter().filter(|file| file.file_name().is_some_and(|name| name == "Cargo.toml"));
    for manifest in manifests.filter(|manifest| !known.contains(manifest)) {
        packages.extend(metadata(&manifest));
    }
    packages
}

fn manifest_of(package: &Value) -> PathBuf {
    relative(package["manifest_path"].as_str().expect("a package has a manifest"))
}

/// Returns a path of Cargo relative to the repository.
pub(crate) fn relative(path: &str) -> PathBuf {
    normalize(Path::new(path)).strip_prefix(root()).expect("packages are in the repository").to_path_buf()
}

/// Runs `cargo metadata` without dependencies, so that it needs no network.
fn metadata(manifest: &Path) -> Vec<Value> {
    let output = Command::new(env!("CARGO"))
        .args(["metadata", "--format-version", "1", "--no-deps", "--offline", "--manifest-path"])
        .arg(root().join(manifest))
        .output()
        .expect("cargo runs");
    assert!(output.status.success(), "{}: {}", manifest.display(), String::from_utf8_lossy(&output.stderr));
    let mut metadata: Value = serde_json::from_slice(&output.stdout).expect("cargo metadata prints JSON");
    match metadata["packages"].take() {
        Value::Array(packages) => packages,
        other => panic!("cargo metadata lists packages, not {other}"),
    }
}
