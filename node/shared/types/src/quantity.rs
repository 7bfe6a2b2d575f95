//! Parses and formats Kubernetes quantities: `10Gi`, `1.5G`, `100m`, `1e9`.

/// Maximum number of fractional digits to parse. Further digits are worth less than one byte.
const FRACTION_DIGITS: usize = 18;

/// Parses a quantity as a number of bytes, rounded up. Returns `None` if it is invalid, negative or too large.
pub fn bytes(text: &str) -> Option<u64> {
    scaled(text, 0)
}

/// Formats a number of bytes with the largest unit that needs no fraction.
pub fn text(bytes: u64) -> String {
    let units = ["Pi", "Ti", "Gi", "Mi", "Ki"].into_iter().zip([50, 40, 30, 20, 10]);
    let mut exact = units.filter(|(_, shift)| bytes > 0 && bytes.trailing_zeros() >= *shift);
    exact.next().map_or_else(|| bytes.to_string(), |(unit, shift)| format!("{}{unit}", bytes >> shift))
}

/// Formats a size for a message: `31 bytes`, `10 KiB`, `19.5 KiB (20000 bytes)`. Different sizes never get the same text.
pub fn readable(bytes: u64) -> String {
    let units = [("TiB", 40), ("GiB", 30), ("MiB", 20), ("KiB", 10)];
    let Some((unit, shift)) = units.into_iter().find(|(_, shift)| bytes >> shift > 0) else {
        return format!("{bytes} {}", if bytes == 1 { "byte" } else { "bytes" });
    };
    if bytes.trailing_zeros() >= shift {
        return format!("{} {unit}", bytes >> shift);
    }
    let tenths = (u128::from(bytes) * 10 + (1 << (shift - 1))) >> shift;
    format!("{}.{} {unit} ({bytes} bytes)", tenths / 10, tenths % 10)
}

/// Parses a memory size. Rejects suffixes below one byte, because `64m` is a typo for `64M` or `64Mi`.
pub fn size(text: &str) -> Option<u64> {
    if text.ends_with(['m', 'u', 'n']) { None } else { bytes(text) }
}

/// Parses a CPU quantity as millicores: `0.5` and `500m` are both 500. Returns `None` if it is invalid or more precise
/// than that.
pub fn thousandths(text: &str) -> Option<u64> {
    let millionths = 1_000_000;
    scaled(text, 9).filter(|billionths| billionths % millionths == 0).map(|billionths| billionths / millionths)
}

/// Parses a quantity and multiplies it by ten to the power of `shift`.
fn scaled(text: &str, shift: i32) -> Option<u64> {
    let text = text.strip_prefix('+').unwrap_or(text);
    let end = text.find(|letter: char| !letter.is_ascii_digit() && letter != '.').unwrap_or(text.len());
    let (number, suffix) = text.split_at(end);
    let (whole, fraction) = number.split_once('.').unwrap_or((number, ""));
    if whole.len() + fraction.len() == 0 || fraction.contains('.') {
        return None;
    }
    let (factor, exponent) = factor(suffix)?;
    let fraction = &fraction[..fraction.len().min(FRACTION_DIGITS)];
    let digits: u128 = format!("0{whole}{fraction}").parse().ok()?;
    let amount = digits.checked_mul(factor)?;
    let exponent = exponent.checked_add(shift)?.checked_sub(i32::try_from(fraction.len()).ok()?)?;
    let power = 10_u128.checked_pow(exponent.unsigned_abs());
    let amount = match (amount, exponent < 0) {
        (0, _) => 0,
        (_, false) => amount.checked_mul(power?)?,
        // A power that is too large for the type is larger than any amount.
        (_, true) => power.map_or(1, |power| amount.div_ceil(power)),
    };
    u64::try_from(amount).ok()
}

/// Returns the factor and the power of ten of a suffix.
fn factor(suffix: &str) -> Option<(u128, i32)> {
    if let Some(power) = ["Ki", "Mi", "Gi", "Ti", "Pi", "Ei"].iter().position(|known| *known == suffix) {
        return Some((1 << (10 * (power + 1)), 0));
    }
    if let Some(exponent) = suffix.strip_prefix(['e', 'E']).filter(|exponent| !exponent.is_empty()) {
        return Some((1, exponent.parse().ok()?));
    }
    let decimal =
        [("n", -9), ("u", -6), ("m", -3), ("", 0), ("k", 3), ("M", 6), ("G", 9), ("T", 12), ("P", 15), ("E", 18)];
    decimal.iter().find(|(known, _)| *known == suffix).map(|(_, exponent)| (1, *exponent))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_readable_size_is_also_exact() {
        for (bytes, text) in [
            (0, "0 bytes"),
            (1, "1 byte"),
            (1023, "1023 bytes"),
            (10_240, "10 KiB"),
            (10_241, "10.0 KiB (10241 bytes)"),
            (20_000, "19.5 KiB (20000 bytes)"),
            (3 << 29, "1.5 GiB (1610612736 bytes)"),
            (u64::MAX, "16777216.0 TiB (18446744073709551615 bytes)"),
        ] {
            assert_eq!(readable(bytes), text);
        }
    }

    #[test]
    fn parses_every_kubernetes_notation() {
        for (text, size) in [
            ("1", 1),
            ("1k", 1000),
            ("1Ki", 1024),
            ("12Ki", 12_288),
            ("1.5Gi", 1_610_612_736),
            ("10Gi", 10_737_418_240),
            ("1e3", 1000),
            ("2E6", 2_000_000),
            ("1.5e+9", 1_500_000_000),
            ("25e-1", 3),
            ("1E", 1_000_000_000_000_000_000),
            ("0.5", 1),
            (".5Ki", 512),
            ("5.", 5),
            ("+5", 5),
            ("1500m", 2),
            ("1u", 1),
            ("2000000000n", 2),
            ("0e99", 0),
            ("1e-99", 1),
            ("007Ki", 7168),
            ("7Ei", 7 << 60),
        ] {
            assert_eq!(bytes(text), Some(size), "{text}");
        }
        for text in [
            "", "Gi", ".", "1..5", "1.2.3", "-1", "1 Gi", "1gi", "1K", "1KiB", "1e", "1ee3", "e3", "1e3Ki", "1e99",
            "16Ei",
        ] {
            assert_eq!(bytes(text), None, "{text}");
        }
        let texts = [0, 1, 1024, 1536 << 20, 10 << 30, 3 << 50, 10_737_418_241].map(text);
        assert_eq!(texts, ["0", "1", "1Ki", "1536Mi", "10Gi", "3Pi", "10737418241"]);
        assert_eq!(["64Mi", "64m", "5n"].map(size), [Some(64 << 20), None, None]);
        let cpus = ["500m", "0.5", "2", "1e-1", "1000u", "1u", "1.5m"].map(thousandths);
        assert_eq!(cpus, [Some(500), Some(500), Some(2000), Some(100), Some(1), None, None]);
    }
}
