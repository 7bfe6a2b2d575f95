//! Compares every file that repeats the version of the product with the workspace's Cargo.toml.

use annulus_api::VERSION;

use crate::assert_none;
use crate::manifests::members;
use crate::markdown::page;

/// Files that can't read the version from Cargo, each with a line that it must have.
const COPIES: &[(&str, &str)] = &[
    ("charts/annulus-crds/Chart.yaml", "version: {}"),
    ("charts/annulus-crds/Chart.yaml", "appVersion: {}"),
    ("charts/annulus-operator/Chart.yaml", "version: {}"),
    // The default tag of both images.
    ("charts/annulus-operator/Chart.yaml", "appVersion: {}"),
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
fn crates_have_the_version_but_the_client_keeps_its_own() {
    for package in members() {
        // The client's manifest has the reason.
        let expected = if package["name"] == "annulus-client" { "0.1.0" } else { VERSION };
        assert_eq!(package["version"], expected, "{}", package["name"]);
    }
}

#[test]
fn the_client_does_not_report_the_number_of_its_crate() {
    let sources = crate::repository::files_with_extension("rs").into_iter();
    let found = sources.filter(|file| file.starts_with("node/client") && page(file).contains("CARGO_PKG_VERSION"));
    assert_none("files that must use `annulus_api::VERSION`", found.map(|file| file.display().to_string()).collect());
}
