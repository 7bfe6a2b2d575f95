//! Kubernetes quantities in resources, and their notation in the settings of members.

pub use annulus_types::quantity::{bytes, size, text, thousandths};

/// Converts a size to a notation that members of every release accept: an integer with `B`, `KiB`, `MiB` or `GiB`.
pub(crate) fn normalize_setting(text: &str) -> String {
    // Integers with `iB` are kept unchanged, because a different string would restart the members.
    let fraction = text.strip_suffix('B').filter(|quantity| quantity.contains('.'));
    match size(fraction.unwrap_or(text)) {
        Some(bytes) => format!("{bytes}B"),
        None => text.to_owned(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn settings_use_a_notation_that_every_release_accepts() {
        let known = ["64MiB", "100B", "1.5GiB", "64Mi", "1.5k", "1e3"].map(normalize_setting);
        assert_eq!(known, ["64MiB", "100B", "1610612736B", "67108864B", "1500B", "1000B"]);
    }
}
