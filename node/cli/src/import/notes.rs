//! Warnings about the parts of an input that an import drops, or may misread.

use std::collections::BTreeMap;

use annulus_command::eprintln;
use annulus_command::output::{self, keys};

/// A property of a key or a file that the user should know.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Note {
    Flags,
    Namespace,
    Lease,
    SkippedLease,
    Hidden,
    Special,
    PrefixItself,
    NotAscii,
}

/// The warnings of one input. Their size does not depend on the number of keys.
#[derive(Debug, Default)]
pub(super) struct Notes {
    /// The number of occurrences, and the name of the first.
    counts: BTreeMap<Note, (u64, String)>,
    general: Vec<String>,
}

impl Notes {
    pub(super) fn count(&mut self, note: Note, name: &[u8]) {
        self.counts.entry(note).or_insert_with(|| (0, output::name(name))).0 += 1;
    }

    /// Adds a warning about the whole input.
    pub(super) fn add(&mut self, warning: String) {
        self.general.push(warning);
    }

    pub(super) fn lines(&self) -> Vec<String> {
        let counted = self.counts.iter().map(|(note, (count, first))| {
            let names = if *count == 1 { format!("`{first}`") } else { format!("`{first}` and {} more", count - 1) };
            let keys = format!("{} ({names})", keys(*count));
            match note {
                Note::Flags => format!("the Consul flags of {keys} are dropped"),
                Note::Namespace => format!("the Consul namespace and partition of {keys} are dropped"),
                Note::Lease => format!("the etcd lease of {keys} is dropped; a key without a lease does not expire"),
                Note::SkippedLease => format!("{keys} with an etcd lease are skipped"),
                Note::Hidden => format!("hidden files and folders are skipped ({names}); --hidden includes them"),
                Note::Special => format!("sockets, pipes and devices are skipped ({names})"),
                Note::PrefixItself => format!("{names} is skipped: it has no value, and --strip-prefix leaves no key"),
                Note::NotAscii => format!(
                    "the input is UTF-16, and has characters outside ASCII in {keys}; check them, because `>` in \
                     PowerShell can change such characters"
                ),
            }
        });
        counted.chain(self.general.iter().cloned()).collect()
    }

    pub(super) fn print(&self) {
        for line in self.lines() {
            eprintln!("annulus: warning: {line}");
        }
    }
}
