//! Replaces the crate that the build script of s3s-fs calls.
//!
//! The original needs 30 further crates and a second Tokio, to record a git commit that the library does not use.

/// The interface for build scripts.
pub mod build {
    /// Does nothing.
    pub fn collect_info() {}
}
