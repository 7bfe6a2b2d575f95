//! The failures that the checks of keyspaces report.

use std::fmt::Debug;

/// A violated guarantee of keyspaces.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("keyspaces: {0:.3000}")]
pub struct Violation(pub(crate) String);

/// Fails if the store and the model differ.
pub(crate) fn same<T: PartialEq + Debug>(what: &str, found: T, expected: T) -> Result<(), Violation> {
    if found == expected { Ok(()) } else { Err(Violation(format!("wrong {what}: {found:?}, expected {expected:?}"))) }
}

/// Fails if a rule is broken.
pub(crate) fn require(holds: bool, rule: &str, details: impl Debug) -> Result<(), Violation> {
    if holds { Ok(()) } else { Err(Violation(format!("broken rule \"{rule}\": {details:?}"))) }
}
