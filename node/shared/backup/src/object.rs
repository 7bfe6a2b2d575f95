//! An object of a repository, as a bucket or a folder lists it.

/// The name of the object that all others need.
pub(crate) const HEADER: &str = "repository";

/// An entry of a listing.
#[derive(Debug, Clone)]
pub(crate) struct Object {
    pub name: String,
    pub bytes: u64,
    /// Unix time of its upload on the clock of the bucket. `None` in a folder.
    pub written_s: Option<i64>,
}
