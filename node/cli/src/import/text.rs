//! A file or a pipe as UTF-8, and the format that its first bytes show.

use std::io::{self, Cursor, Read};

use annulus_files::other_encoding;
use encoding_rs_io::DecodeReaderBytesBuilder;

use crate::args::ImportFormat;

/// The format is detected from at most this much text.
const MAX_START_BYTES: usize = 64 * 1024;

/// Text without its byte order mark.
pub(super) struct Text {
    pub(super) reader: Box<dyn Read + Send>,
    pub(super) format: ImportFormat,
    pub(super) is_utf16: bool,
}

impl Text {
    /// Reads only as much as the detection needs, because a pipe may have to wait for the rest.
    pub(super) fn open(mut input: impl Read + Send + 'static, format: Option<ImportFormat>) -> Result<Self, String> {
        let mut mark = Vec::new();
        input.by_ref().take(4).read_to_end(&mut mark).map_err(|error| unreadable(&error))?;
        let is_utf16 = matches!(mark[..], [0xFF, 0xFE, ..] | [0xFE, 0xFF, ..]) && !mark.ends_with(&[0, 0]);
        if let Some(reason) = other_encoding(&mark).filter(|_| !is_utf16) {
            return Err(reason.to_owned());
        }
        // Invalid UTF-8 passes unchanged, so that the parsers reject it.
        let mut decoded =
            DecodeReaderBytesBuilder::new().utf8_passthru(true).strip_bom(true).build(Cursor::new(mark).chain(input));
        let (mut start, mut buffer) = (Vec::new(), [0; 4096]);
        let format = loop {
            if let Some(format) = format.or_else(|| detect(&start)) {
                break format;
            }
            let read = decoded.read(&mut buffer).map_err(|error| unreadable(&error))?;
            start.extend(&buffer[..read]);
            if read == 0 || start.len() > MAX_START_BYTES {
                break if start.trim_ascii() == b"[" { ImportFormat::Consul } else { ImportFormat::Annulus };
            }
        };
        Ok(Self { reader: Box::new(Cursor::new(start).chain(decoded)), format, is_utf16 })
    }
}

/// The message for a failed read.
pub(super) fn unreadable(error: &io::Error) -> String {
    format!("the input can't be read: {error}")
}

/// Returns `None` if the text is too short to decide. Unknown text counts as an export, whose parser then explains it.
fn detect(start: &[u8]) -> Option<ImportFormat> {
    let (first, rest) = start.trim_ascii_start().split_first()?;
    if !b"[{".contains(first) {
        return Some(ImportFormat::Annulus);
    }
    Some(match (first, rest.trim_ascii_start().split_first()?) {
        (b'[', (b'{' | b']', _)) => ImportFormat::Consul,
        (b'{', (b'"', rest)) => match &rest[..rest.iter().position(|byte| *byte == b'"')?] {
            b"header" | b"kvs" | b"more" | b"count" => ImportFormat::Etcd,
            _ => ImportFormat::Annulus,
        },
        _ => ImportFormat::Annulus,
    })
}
