//! `cargo crate` and `cargo annulus` must reuse the build of `cargo test`. Tidy compares the features, but a setting of the profile can
//! also cause a second build: see `build-override` in the top-level Cargo.toml.

use std::env;
use std::process::Command;

/// Runs Cargo in the workspace. Returns its standard output and its standard error.
fn cargo(arguments: &[&str]) -> (String, String) {
    let mut command = Command::new(env!("CARGO"));
    // Cargo has set these for this test. Some build scripts run again if they change.
    for (name, _) in env::vars_os() {
        if name.to_str().is_some_and(|name| name.starts_with("CARGO_PKG_") || name.starts_with("CARGO_MANIFEST_")) {
            command.env_remove(name);
        }
    }
    command.current_dir(concat!(env!("CARGO_MANIFEST_DIR"), "/../../.."));
    let output = command.env("CARGO_TERM_COLOR", "never").args(arguments).output().expect("Cargo runs");
    let [stdout, stderr] = [output.stdout, output.stderr].map(|bytes| String::from_utf8_lossy(&bytes).into_owned());
    assert!(output.status.success(), "cargo {}:\n{stderr}", arguments.join(" "));
    (stdout, stderr)
}

#[test]
fn no_library_is_compiled_again_after_cargo_test() {
    cargo(&["test", "--no-run"]);
    let (tree, _) = cargo(&["tree", "--workspace", "--depth", "0", "--prefix", "none"]);
    let packages: Vec<&str> = tree.lines().filter_map(|line| line.split_whitespace().next()).collect();
    assert!(packages.contains(&"annulus-core"), "{tree}");
    for package in packages {
        let (_, log) = cargo(&["crate", package, "--no-run"]);
        assert!(!log.contains("Compiling "), "`cargo crate {package}` compiles packages again:\n{log}");
    }
    // Only the command line has other features in the README's first command.
    let (_, log) = cargo(&["annulus", "--version"]);
    assert!(log.lines().all(|line| !line.contains("Compiling ") || line.contains(" annulus v")), "{log}");
    // Other steps need the binary with all commands.
    cargo(&["test", "--no-run"]);
    // A filter changes which targets Cargo selects.
    let (_, log) = cargo(&["crate", "annulus-api", "word", "--no-run"]);
    assert!(log.contains("annulus_api") && !log.contains("unify"), "only the named crate is built:\n{log}");
}
