//! Errors that persist, such as those of watches. The health endpoint and the status report them.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, PoisonError};

/// The current error of each watch, by resource kind.
#[derive(Debug, Clone, Default)]
pub struct Troubles(Arc<Mutex<BTreeMap<&'static str, String>>>);

impl Troubles {
    /// Returns all error messages.
    pub fn messages(&self) -> Vec<String> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner).values().cloned().collect()
    }

    /// Sets or clears the error for `kind`, and logs it if it is new.
    pub fn set(&self, kind: &'static str, trouble: Option<String>) {
        let mut troubles = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        match trouble {
            None => drop(troubles.remove(kind)),
            Some(trouble) => {
                if troubles.get(kind) != Some(&trouble) {
                    tracing::warn!("{trouble}");
                }
                troubles.insert(kind, trouble);
            }
        }
    }
}
