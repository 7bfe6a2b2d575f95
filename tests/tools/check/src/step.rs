//! The description of one check.

use crate::lanes::Lane;

/// A check, with its command and the changes that select it.
pub(crate) struct Step {
    /// The name in `cargo xtest NAME`.
    pub(crate) name: &'static str,
    pub(crate) when: When,
    /// Split at spaces, without a shell or quoting.
    pub(crate) command: &'static str,
    /// Working directory, relative to the workspace root.
    pub(crate) folder: &'static str,
    /// Default values. The caller's environment overrides them.
    pub(crate) environment: &'static [(&'static str, &'static str)],
    pub(crate) kind: Kind,
    pub(crate) lane: Lane,
}

/// The runs that have a step. `cargo xtest --all` has every step.
#[derive(Clone, Copy)]
pub(crate) enum When {
    Always,
    /// In the gate, if one of these paths or the gate itself has changed.
    Changed(&'static [&'static str]),
    /// In the gate, only if one of these paths has changed. These steps need large tools or builds of their own.
    OwnChange(&'static [&'static str]),
    Long,
}

/// Determines how a step is turned into a job.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Kind {
    /// A command that needs nothing from the build of the tests.
    Check,
    /// A call of `cargo test`, which must run at least one test.
    Tests,
    /// A test program. It runs without Cargo, so that it does not wait for a build in another lane.
    Program,
    /// A command that gets the `annulus` binary of the test build in `ANNULUS_BIN`.
    Client,
}

impl Step {
    /// Whether this is the step `name`, or one of its parts.
    pub(crate) fn has_name(&self, name: &str) -> bool {
        self.name.strip_prefix(name).is_some_and(|rest| rest.is_empty() || rest.starts_with('/'))
    }

    /// The test program that is built before the lanes start.
    pub(crate) fn program(&self) -> Option<&'static str> {
        let named = self.command.split_whitespace().skip_while(|word| *word != "--test").nth(1);
        named.filter(|_| self.kind == Kind::Program)
    }

    /// The number of tests that must run. With `--exact`, a renamed test would otherwise be left out silently.
    pub(crate) fn least_tests(&self) -> u64 {
        let named = self.command.split_whitespace().skip_while(|word| *word != "--exact").skip(1).count() as u64;
        named.max(u64::from(matches!(self.kind, Kind::Tests | Kind::Program)))
    }
}
