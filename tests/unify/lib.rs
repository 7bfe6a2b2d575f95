//! A package without code, which keeps the tests of one crate from compiling its dependencies again.
//!
//! Cargo enables only the features that the selected packages need. So `cargo test -p CRATE` builds other variants of
//! tokio, serde and their users than `cargo test` does. `cargo crate CRATE` also selects this package, which needs
//! every feature of the workspace. It has no tests, so Cargo compiles nothing for it. Tidy checks its dependencies.
