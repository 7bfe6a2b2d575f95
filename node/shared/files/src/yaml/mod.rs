//! YAML as kubectl reads it: `yes` and `on` are true, `010` is 8, `<<` merges a mapping, and a field without a value is left out.
//!
//! The type that a value is read into decides what a word means: `no` is false in a field of type `bool`, and the text `no` in a
//! field of type `String`. A value that may not mean what its author expects gets a [`Warning`].

mod decode;
mod scalar;
mod tree;
mod warnings;

use serde::de::DeserializeOwned;

use crate::invisible;
use crate::mistake::Mistake;
use scalar::Scalar;
use tree::{Content, Node};
pub use warnings::Warning;

/// The documents of a YAML text.
#[derive(Debug)]
pub struct Documents<'t> {
    text: &'t str,
    roots: Vec<Node>,
}

/// A value in a document: a word, a list or an object.
#[derive(Debug, Clone, Copy)]
pub struct Value<'t> {
    text: &'t str,
    node: &'t Node,
}

impl<'t> Documents<'t> {
    /// Parses a text.
    ///
    /// # Errors
    ///
    /// It is not YAML, a field is set twice, or aliases make it too large.
    pub fn parse(text: &'t str) -> Result<Self, Mistake> {
        let cause = |mistake: Mistake| {
            invisible::cause(text, mistake.line, |text| tree::parse(text).is_ok()).unwrap_or(mistake)
        };
        Ok(Self { text, roots: tree::parse(text).map_err(cause)? })
    }

    /// Iterates over the documents that are not empty.
    pub fn iter(&self) -> impl Iterator<Item = Value<'_>> {
        self.roots.iter().map(|node| Value { text: self.text, node }).filter(|document| !document.node.is_null())
    }

    /// Returns the warnings about the values that [`Value::read`] has read so far, in the order of the text.
    pub fn warnings(&self) -> Vec<Warning> {
        warnings::find(self.text, &self.roots)
    }
}

impl<'t> Value<'t> {
    /// Returns a field, if this is an object that has it.
    pub fn field(self, name: &str) -> Option<Self> {
        let Content::Object(fields) = &self.node.content else { return None };
        let field = fields.iter().find(|field| field.name == name)?;
        Some(Self { text: self.text, node: &field.value })
    }

    /// Iterates over the names and values of the fields, if this is an object.
    pub fn fields(self) -> Option<impl Iterator<Item = (&'t str, Self)>> {
        let Content::Object(fields) = &self.node.content else { return None };
        Some(fields.iter().map(move |field| (field.name.as_str(), Self { text: self.text, node: &field.value })))
    }

    /// Iterates over the items, if this is a list.
    pub fn items(self) -> Option<impl Iterator<Item = Self>> {
        let Content::List(items) = &self.node.content else { return None };
        Some(items.iter().map(move |node| Self { text: self.text, node }))
    }

    /// Returns the text as written in the file, if this is a scalar.
    pub fn as_str(self) -> Option<&'t str> {
        let Content::Scalar(scalar) = &self.node.content else { return None };
        Some(&scalar.text)
    }

    /// Reads the value into a type.
    ///
    /// # Errors
    ///
    /// The value does not match `T`.
    pub fn read<T: DeserializeOwned>(self) -> Result<T, Mistake> {
        decode::read(self.node).map_err(|fault| self.mistake_at(fault.at.unwrap_or(self.node.at), fault.to_string()))
    }

    /// Checks the text of a name, in which a character that looks like a space or like nothing is usually a mistake.
    ///
    /// # Errors
    ///
    /// The text has such a character, and has no quotes.
    pub fn check_visible(self) -> Result<(), Mistake> {
        let Content::Scalar(Scalar { text, is_plain: true }) = &self.node.content else { return Ok(()) };
        let Some(mut mistake) = invisible::within(self.text, self.node.at, text) else { return Ok(()) };
        mistake.reason.push_str(", or put the value in quotes to keep it");
        Err(mistake)
    }

    /// Creates an error at the position of this value.
    pub fn mistake(self, reason: impl Into<String>) -> Mistake {
        self.mistake_at(self.node.at, reason)
    }

    fn mistake_at(self, at: usize, reason: impl Into<String>) -> Mistake {
        let mut mistake = Mistake::at(self.text, at, reason);
        if let Some(Mistake { column, reason, .. }) = invisible::in_line(self.text, mistake.line) {
            mistake.reason.push_str(&format!(". In column {column}, {reason}"));
        }
        mistake
    }
}

#[cfg(test)]
mod tests;
