//! Compares every file that repeats the version of the product with the workspace's Cargo.toml.

use annulus_api::VERSION;

use crate::assert_none;
use crate::manifests::members;
use crate::markdown::page;
use crate::repository::files_with_extension;

/// Files that can't read the version from Cargo, each with a line that it must have.
const COPIES: &[(&str, &str)] = &[
    ("charts/annulus-crds/Chart.yaml", "version: {}"),
    ("charts/annulus-crds/Chart.yaml", "appVersion: {}"),
    ("charts/annulus-operator/Chart.yaml", "version: {}"),
    // The default tag of both images.
    ("charts/annulus-operator/Chart.yaml", "appVersion: {}"),
    ("charts/release/compose.yaml", "  image: ${ANNULUS_IMAGE:-annulus/node:{}}"),
    ("CHANGELOG.md", "## {}"),
    ("node/clients/javascript/package.json", "  \"version\": \"{}\","),
    ("node/clients/python/pyproject.toml", "version = \"{}\""),
];

#[test]
fn charts_and_client_packages_have_the_version() {
    let expected = COPIES.iter().map(|(file, line)| (file, line.replace("{}", VERSION)));
    let missing = expected.filter(|(file, line)| !page(file).lines().any(|found| found == line));
    assert_none("missing lines", missing.map(|(file, line)| format!("{file}: {line}")).collect());
}

#[test]
fn the_manual_names_the_files_of_this_version() {
    let mut found = Vec::new();
    for file in files_with_extension("md").into_iter().filter(|file| !file.ends_with("CHANGELOG.md")) {
        let text = page(&file);
        let words = text.split(|character: char| !character.is_ascii_alphanumeric() && !"-_.:/".contains(character));
        let is_ours =
            |word: &&str| ["annulus", "-image-", "symbols-", "manual-"].iter().any(|name| word.contains(name));
        let is_file = |word: &&str| {
            [".tar", ".tgz", ".deb", ".whl", "annulus/node:", "annulus/operator:"]
                .iter()
                .any(|part| word.contains(part))
        };
        let has_other_version =
            |word: &&str| ["-0.", "_0.", ":0."].iter().any(|start| word.contains(start)) && !word.contains(VERSION);
        found.extend(
            words
                .filter(is_ours)
                .filter(is_file)
                .filter(has_other_version)
                .map(|word| format!("{}: {word}", file.display())),
        );
    }
    assert_none("files and images of another version", found);
}

#[test]
fn crates_have_the_version_but_the_client_keeps_its_own() {
    for package in members() {
        // The manifests have the reasons.
        let expected = match package["name"].as_str() {
            Some("annulus-client") => "0.1.0",
            Some("protobuf-build") => "0.14.1",
            Some("s3s-test") => "0.17.0",
            _ => VERSION,
        };
        assert_eq!(package["version"], expected, "{}", package["name"]);
    }
}

#[test]
fn the_client_does_not_report_the_number_of_its_crate() {
    let sources = files_with_extension("rs").into_iter();
    let found = sources.filter(|file| file.starts_with("node/client") && page(file).contains("CARGO_PKG_VERSION"));
    assert_none("files that must use `annulus_api::VERSION`", found.map(|file| file.display().to_string()).collect());
}
