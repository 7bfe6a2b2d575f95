//! Resolves the types of scalars like kubectl's YAML library (go-yaml v2).

/// A single value.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Scalar {
    /// Without quotes and escapes.
    pub(super) text: String,
    /// Unquoted and on one line. Only such a scalar can be a number, a boolean or null.
    pub(super) is_plain: bool,
}

/// The meaning of a value where no type is expected.
#[derive(Debug, Clone, PartialEq)]
pub(super) enum Resolved<'s> {
    Null,
    Bool(bool),
    Integer(i128),
    Float(f64),
    Text(&'s str),
}

impl Scalar {
    pub(super) fn is_null(&self) -> bool {
        self.is_plain && matches!(&*self.text, "" | "~" | "null" | "Null" | "NULL")
    }

    pub(super) fn is_merge(&self) -> bool {
        self.is_plain && self.text == "<<"
    }

    pub(super) fn as_bool(&self) -> Option<bool> {
        let all = ["y", "yes", "true", "on", "n", "no", "false", "off"];
        let place = all.iter().position(|word| {
            let mut capital = (*word).to_owned();
            capital[..1].make_ascii_uppercase();
            [*word, &capital, &word.to_ascii_uppercase()].contains(&&*self.text)
        });
        place.filter(|_| self.is_plain).map(|place| place < 4)
    }

    /// A whole number: `10`, `0x1F`, `0b11`, `010` and `0o10` (octal), `1_000`, `1e3`, `3.0`.
    pub(super) fn as_integer(&self) -> Option<i128> {
        let digits = self.number()?;
        let (sign, rest) = match digits.strip_prefix('-') {
            Some(rest) => (-1, rest),
            None => (1, digits.strip_prefix('+').unwrap_or(&digits)),
        };
        let radixes = [("0x", 16), ("0X", 16), ("0b", 2), ("0B", 2), ("0o", 8), ("0O", 8), ("0", 8), ("", 10)];
        let integer = radixes.iter().find_map(|(prefix, radix)| {
            let digits = rest.strip_prefix(prefix).filter(|digits| !digits.starts_with(['+', '-']))?;
            i128::from_str_radix(digits, *radix).ok()
        });
        let whole = |float: &f64| float.fract() == 0.0 && float.abs() < 2_f64.powi(64);
        integer.map(|integer| sign * integer).or_else(|| digits.parse().ok().filter(whole).map(|float| float as i128))
    }

    pub(super) fn as_float(&self) -> Option<f64> {
        let float = self.number()?.parse().ok().or_else(|| self.as_integer().map(|integer| integer as f64));
        float.filter(|float| float.is_finite())
    }

    pub(super) fn resolve(&self) -> Resolved<'_> {
        if self.is_null() {
            return Resolved::Null;
        }
        let other = || self.as_integer().map(Resolved::Integer).or_else(|| self.as_float().map(Resolved::Float));
        self.as_bool().map(Resolved::Bool).or_else(other).unwrap_or(Resolved::Text(&self.text))
    }

    /// Returns the text without underscores, if it starts like a number.
    fn number(&self) -> Option<String> {
        let begins = |text: &str| text.starts_with(|first: char| first.is_ascii_digit());
        let unsigned = self.text.strip_prefix(['+', '-']).unwrap_or(&self.text);
        let is_number = self.is_plain && begins(unsigned.strip_prefix('.').unwrap_or(unsigned));
        is_number.then(|| self.text.replace('_', ""))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Each line was compared with `kubectl annotate --local -f FILE a=b -o json`.
    #[test]
    fn scalars_resolve_as_in_kubectl() {
        let resolve = |text: &str| match (Scalar { text: text.to_owned(), is_plain: true }).resolve() {
            Resolved::Null => "null".to_owned(),
            Resolved::Bool(value) => value.to_string(),
            Resolved::Integer(value) => value.to_string(),
            Resolved::Float(value) => value.to_string(),
            Resolved::Text(text) => format!("{text:?}"),
        };
        for (words, expected) in [
            ("|~|null|Null|NULL", "null"),
            ("y|Y|yes|Yes|YES|on|On|ON|true|True|TRUE", "true"),
            ("n|N|no|No|NO|off|Off|OFF|false|False|FALSE", "false"),
            ("8|010|0o10|0x8|0b1000|+8|8.0|0.8e1|8_", "8"),
            ("1000|1e3|1E3|1_000|1.e3", "1000"),
            ("89|089", "89"),
            ("0|-0|00", "0"),
            ("0.5|.5|5e-1", "0.5"),
            ("-16|-0x10", "-16"),
        ] {
            for word in words.split('|') {
                assert_eq!(resolve(word), expected, "{word}");
            }
        }
        for word in [
            "yEs",
            "tRUE",
            "10Gi",
            "100m",
            "1:30",
            "2001-01-01",
            "0123a",
            "-",
            ".",
            "+",
            "1e",
            "0x",
            "--1",
            "1.2.3",
            "1e400",
            "0o8",
            "<<",
        ] {
            assert_eq!(resolve(word), format!("{word:?}"));
        }
        let quoted = |text: &str| Scalar { text: text.to_owned(), is_plain: false };
        for text in ["", "yes", "5", "null", "<<"] {
            let quoted = quoted(text);
            assert!(quoted.resolve() == Resolved::Text(text) && !quoted.is_merge(), "{text}");
        }
    }
}
