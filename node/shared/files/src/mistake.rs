//! Errors in input text, with their position.

/// A syntax or validation error at a line and column.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("line {line}, column {column}: {reason}")]
pub struct Mistake {
    /// Counted from 1.
    pub line: usize,
    /// In characters, counted from 1.
    pub column: usize,
    /// The problem and its remedy.
    pub reason: String,
}

impl Mistake {
    /// Creates an error about the whole text, positioned at its start.
    pub fn first(reason: impl Into<String>) -> Self {
        Self { line: 1, column: 1, reason: reason.into() }
    }

    /// Creates an error at a byte offset, which is clamped to the end of the text.
    pub fn at(text: &str, byte: usize, reason: impl Into<String>) -> Self {
        let before = &text[..text.floor_char_boundary(byte)];
        let line_start = before.rfind('\n').map_or(0, |end| end + 1);
        Self {
            line: before.matches('\n').count() + 1,
            column: before[line_start..].chars().count() + 1,
            reason: reason.into(),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn places_are_counted_in_lines_and_characters() {
        let place = |text, byte| {
            let Mistake { line, column, .. } = Mistake::at(text, byte, "");
            (line, column)
        };
        assert_eq!(place("", 0), (1, 1));
        assert_eq!(place("ab\r\nüx", 6), (2, 2));
        // In the middle of `ü`, and beyond the end.
        assert_eq!((place("ab\r\nüx", 5), place("a\n", 9)), ((2, 1), (2, 1)));
    }
}
