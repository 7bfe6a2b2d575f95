//! The JSON form of fields, as in the gateway of etcd 3.6.
//!
//! Bytes are base64, numbers of 64 bits are strings, and defaults are omitted. A request may also have plain numbers, `null`,
//! names in camel case, base64 for URLs or without padding, and unknown fields.

use std::io::Write;

use base64::Engine;
use base64::engine::{DecodePaddingMode, GeneralPurpose, GeneralPurposeConfig};
use bytes::Bytes;
use serde_json::{Map, Value};

const LENIENT: GeneralPurposeConfig = GeneralPurposeConfig::new()
    .with_decode_allow_trailing_bits(true)
    .with_decode_padding_mode(DecodePaddingMode::Indifferent);
const BASE64: GeneralPurpose = GeneralPurpose::new(&base64::alphabet::STANDARD, LENIENT);
const BASE64_FOR_URLS: GeneralPurpose = GeneralPurpose::new(&base64::alphabet::URL_SAFE, LENIENT);
/// A double has every whole number below this one.
const MAX_EXACT: f64 = (1_u64 << 53) as f64;
const INFALLIBLE: &str = "a vector accepts all bytes";

/// A message or a field. `names` has the values of an enumeration, and is empty for other types.
pub trait Json: Default + PartialEq {
    /// Appends the JSON text.
    fn write_json(&self, names: &[&str], out: &mut Vec<u8>);

    /// Converts a value. The error describes the expected one.
    fn read_json(value: &Value, names: &[&str]) -> Result<Self, String>;
}

/// Starts a field of an open object.
pub(crate) fn write_name(name: &str, out: &mut Vec<u8>) {
    out.extend_from_slice(if out.ends_with(b"{") { b"\"" } else { b",\"" });
    out.extend_from_slice(name.as_bytes());
    out.extend_from_slice(b"\":");
}

pub(crate) fn write_field<T: Json>(field: &T, name: &str, names: &[&str], out: &mut Vec<u8>) {
    if *field != T::default() {
        write_name(name, out);
        field.write_json(names, out);
    }
}

pub(crate) fn read_field<T: Json>(object: &Map<String, Value>, name: &str, names: &[&str]) -> Result<T, String> {
    let in_camel_case = || object.iter().find(|(key, _)| key.bytes().eq(camel_case(name))).map(|(_, value)| value);
    match object.get(name).or_else(in_camel_case) {
        None | Some(Value::Null) => Ok(T::default()),
        Some(value) => T::read_json(value, names).map_err(|error| format!("`{name}`: {error}")),
    }
}

fn camel_case(name: &str) -> impl Iterator<Item = u8> {
    let pairs = [0].into_iter().chain(name.bytes()).zip(name.bytes()).filter(|(_, byte)| *byte != b'_');
    pairs.map(|(before, byte)| if before == b'_' { byte.to_ascii_uppercase() } else { byte })
}

/// Reads a number such as `10.0` or `1e6`.
fn whole_number(value: &Value) -> Option<i64> {
    let number = value.as_f64().or_else(|| value.as_str()?.parse().ok())?;
    (number.fract() == 0.0 && number.abs() < MAX_EXACT).then_some(number as i64)
}

macro_rules! integers {
    ($($type:ty: $read:ident),*) => {$(
        impl Json for $type {
            fn write_json(&self, _: &[&str], out: &mut Vec<u8>) {
                write!(out, "\"{self}\"").expect(INFALLIBLE);
            }

            fn read_json(value: &Value, _: &[&str]) -> Result<Self, String> {
                let exact = value.$read().or_else(|| value.as_str()?.parse().ok());
                Ok(exact.or_else(|| whole_number(value)?.try_into().ok()).ok_or("expected an integer of 64 bits")?)
            }
        }
    )*};
}

integers!(i64: as_i64, u64: as_u64);

/// An enumeration.
impl Json for i32 {
    fn write_json(&self, names: &[&str], out: &mut Vec<u8>) {
        match usize::try_from(*self).ok().and_then(|index| names.get(index)) {
            Some(name) => write!(out, "\"{name}\"").expect(INFALLIBLE),
            None => write!(out, "{self}").expect(INFALLIBLE),
        }
    }

    fn read_json(value: &Value, names: &[&str]) -> Result<Self, String> {
        let named = (0..).zip(names).find(|(_, name)| value == *name).map(|(number, _)| number);
        named.or_else(|| value.as_i64()?.try_into().ok()).ok_or_else(|| format!("expected one of {}", names.join(", ")))
    }
}

impl Json for bool {
    fn write_json(&self, _: &[&str], out: &mut Vec<u8>) {
        write!(out, "{self}").expect(INFALLIBLE);
    }

    fn read_json(value: &Value, _: &[&str]) -> Result<Self, String> {
        Ok(value.as_bool().ok_or("expected true or false")?)
    }
}

impl Json for String {
    fn write_json(&self, _: &[&str], out: &mut Vec<u8>) {
        serde_json::to_writer(out, self).expect(INFALLIBLE);
    }

    fn read_json(value: &Value, _: &[&str]) -> Result<Self, String> {
        Ok(value.as_str().ok_or("expected a string")?.to_owned())
    }
}

impl Json for Bytes {
    fn write_json(&self, _: &[&str], out: &mut Vec<u8>) {
        let (start, length) = (out.len() + 1, self.len().div_ceil(3) * 4);
        out.resize(start + length + 1, b'"');
        BASE64.encode_slice(self, &mut out[start..start + length]).expect("the length is exact");
    }

    fn read_json(value: &Value, _: &[&str]) -> Result<Self, String> {
        let decode = |text: &str| {
            BASE64.decode(text).ok().or_else(|| {
                // Some encoders break long lines.
                let text = text.replace(['\r', '\n'], "");
                BASE64.decode(&text).or_else(|_| BASE64_FOR_URLS.decode(&text)).ok()
            })
        };
        Ok(value.as_str().and_then(decode).ok_or("expected a string in base64")?.into())
    }
}

impl<T: Json> Json for Option<T> {
    fn write_json(&self, names: &[&str], out: &mut Vec<u8>) {
        match self {
            Some(field) => field.write_json(names, out),
            None => out.extend_from_slice(b"null"),
        }
    }

    fn read_json(value: &Value, names: &[&str]) -> Result<Self, String> {
        T::read_json(value, names).map(Some)
    }
}

impl<T: Json> Json for Vec<T> {
    fn write_json(&self, names: &[&str], out: &mut Vec<u8>) {
        out.push(b'[');
        for (index, element) in self.iter().enumerate() {
            out.extend((index > 0).then_some(b','));
            element.write_json(names, out);
        }
        out.push(b']');
    }

    fn read_json(value: &Value, names: &[&str]) -> Result<Self, String> {
        value.as_array().ok_or("expected an array")?.iter().map(|element| T::read_json(element, names)).collect()
    }
}
