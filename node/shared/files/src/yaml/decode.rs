//! Deserializes a YAML tree.

use std::fmt;

use serde::de::value::StrDeserializer;
use serde::de::{self, DeserializeOwned, DeserializeSeed, Deserializer, IntoDeserializer, Unexpected, Visitor};
use serde::forward_to_deserialize_any;

use super::scalar::{Resolved, Scalar};
use super::tree::{Content, Field, Node, ReadAs};
use crate::wording::{plain, shown};

/// A mismatch between the tree and the target type.
#[derive(Debug)]
pub(super) struct DecodeError {
    /// Byte offset in the text.
    pub(super) at: Option<usize>,
    /// The fields that lead to it, such as `spec.env[0]`.
    path: String,
    reason: String,
}

pub(super) fn read<T: DeserializeOwned>(node: &Node) -> Result<T, DecodeError> {
    T::deserialize(Reader(node))
}

impl DecodeError {
    fn at(mut self, at: usize) -> Self {
        self.at.get_or_insert(at);
        self
    }

    fn below(mut self, part: &str) -> Self {
        let dot = if self.path.is_empty() || self.path.starts_with('[') { "" } else { "." };
        self.path = format!("{part}{dot}{}", self.path);
        self
    }
}

impl fmt::Display for DecodeError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.path.is_empty() {
            true => f.write_str(&self.reason),
            false => write!(f, "{}: {}", self.path, self.reason),
        }
    }
}

impl std::error::Error for DecodeError {}

impl de::Error for DecodeError {
    fn custom<T: fmt::Display>(message: T) -> Self {
        Self { at: None, path: String::new(), reason: plain(&message.to_string()) }
    }
}

/// A deserializer of a node.
#[derive(Clone, Copy)]
struct Reader<'n>(&'n Node);

impl<'n> Reader<'n> {
    fn scalar(self) -> Option<&'n Scalar> {
        match &self.0.content {
            Content::Scalar(scalar) => Some(scalar),
            _ => None,
        }
    }

    /// Returns the error for a node of the wrong type.
    fn type_error<'de, V: Visitor<'de>>(self, visitor: &V) -> DecodeError {
        let fault = match &self.0.content {
            Content::List(_) => de::Error::invalid_type(Unexpected::Seq, visitor),
            Content::Object(_) => de::Error::invalid_type(Unexpected::Map, visitor),
            Content::Scalar(scalar) if scalar.is_null() => de::Error::invalid_type(Unexpected::Unit, visitor),
            Content::Scalar(scalar) if scalar.resolve() == Resolved::Text(&scalar.text) => {
                de::Error::invalid_type(Unexpected::Str(&scalar.text), visitor)
            }
            Content::Scalar(scalar) => {
                de::Error::invalid_type(Unexpected::Other(&format!("`{}`", scalar.text)), visitor)
            }
        };
        DecodeError::at(fault, self.0.at)
    }

    fn integer<'de, V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, DecodeError> {
        let Some(integer) = self.scalar().and_then(Scalar::as_integer) else { return Err(self.type_error(&visitor)) };
        self.0.read_as.set(Some(ReadAs::Integer(integer)));
        visit_integer(integer, visitor).map_err(|fault| fault.at(self.0.at))
    }

    fn float<'de, V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, DecodeError> {
        match self.scalar().and_then(Scalar::as_float) {
            Some(float) => visitor.visit_f64(float),
            None => Err(self.type_error(&visitor)),
        }
    }

    fn fields<'de, V: Visitor<'de>>(self, known: Option<&[&str]>, visitor: V) -> Result<V::Value, DecodeError> {
        let Content::Object(fields) = &self.0.content else { return Err(self.type_error(&visitor)) };
        // A field without a value counts as absent. An unknown field is still an error.
        let is_known = |field: &Field| known.is_none_or(|known| known.contains(&&*field.name));
        let is_absent = |field: &&Field| field.value.is_null() && is_known(field);
        fields.iter().filter(is_absent).for_each(|field| field.value.read_as.set(Some(ReadAs::Absent)));
        let fields = fields.iter().filter(|field| !is_absent(field));
        visitor.visit_map(Fields { fields, value: None }).map_err(|fault| fault.at(self.0.at))
    }
}

fn visit_integer<'de, V: Visitor<'de>>(integer: i128, visitor: V) -> Result<V::Value, DecodeError> {
    match (u64::try_from(integer), i64::try_from(integer)) {
        (Ok(integer), _) => visitor.visit_u64(integer),
        (_, Ok(integer)) => visitor.visit_i64(integer),
        _ => visitor.visit_i128(integer),
    }
}

macro_rules! same_as {
    ($($method:ident: $($same:ident)*;)*) => {$($(
        fn $same<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, DecodeError> {
            self.$method(visitor)
        }
    )*)*};
}

impl<'de> Deserializer<'de> for Reader<'_> {
    type Error = DecodeError;

    forward_to_deserialize_any! { unit unit_struct bytes byte_buf }

    fn deserialize_any<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, DecodeError> {
        let scalar = match &self.0.content {
            Content::List(_) => return self.deserialize_seq(visitor),
            Content::Object(_) => return self.fields(None, visitor),
            Content::Scalar(scalar) => scalar,
        };
        let read = match scalar.resolve() {
            Resolved::Null => visitor.visit_unit(),
            Resolved::Bool(value) => visitor.visit_bool(value),
            Resolved::Integer(_) => self.integer(visitor),
            Resolved::Float(value) => visitor.visit_f64(value),
            Resolved::Text(_) => self.deserialize_str(visitor),
        };
        read.map_err(|fault: DecodeError| fault.at(self.0.at))
    }

    fn deserialize_bool<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, DecodeError> {
        match self.scalar().and_then(Scalar::as_bool) {
            Some(value) => visitor.visit_bool(value),
            None => Err(self.type_error(&visitor)),
        }
    }

    /// Any single value is text where text is expected: `1.10` stays `1.10`, and `no` stays `no`.
    fn deserialize_str<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, DecodeError> {
        self.0.read_as.set(Some(ReadAs::Text));
        match self.scalar().filter(|scalar| !scalar.is_null()) {
            Some(scalar) => visitor.visit_str(&scalar.text).map_err(|fault: DecodeError| fault.at(self.0.at)),
            None => Err(self.type_error(&visitor)),
        }
    }

    fn deserialize_option<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, DecodeError> {
        if self.0.is_null() { visitor.visit_none() } else { visitor.visit_some(self) }
    }

    fn deserialize_seq<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, DecodeError> {
        let Content::List(items) = &self.0.content else { return Err(self.type_error(&visitor)) };
        visitor.visit_seq(Items { items: items.iter().enumerate() }).map_err(|fault| fault.at(self.0.at))
    }

    fn deserialize_map<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, DecodeError> {
        self.fields(None, visitor)
    }

    fn deserialize_struct<V: Visitor<'de>>(
        self,
        _: &'static str,
        fields: &'static [&'static str],
        visitor: V,
    ) -> Result<V::Value, DecodeError> {
        self.fields(Some(fields), visitor)
    }

    fn deserialize_enum<V: Visitor<'de>>(
        self,
        _: &'static str,
        _: &'static [&'static str],
        visitor: V,
    ) -> Result<V::Value, DecodeError> {
        let Some(scalar) = self.scalar().filter(|scalar| !scalar.is_null()) else {
            return Err(self.type_error(&visitor));
        };
        let word: StrDeserializer<'_, DecodeError> = scalar.text.as_str().into_deserializer();
        visitor.visit_enum(word).map_err(|fault| fault.at(self.0.at))
    }

    fn deserialize_newtype_struct<V: Visitor<'de>>(self, _: &'static str, visitor: V) -> Result<V::Value, DecodeError> {
        visitor.visit_newtype_struct(self)
    }

    fn deserialize_tuple<V: Visitor<'de>>(self, _: usize, visitor: V) -> Result<V::Value, DecodeError> {
        self.deserialize_seq(visitor)
    }

    fn deserialize_tuple_struct<V: Visitor<'de>>(
        self,
        _: &'static str,
        _: usize,
        visitor: V,
    ) -> Result<V::Value, DecodeError> {
        self.deserialize_seq(visitor)
    }

    fn deserialize_ignored_any<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, DecodeError> {
        visitor.visit_unit()
    }

    same_as! {
        integer: deserialize_i8 deserialize_i16 deserialize_i32 deserialize_i64 deserialize_i128
                 deserialize_u8 deserialize_u16 deserialize_u32 deserialize_u64 deserialize_u128;
        float: deserialize_f32 deserialize_f64;
        deserialize_str: deserialize_char deserialize_string deserialize_identifier;
    }
}

/// The fields of an object, in order.
struct Fields<'n, I> {
    fields: I,
    /// The field whose name was read last.
    value: Option<&'n Field>,
}

impl<'de, 'n, I: Iterator<Item = &'n Field>> de::MapAccess<'de> for Fields<'n, I> {
    type Error = DecodeError;

    fn next_key_seed<K: DeserializeSeed<'de>>(&mut self, seed: K) -> Result<Option<K::Value>, DecodeError> {
        self.value = self.fields.next();
        let Some(field) = self.value else { return Ok(None) };
        let name: StrDeserializer<'_, DecodeError> = field.name.as_str().into_deserializer();
        seed.deserialize(name).map(Some).map_err(|fault| fault.at(field.at))
    }

    fn next_value_seed<V: DeserializeSeed<'de>>(&mut self, seed: V) -> Result<V::Value, DecodeError> {
        let Some(field) = self.value.take() else { return Err(de::Error::custom("a value was requested twice")) };
        let read = seed.deserialize(Reader(&field.value));
        read.map_err(|fault| fault.at(field.value.at).below(&shown(&field.name)))
    }
}

/// The items of a list, in order.
struct Items<I> {
    items: I,
}

impl<'de, 'n, I: Iterator<Item = (usize, &'n Node)>> de::SeqAccess<'de> for Items<I> {
    type Error = DecodeError;

    fn next_element_seed<T: DeserializeSeed<'de>>(&mut self, seed: T) -> Result<Option<T::Value>, DecodeError> {
        let Some((place, item)) = self.items.next() else { return Ok(None) };
        let read = seed.deserialize(Reader(item));
        read.map(Some).map_err(|fault| fault.at(item.at).below(&format!("[{place}]")))
    }
}
