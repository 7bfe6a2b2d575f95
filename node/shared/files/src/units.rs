//! Parses and formats durations and sizes: `30s`, `64MiB`, `1.5Gi`. A number without a unit is rejected, because readers would
//! assume different units.

use std::time::Duration;

use annulus_types::quantity;

/// An error while parsing a duration or a size.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum Error {
    /// The text does not begin with a number.
    #[error("it must be a whole number with a unit, such as {example}")]
    NoNumber { example: &'static str },
    /// A decimal fraction where only whole numbers are read.
    #[error("it must be a whole number; write it in a smaller unit, such as {example}")]
    Fraction { example: &'static str },
    #[error("a unit is missing; write one of {units} after the number, such as {example}")]
    NoUnit { units: &'static str, example: &'static str },
    #[error("the unit is unknown; the units are {units}")]
    UnknownUnit { units: &'static str },
    /// The value does not fit into 64 bits.
    #[error("the number is too large")]
    TooLarge,
}

/// The units of durations, as listed in error messages.
pub const DURATION_UNITS: &str = "ms, s, m, h, d";
/// The units of sizes, as listed in error messages.
pub const SIZE_UNITS: &str = "B, KiB, MiB, GiB, TiB, and those of Kubernetes (Ki, Mi, Gi, Ti, k, M, G, T)";

/// Reads a duration such as `500ms`, `30s`, `5m`, `2h`, `1d`.
pub fn duration(text: &str) -> Result<Duration, Error> {
    let table = [("ms", 1), ("s", 1000), ("m", 60_000), ("h", 3_600_000), ("d", 86_400_000)];
    number_with_unit(text, &table, DURATION_UNITS, "30s").map(Duration::from_millis)
}

/// Reads a size in bytes such as `512B`, `64MiB` or `1.5GiB`, or a quantity of Kubernetes such as `64Mi`. It is rounded up.
pub fn size(text: &str) -> Result<u64, Error> {
    let example = "64MiB";
    let digits = text.bytes().take_while(|byte| byte.is_ascii_digit() || *byte == b'.').count();
    let (number, unit) = text.split_at(digits);
    if !number.bytes().any(|byte| byte.is_ascii_digit()) || number.matches('.').count() > 1 {
        return Err(Error::NoNumber { example });
    }
    let quantity = match unit {
        _ if unit.starts_with(',') => {
            return Err(Error::NoNumber { example: "1536MiB, or have a decimal point, as in 1.5GiB" });
        }
        "" => return Err(Error::NoUnit { units: SIZE_UNITS, example }),
        "B" => number,
        "KiB" | "MiB" | "GiB" | "TiB" => &text[..text.len() - 1],
        "Ki" | "Mi" | "Gi" | "Ti" | "k" | "M" | "G" | "T" => text,
        _ => return Err(Error::UnknownUnit { units: SIZE_UNITS }),
    };
    quantity::size(quantity).ok_or(Error::TooLarge)
}

/// Formats a duration in the largest unit that divides it exactly. Fractions of a millisecond are dropped.
pub fn write_duration(duration: Duration) -> String {
    let millis = duration.as_millis();
    let units = [("d", 86_400_000), ("h", 3_600_000), ("m", 60_000), ("s", 1000)];
    let unit = units.into_iter().find(|(_, size)| millis > 0 && millis.is_multiple_of(*size)).unwrap_or(("ms", 1));
    format!("{}{}", millis / unit.1, unit.0)
}

/// Formats a size in the largest unit that divides it exactly.
pub fn write_size(bytes: u64) -> String {
    let units = [("GiB", 1 << 30), ("MiB", 1 << 20), ("KiB", 1 << 10)];
    let unit = units.into_iter().find(|(_, size)| bytes > 0 && bytes.is_multiple_of(*size)).unwrap_or(("B", 1));
    format!("{}{}", bytes / unit.1, unit.0)
}

fn number_with_unit(
    text: &str,
    table: &[(&str, u64)],
    units: &'static str,
    example: &'static str,
) -> Result<u64, Error> {
    let digits = text.bytes().take_while(u8::is_ascii_digit).count();
    let (number, unit) = text.split_at(digits);
    if number.is_empty() {
        return Err(Error::NoNumber { example });
    }
    if unit.is_empty() {
        return Err(Error::NoUnit { units, example });
    }
    if unit.strip_prefix(['.', ',']).is_some_and(|rest| rest.starts_with(|digit: char| digit.is_ascii_digit())) {
        return Err(Error::Fraction { example: "1500ms instead of 1.5s" });
    }
    let (_, factor) = table.iter().find(|(name, _)| *name == unit).ok_or(Error::UnknownUnit { units })?;
    let number: u64 = number.parse().map_err(|_| Error::TooLarge)?;
    number.checked_mul(*factor).ok_or(Error::TooLarge)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn durations_and_sizes_round_trip() {
        for (text, millis) in [("500ms", 500), ("30s", 30_000), ("5m", 300_000), ("2h", 7_200_000), ("0ms", 0)] {
            assert_eq!(duration(text), Ok(Duration::from_millis(millis)));
            assert_eq!(write_duration(Duration::from_millis(millis)), text);
        }
        for (text, bytes) in [("512B", 512), ("16KiB", 16384), ("64MiB", 64 << 20), ("1GiB", 1 << 30), ("0B", 0)] {
            assert_eq!(size(text), Ok(bytes));
            assert_eq!(write_size(bytes), text);
        }
    }

    #[test]
    fn sizes_may_be_fractions_and_quantities_of_kubernetes() {
        for (text, bytes) in [
            ("1.5GiB", 3 << 29),
            ("0.5KiB", 512),
            ("1.5Gi", 3 << 29),
            ("64Mi", 64 << 20),
            ("1.5M", 1_500_000),
            ("2TiB", 2 << 40),
        ] {
            assert_eq!(size(text), Ok(bytes), "{text}");
        }
    }

    #[test]
    fn each_invalid_input_has_its_own_error() {
        assert_eq!(duration("30"), Err(Error::NoUnit { units: DURATION_UNITS, example: "30s" }));
        for text in ["", "s", "-1s", "+1s", "NaN", " 1s", "0x1s"] {
            assert!(matches!(duration(text), Err(Error::NoNumber { .. } | Error::UnknownUnit { .. })), "{text}");
        }
        for text in ["1.5s", "1,5s"] {
            assert!(matches!(duration(text), Err(Error::Fraction { .. })), "{text}");
        }
        for text in ["1 s", "1S", "1sec", "1s1s"] {
            assert!(matches!(duration(text), Err(Error::UnknownUnit { .. })), "{text}");
        }
        assert_eq!(duration("18446744073709551616ms"), Err(Error::TooLarge));
        assert_eq!(duration("18446744073709551615d"), Err(Error::TooLarge));
        assert_eq!(size("99999999TiB"), Err(Error::TooLarge));
        for text in ["64MB", "64m", "1.5 GiB", "1.5gib"] {
            assert_eq!(size(text), Err(Error::UnknownUnit { units: SIZE_UNITS }), "{text}");
        }
        for text in ["", ".", "MiB", "1.2.3MiB", "1,5GiB", "-1MiB"] {
            assert!(matches!(size(text), Err(Error::NoNumber { .. })), "{text}");
        }
        assert!(matches!(size("64"), Err(Error::NoUnit { .. })));
    }
}
