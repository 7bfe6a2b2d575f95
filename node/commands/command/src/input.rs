//! Parsers for arguments: keys, values, durations and sizes.

use std::ffi::{OsStr, OsString};
use std::fs::File;
use std::io::{self, BufRead, Read};
use std::os::unix::ffi::{OsStrExt, OsStringExt};
use std::path::Path;
use std::str::FromStr;
use std::time::Duration;

use annulus_client::{BytesAsText, MAX_TTL_MS, Version};
use annulus_files::units;

use crate::exit::Failure;
use crate::output;

/// Parses a key, lock name or prefix. The argument is literal, unless it is exactly what [`output::name`] prints for
/// another name. For example, `a%0Ab` contains a line break, and `100%25` is `100%`.
pub fn name(argument: &OsStr) -> Vec<u8> {
    decoded(argument.as_bytes(), str::to_owned)
}

/// The name before a `=`. Each `=` in the name may be written as `%3D`.
fn name_in_pair(text: &str) -> Vec<u8> {
    decoded(text.as_bytes(), |written| written.replace('=', "%3D"))
}

/// Percent-decodes `text` if it is the printed form of the result, with or without `changed` applied. Otherwise returns
/// it unchanged.
fn decoded(text: &[u8], changed: impl Fn(&str) -> String) -> Vec<u8> {
    let name = percent_decoded(text);
    let written = output::name(&name);
    if written.as_bytes() == text || changed(&written).as_bytes() == text { name } else { text.to_vec() }
}

fn percent_decoded(mut text: &[u8]) -> Vec<u8> {
    let mut bytes = Vec::with_capacity(text.len());
    while let Some((first, after)) = text.split_first() {
        let digits = after.get(..2).filter(|digits| *first == b'%' && digits.iter().all(u8::is_ascii_hexdigit));
        let byte = digits.and_then(|digits| u8::from_str_radix(std::str::from_utf8(digits).ok()?, 16).ok());
        bytes.push(byte.unwrap_or(*first));
        text = if byte.is_some() { &after[2..] } else { after };
    }
    bytes
}

/// Bytes that are in one of two JSON fields: as text, or in base64.
pub fn text_or_base64(text: Option<&str>, base64: Option<&str>) -> Option<Vec<u8>> {
    match (text, base64) {
        (Some(text), None) => Some(text.as_bytes().to_vec()),
        (None, Some(base64)) => BytesAsText { base64: true, text: base64.to_owned() }.bytes(),
        _ => None,
    }
}

/// Reads a value from an argument, a file, or stdin (`-`). Fails before anything is sent.
pub fn value(argument: Option<OsString>, file: Option<&Path>, max: u64) -> Result<Vec<u8>, Failure> {
    let value = match (argument, file) {
        (Some(argument), None) if argument == "-" => read(&mut io::stdin().lock(), "stdin", max)?,
        (Some(argument), None) => argument.into_vec(),
        (None, Some(path)) => read_file(path, max)?,
        _ => return Err(Failure::Usage("give one VALUE, or --file FILE, or - to read it from stdin".into())),
    };
    if value.len() as u64 > max { Err(too_large("the value", Some(value.len() as u64), max)) } else { Ok(value) }
}

fn read_file(path: &Path, max: u64) -> Result<Vec<u8>, Failure> {
    let what = format!("the file `{}`", path.display());
    let failed = |error: io::Error| Failure::Usage(format!("{what} can't be read: {error}. Nothing was sent."));
    let mut file = File::open(path).map_err(failed)?;
    let metadata = file.metadata().map_err(failed)?;
    if metadata.is_file() && metadata.len() > max {
        return Err(too_large(&what, Some(metadata.len()), max));
    }
    read(&mut file, &what, max)
}

/// Reads to the end, but never much more than `max`.
fn read(from: &mut dyn Read, what: &str, max: u64) -> Result<Vec<u8>, Failure> {
    let mut value = Vec::new();
    let read = from.take(max + 1).read_to_end(&mut value);
    read.map_err(|error| Failure::Usage(format!("{what} can't be read: {error}. Nothing was sent.")))?;
    if value.len() as u64 > max { Err(too_large(what, None, max)) } else { Ok(value) }
}

fn too_large(what: &str, bytes: Option<u64>, max: u64) -> Failure {
    let has = bytes.map_or_else(|| format!("more than {max}"), |bytes| bytes.to_string());
    Failure::Usage(format!(
        "{what} has {has} bytes, but the limit is {max}. Nothing was sent.\n  If the store is configured for larger \
         values, raise --max-value (up to 8MiB)."
    ))
}

/// A `KEY=VALUE` argument, split at the first `=`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct KeyValue {
    pub key: Vec<u8>,
    pub value: Vec<u8>,
}

impl FromStr for KeyValue {
    type Err = &'static str;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        match text.split_once('=') {
            Some((key, value)) if !key.is_empty() => Ok(Self { key: name_in_pair(key), value: value.into() }),
            _ => Err("write KEY=VALUE, with %3D for each = in the key"),
        }
    }
}

/// Reads a key and a version, such as `alice=5`.
pub fn key_version(text: &str) -> Result<(Vec<u8>, u64), String> {
    let pair = text.rsplit_once('=').and_then(|(key, version)| Some((key, version.parse::<Version>().ok()?)));
    match pair {
        Some((key, version)) if !key.is_empty() => Ok((name_in_pair(key), version.0)),
        _ => Err("write KEY=VERSION, such as alice=5".to_owned()),
    }
}

/// Reads a key and a number, such as `visits=1` or `stock=-3`.
pub fn key_number(text: &str) -> Result<(Vec<u8>, i64), String> {
    let pair = text.rsplit_once('=').and_then(|(key, number)| Some((key, number.parse().ok()?)));
    match pair {
        Some((key, number)) if !key.is_empty() => Ok((name_in_pair(key), number)),
        _ => Err("write KEY=NUMBER, such as visits=1 or stock=-3".to_owned()),
    }
}

/// Units of time, in milliseconds.
const TIME_UNITS: [(&str, u64); 5] = [("ms", 1), ("s", 1000), ("m", 60_000), ("h", 3_600_000), ("d", 86_400_000)];

/// Parses an elapsed time, such as `90s`. Zero is allowed.
pub fn age(text: &str) -> Result<Duration, String> {
    let ms = with_unit(text, &TIME_UNITS);
    ms.map(Duration::from_millis)
        .ok_or_else(|| "write a whole number with a unit (ms, s, m, h, d), such as 90s".to_owned())
}

/// Reads a duration such as `500ms`, `30s`, `5m`, `2h` or `1d`.
pub fn duration(text: &str) -> Result<Duration, String> {
    match with_unit(text, &TIME_UNITS) {
        Some(ms) if ms > 0 => Ok(Duration::from_millis(ms)),
        _ => Err("write a whole number above 0 with a unit (ms, s, m, h, d), such as 30s".to_owned()),
    }
}

/// Reads a number of replicas.
pub fn replicas(text: &str) -> Result<u32, String> {
    let replicas = text.parse().ok().filter(|replicas| (1..=7).contains(replicas));
    replicas.ok_or_else(|| "write a number from 1 to 7, such as 3".to_owned())
}

/// Value of `put --ttl`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Ttl {
    /// The key expires after this long.
    After(Duration),
    /// The current expiry time is preserved.
    Keep,
}

/// Reads a duration, or `keep`.
pub fn ttl(text: &str) -> Result<Ttl, String> {
    if text == "keep" { Ok(Ttl::Keep) } else { key_ttl(text, "keep").map(Ttl::After) }
}

/// Value of `touch --ttl`. `None` removes the expiry.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct NewTtl(pub Option<Duration>);

/// Reads a duration, or `never`.
pub fn new_ttl(text: &str) -> Result<NewTtl, String> {
    if text == "never" { Ok(NewTtl(None)) } else { key_ttl(text, "never").map(|ttl| NewTtl(Some(ttl))) }
}

/// Parses a TTL. `other` is the alternative keyword to mention in errors.
fn key_ttl(text: &str, other: &str) -> Result<Duration, String> {
    match duration(text) {
        Ok(ttl) if ttl > Duration::from_millis(MAX_TTL_MS) => {
            Err(format!("the longest time is {}d; `{other}` is accepted, too", MAX_TTL_MS / 86_400_000))
        }
        Ok(ttl) => Ok(ttl),
        Err(error) => Err(format!("{error}, or {other}")),
    }
}

/// Reads the line that the user types to confirm a command.
pub(crate) fn confirmation() -> Result<String, Failure> {
    /// Enough for the names of all members.
    const MAX_ANSWER_BYTES: u64 = 1 << 20;
    let mut answer = String::new();
    let read = io::stdin().lock().take(MAX_ANSWER_BYTES).read_line(&mut answer);
    read.map_err(|error| Failure::system("the confirmation could not be read", &error))?;
    Ok(answer)
}

/// Reads a version.
pub fn version(text: &str) -> Result<u64, String> {
    let error = |_| "write the version that `annulus get -v` shows, a whole number such as 42".to_owned();
    text.parse::<Version>().map(|version| version.0).map_err(error)
}

/// Reads a size such as `8MiB`, `1.5GiB` or `64Mi`. A number without a unit is in bytes.
pub fn size(text: &str) -> Result<u64, String> {
    text.parse().or_else(|_| units::size(text)).map_err(|error| error.to_string())
}

fn with_unit(text: &str, units: &[(&str, u64)]) -> Option<u64> {
    let digits = text.bytes().take_while(u8::is_ascii_digit).count();
    let (number, unit) = text.split_at(digits);
    let factor = units.iter().find(|(name, _)| *name == unit)?.1;
    number.parse::<u64>().ok()?.checked_mul(factor)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_name_is_read_back_from_our_output() {
        let names: [&[u8]; 11] = [
            b"plain",
            b"a b/c",
            b"a\nb\tc",
            b"100%",
            b"100%25",
            b"a%0Ab",
            b"\xFF\xFEx",
            b"-x",
            b"--endpoint=a:1",
            b"\0",
            "ü=ö".as_bytes(),
        ];
        for bytes in names {
            let written = output::name(bytes);
            assert_eq!(name(OsStr::new(&written)), bytes, "{written}");
            assert!(!written.starts_with('-') && !written.contains('\n'), "{written}");
            let pair: KeyValue = format!("{}=a=b", written.replace('=', "%3D")).parse().unwrap();
            assert_eq!((&*pair.key, &*pair.value), (bytes, &b"a=b"[..]));
            assert_eq!(key_version(&format!("{written}=7")), Ok((bytes.to_vec(), 7)));
        }
        // Text that is not in the printed form is literal.
        for text in ["100%", "http%3A%2F%2Fa", "a%0ab", "%zz", "%2", "a%2Db", "a\nb", "-x"] {
            assert_eq!(name(OsStr::new(text)), text.as_bytes());
        }
    }

    #[test]
    fn durations_and_sizes_need_a_unit_that_we_know() {
        assert_eq!(duration("30s"), Ok(Duration::from_secs(30)));
        assert_eq!(duration("1500ms"), Ok(Duration::from_millis(1500)));
        assert_eq!(duration("1d"), Ok(Duration::from_secs(86_400)));
        for text in ["", "30", "s", "-1s", "+1s", "1.5s", "1 s", "0s", "99999999999999999999s", "9999999999999999d"] {
            assert!(duration(text).is_err(), "{text}");
        }
        assert_eq!((age("0s"), age("90s")), (Ok(Duration::ZERO), Ok(Duration::from_secs(90))));
        assert!(age("90").is_err() && age("-1s").is_err());
        assert_eq!((size("8MiB"), size("100"), size("1.5GiB")), (Ok(8 << 20), Ok(100), Ok(3 << 29)));
        assert!(size("8MB").unwrap_err().contains("unit is unknown"));
    }

    #[test]
    fn a_value_that_is_missing_or_too_large_is_a_usage_error() {
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path().join("value");
        let usage = |file: &Path| match value(None, Some(file), 3) {
            Err(Failure::Usage(text)) => text,
            other => panic!("{other:?}"),
        };
        assert!(usage(&path).contains("No such file"));
        assert!(usage(folder.path()).contains("can't be read"));
        std::fs::write(&path, "four").unwrap();
        assert!(usage(&path).contains("4 bytes"));
        // This file reports no size and never ends.
        assert!(usage(Path::new("/dev/zero")).contains("more than 3 bytes"));
        assert_eq!(value(Some("-5".into()), None, 3).unwrap(), b"-5");
        assert!(matches!(value(None, None, 3), Err(Failure::Usage(_))));
    }
}
