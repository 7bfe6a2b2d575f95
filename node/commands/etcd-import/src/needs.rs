//! Compares the settings that a source needs with those of its keyspace, before anything is copied.

use annulus_files::units::write_size;
use annulus_types::keyspace::{QUOTA_BYTES, REQUEST_BYTES, Settings, TXN_OPERATIONS};

/// The lowest settings for a source. A number is 0 if it is unknown.
#[derive(Debug, Clone, Copy, Default)]
pub(crate) struct Needs {
    pub(crate) quota_bytes: u64,
    pub(crate) request_bytes: u64,
    pub(crate) operations: u64,
}

impl Needs {
    /// Returns the options that raise the settings to these needs, or `None` if they are high enough.
    pub(crate) fn options(self, settings: Settings) -> Option<String> {
        let size = |bytes: u64| write_size(bytes.next_multiple_of(1 << 20));
        let count = |operations: u64| operations.to_string();
        let all: [(_, _, _, _, &dyn Fn(u64) -> String); 3] = [
            ("--quota", self.quota_bytes, settings.quota_bytes, *QUOTA_BYTES.end(), &size),
            ("--max-request-bytes", self.request_bytes, settings.requests.bytes, *REQUEST_BYTES.end(), &size),
            ("--max-txn-ops", self.operations, settings.requests.operations, *TXN_OPERATIONS.end(), &count),
        ];
        let raised = all.into_iter().filter(|(_, needed, current, ..)| needed > current).map(
            |(option, needed, _, most, text)| {
                let excess = if needed > most {
                    format!(" (the maximum, although the source has {})", text(needed))
                } else {
                    String::new()
                };
                format!("{option} {}{excess}", text(needed.min(most)))
            },
        );
        Some(Vec::from_iter(raised).join(" ")).filter(|options| !options.is_empty())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_settings_that_are_too_low_get_an_option() {
        let options = |quota_bytes, request_bytes, operations| {
            Needs { quota_bytes, request_bytes, operations }.options(Settings::default())
        };
        assert_eq!(options(2 << 30, 1536 << 10, 128), None);
        assert_eq!(options(0, (9 << 20) + 1, 129).unwrap(), "--max-request-bytes 10MiB --max-txn-ops 129");
        assert_eq!(options(100 << 30, 0, 0).unwrap(), "--quota 64GiB (the maximum, although the source has 100GiB)");
    }
}
