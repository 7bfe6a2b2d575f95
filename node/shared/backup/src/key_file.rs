//! Reads the encryption key from a file, however an editor or a shell has saved it.

/// Minimum length of an encryption key.
pub const MIN_KEY_BYTES: usize = 32;

/// Returns the key. If older releases read another key from this file, also returns that one, which their backups need.
pub(crate) fn read(file: &[u8]) -> (Vec<u8>, Option<Vec<u8>>) {
    let trimmed = file.trim_ascii();
    match text(file).map(|text| text.trim_ascii().replace("\r\n", "\n").into_bytes()) {
        Some(key) if key != trimmed && key.len() >= MIN_KEY_BYTES => (key, Some(trimmed.to_vec())),
        // Random bytes can start or end with a byte that looks like whitespace.
        None if trimmed.len() < MIN_KEY_BYTES => (file.to_vec(), None),
        _ => (trimmed.to_vec(), None),
    }
}

/// Returns the content without a byte order mark, if it is ASCII text. PowerShell writes UTF-16.
fn text(file: &[u8]) -> Option<String> {
    let utf16 = |bytes: &[u8], unit: fn([u8; 2]) -> u16| match bytes.as_chunks() {
        (pairs, []) => String::from_utf16(&Vec::from_iter(pairs.iter().copied().map(unit))).ok(),
        _ => None,
    };
    let text = match file {
        [0xFF, 0xFE, rest @ ..] => utf16(rest, u16::from_le_bytes),
        [0xFE, 0xFF, rest @ ..] => utf16(rest, u16::from_be_bytes),
        [_, 0, ..] => utf16(file, u16::from_le_bytes),
        [0, _, ..] => utf16(file, u16::from_be_bytes),
        [0xEF, 0xBB, 0xBF, rest @ ..] | rest => String::from_utf8(rest.to_vec()).ok(),
    };
    text.filter(|text| text.is_ascii())
}
