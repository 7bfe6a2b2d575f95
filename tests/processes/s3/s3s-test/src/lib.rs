//! Replaces the crate that the build script of s3s-fs calls.
//!
//! The original compiles Tokio and other libraries a second time, to record a git commit that the library does not use.

/// The interface for build scripts.
pub mod build {
    /// Does nothing.
    pub fn collect_info() {}
}
