//! Characters that look like a space or like nothing. Text that was copied from a web page or a chat often has them.

use crate::mistake::Mistake;

/// Returns the name of such a character, and the text that it was meant to be.
fn describe(character: char) -> Option<(&'static str, &'static str)> {
    match character {
        '\u{A0}' | '\u{202F}' => Some(("a no-break space", " ")),
        '\u{200B}'..='\u{200F}' | '\u{2060}' | '\u{FEFF}' | '\u{AD}' => Some(("an invisible character", "")),
        _ if character.is_whitespace() && !character.is_ascii() => Some(("a special space", " ")),
        _ => None,
    }
}

/// Returns the mistake if the character at this byte offset is one of them.
pub(crate) fn at(text: &str, offset: usize) -> Option<Mistake> {
    let character = text.get(offset..)?.chars().next()?;
    let (name, meant) = describe(character)?;
    let remedy = if meant.is_empty() { "remove it" } else { "replace it with a normal space" };
    Some(Mistake::at(text, offset, format!("this is {name} (U+{:04X}); {remedy}", u32::from(character))))
}

/// Returns the first of them in a value that starts at this byte offset.
pub(crate) fn within(text: &str, start: usize, value: &str) -> Option<Mistake> {
    at(text, start + value.find(|one| describe(one).is_some())?)
}

/// Returns the first of them in a line, outside its comment. Lines are counted from 1.
pub(crate) fn in_line(text: &str, line: usize) -> Option<Mistake> {
    let mut lines = text.split_inclusive('\n');
    let start: usize = lines.by_ref().take(line.saturating_sub(1)).map(str::len).sum();
    let (offset, _) = lines.next()?.split('#').next()?.char_indices().find(|(_, one)| describe(*one).is_some())?;
    at(text, start + offset)
}

/// Returns the last of them up to the line of a syntax error, if the text is valid without them.
pub(crate) fn cause(text: &str, line: usize, is_valid: impl Fn(&str) -> bool) -> Option<Mistake> {
    let is_affected = |line: &str| line.chars().take_while(|one| *one != '#').any(|one| describe(one).is_some());
    let (index, _) = text.lines().take(line).enumerate().filter(|(_, line)| is_affected(line)).last()?;
    let mut corrected = String::with_capacity(text.len());
    for character in text.chars() {
        match describe(character) {
            Some((_, meant)) => corrected.push_str(meant),
            None => corrected.push(character),
        }
    }
    in_line(text, index + 1).filter(|_| is_valid(&corrected))
}
