//! An object of a repository, as a bucket or a folder lists it.

/// An entry of a listing.
#[derive(Debug, Clone)]
pub(crate) struct Object {
    pub name: String,
    pub bytes: u64,
    /// Unix time of its upload on the clock of the bucket. `None` in a folder.
    pub written_s: Option<i64>,
}
