//! Replaces the crate of this name in the build script of `raft-proto`, and has only the methods that this script calls.
//!
//! # Why
//!
//! The original runs protoc 3. It panics if `PROTOC` names a current protoc, and on a platform for which it ships none,
//! such as macOS on arm64. This crate parses the definitions in Rust, and passes them to the same generator.

use std::path::PathBuf;
use std::{env, fs};

use protobuf_codegen_pure::Codegen;

/// The settings of one generation.
#[derive(Default)]
pub struct Builder(Codegen);

impl Builder {
    /// Returns a builder without inputs.
    pub fn new() -> Self {
        Self::default()
    }

    /// Adds raft's definitions in this folder.
    pub fn search_dir_for_protos(&mut self, folder: &str) -> &mut Self {
        self.0.input(format!("{folder}/eraftpb.proto"));
        self
    }

    /// Adds folders for imports.
    pub fn includes(&mut self, folders: &[String]) -> &mut Self {
        self.0.includes(folders);
        self
    }

    /// Does nothing, because the parser has these definitions built in.
    pub fn include_google_protos(&mut self) -> &mut Self {
        self
    }

    /// Writes the module `protos` into `OUT_DIR`.
    pub fn generate(&mut self) {
        let folder = PathBuf::from(env::var_os("OUT_DIR").expect("Cargo runs the build script")).join("protos");
        fs::create_dir_all(&folder).expect("OUT_DIR can be written");
        self.0.out_dir(&folder).run().expect("raft's definitions are valid");
        fs::write(folder.join("mod.rs"), "pub mod eraftpb;\n").expect("OUT_DIR can be written");
    }
}
