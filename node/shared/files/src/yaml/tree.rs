//! Parses a YAML document into a tree whose nodes have their position in the text.
//!
//! serde_yaml reports positions only in errors, and hides whether a value was quoted. Both can be derived from the
//! address of a string that it borrows from the source. It borrows the text of a number only if a string is requested.
//! So each document is read twice: first its outline (lists, objects and scalars), then all scalars as strings.

use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::fmt;

use serde::de::{
    self, DeserializeSeed, Deserializer, EnumAccess, IgnoredAny, MapAccess, SeqAccess, VariantAccess, Visitor,
};

use super::scalar::Scalar;
use crate::invisible;
use crate::mistake::Mistake;
use crate::wording::{plain, shown};

/// Maximum number of values, with aliases expanded.
const MAX_NODES: usize = 100_000;
/// Maximum total size of the values, with aliases expanded.
const MAX_BYTES: usize = 32 * 1024 * 1024;

/// A value and its byte offset in the text.
#[derive(Debug)]
pub(super) struct Node {
    /// For a list or an object in a field, the offset of the field's name.
    pub(super) at: usize,
    pub(super) content: Content,
    /// Set when the value is read into a type, for the warnings.
    pub(super) read_as: Cell<Option<ReadAs>>,
}

/// The meaning that a type has given to a scalar.
#[derive(Debug, Clone, Copy)]
pub(super) enum ReadAs {
    Integer(i128),
    Text,
    /// Its field was left out.
    Absent,
}

#[derive(Debug)]
pub(super) enum Content {
    Scalar(Scalar),
    List(Vec<Node>),
    Object(Vec<Field>),
}

/// A field of an object.
#[derive(Debug)]
pub(super) struct Field {
    pub(super) at: usize,
    pub(super) name: String,
    pub(super) value: Node,
}

impl Node {
    fn new(at: usize, content: Content) -> Self {
        Self { at, content, read_as: Cell::new(None) }
    }

    pub(super) fn is_null(&self) -> bool {
        matches!(&self.content, Content::Scalar(scalar) if scalar.is_null())
    }
}

/// Parses all documents of a text.
pub(super) fn parse(text: &str) -> Result<Vec<Node>, Mistake> {
    let source = Source::new(text);
    let documents = serde_yaml::Deserializer::from_str(text).zip(serde_yaml::Deserializer::from_str(text));
    let parse = |(first, second)| {
        let outline = source.outline().deserialize(first)?;
        NodeSeed { source: &source, outline: &outline, near: None }.deserialize(second)
    };
    documents.map(|document| parse(document).map_err(|error| source.explain(&error))).collect()
}

/// A text that is parsed.
struct Source<'t> {
    text: &'t str,
    nodes_left: Cell<usize>,
    bytes_left: Cell<usize>,
    /// The mistake behind serde_yaml's error, if it was found here.
    mistake: RefCell<Option<Mistake>>,
}

impl<'t> Source<'t> {
    fn new(text: &'t str) -> Self {
        Self { text, nodes_left: Cell::new(MAX_NODES), bytes_left: Cell::new(MAX_BYTES), mistake: RefCell::default() }
    }

    fn outline(&self) -> OutlineSeed<'_, 't> {
        OutlineSeed { source: self }
    }

    fn fail<E: de::Error>(&self, at: usize, reason: impl Into<String>) -> E {
        self.mistake.replace(Some(Mistake::at(self.text, at, reason)));
        E::custom("the mistake is kept by the source")
    }

    /// Subtracts `count` from a remaining budget.
    fn take<E: de::Error>(&self, left: &Cell<usize>, count: usize) -> Result<(), E> {
        left.set(left.get().checked_sub(count).ok_or_else(|| {
            let reason =
                format!("its aliases repeat too much: it has more than {MAX_NODES} values or {MAX_BYTES} bytes");
            self.fail(0, reason)
        })?);
        Ok(())
    }

    /// Converts a serde_yaml error into a [`Mistake`].
    fn explain(&self, error: &serde_yaml::Error) -> Mistake {
        if let Some(mistake) = self.mistake.take() {
            return mistake;
        }
        let place = error.location();
        let (line, column) = place.as_ref().map_or((1, 1), |place| (place.line(), place.column()));
        let message = error.to_string();
        // Remove the position, which is already known. The path precedes the message of serde.
        let stripped = message.replacen(&format!(" at line {line} column {column}"), "", 1);
        let (path, rest) = stripped.split_at(stripped.find("invalid ").unwrap_or_default());
        let is_tab = place.is_some_and(|place| self.text.as_bytes().get(place.index()) == Some(&b'\t'));
        let rest = if is_tab { "found a tab character" } else { rest };
        let mut reason = format!("{path}{}", plain(rest));
        // A quote or a bracket that is not closed is noticed at the end.
        let opened =
            ["while scanning a quoted", "while parsing a flow"].iter().find_map(|part| message.split_once(part));
        let opened = opened.and_then(|(_, place)| place.rsplit_once(" at line ")?.1.split(' ').next()?.parse().ok());
        if let Some(opened) = opened.filter(|opened: &usize| *opened < line) {
            reason.push_str(&format!("; it was opened in line {opened}"));
        }
        Mistake { line, column, reason }
    }

    /// Returns the offset and the scalar for a string that serde_yaml borrowed from the source.
    fn locate(&self, text: &str) -> Option<(usize, Scalar)> {
        let at = text.as_ptr().addr().checked_sub(self.text.as_ptr().addr())?;
        let (before, rest) = self.text.split_at_checked(at)?;
        let after = rest.strip_prefix(text)?;
        let is_quoted = ['"', '\''].iter().any(|quote| before.ends_with(*quote) && after.starts_with(*quote));
        let is_tagged = before.trim_end().ends_with("!!str");
        Some((at, Scalar { text: text.to_owned(), is_plain: !is_quoted && !is_tagged }))
    }
}

/// The structure of a value, without its content.
enum Outline {
    /// The document is empty.
    Nothing,
    Scalar,
    List(Vec<Outline>),
    /// The values of its fields.
    Object(Vec<Outline>),
}

/// Reads an [`Outline`].
#[derive(Clone, Copy)]
struct OutlineSeed<'s, 't> {
    source: &'s Source<'t>,
}

impl<'de> DeserializeSeed<'de> for OutlineSeed<'_, '_> {
    type Value = Outline;

    fn deserialize<D: Deserializer<'de>>(self, deserializer: D) -> Result<Outline, D::Error> {
        self.source.take(&self.source.nodes_left, 1)?;
        deserializer.deserialize_any(self)
    }
}

macro_rules! scalars {
    ($($visit:ident: $type:ty),*) => {$(
        fn $visit<E: de::Error>(self, _: $type) -> Result<Outline, E> {
            Ok(Outline::Scalar)
        }
    )*};
}

impl<'de> Visitor<'de> for OutlineSeed<'_, '_> {
    type Value = Outline;

    scalars! { visit_bool: bool, visit_i64: i64, visit_u64: u64, visit_i128: i128, visit_u128: u128, visit_f64: f64 }

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("a value")
    }

    fn visit_str<E: de::Error>(self, text: &str) -> Result<Outline, E> {
        self.source.take(&self.source.bytes_left, text.len())?;
        Ok(Outline::Scalar)
    }

    fn visit_unit<E: de::Error>(self) -> Result<Outline, E> {
        Ok(Outline::Scalar)
    }

    fn visit_none<E: de::Error>(self) -> Result<Outline, E> {
        Ok(Outline::Nothing)
    }

    fn visit_seq<A: SeqAccess<'de>>(self, mut items: A) -> Result<Outline, A::Error> {
        let mut outlines = Vec::new();
        while let Some(outline) = items.next_element_seed(self)? {
            outlines.push(outline);
        }
        Ok(Outline::List(outlines))
    }

    fn visit_map<A: MapAccess<'de>>(self, mut fields: A) -> Result<Outline, A::Error> {
        let mut outlines = Vec::new();
        while fields.next_key_seed(NodeSeed { source: self.source, outline: &Outline::Scalar, near: None })?.is_some() {
            outlines.push(fields.next_value_seed(self)?);
        }
        Ok(Outline::Object(outlines))
    }

    /// A value with a tag of its own, such as `!secret`: kubectl ignores the tag.
    fn visit_enum<A: EnumAccess<'de>>(self, tagged: A) -> Result<Outline, A::Error> {
        let (IgnoredAny, value) = tagged.variant()?;
        value.newtype_variant_seed(self)
    }
}

/// Reads a [`Node`] that has this outline.
#[derive(Clone, Copy)]
struct NodeSeed<'s, 't> {
    source: &'s Source<'t>,
    outline: &'s Outline,
    /// Offset of the name of its field.
    near: Option<usize>,
}

impl<'de> DeserializeSeed<'de> for NodeSeed<'_, '_> {
    type Value = Node;

    fn deserialize<D: Deserializer<'de>>(self, deserializer: D) -> Result<Node, D::Error> {
        match self.outline {
            Outline::Nothing => Ok(self.scalar(self.near, Scalar { text: String::new(), is_plain: true })),
            Outline::Scalar => deserializer.deserialize_str(self),
            Outline::List(_) => deserializer.deserialize_seq(self),
            Outline::Object(_) => deserializer.deserialize_map(self),
        }
    }
}

impl NodeSeed<'_, '_> {
    fn scalar(&self, at: Option<usize>, scalar: Scalar) -> Node {
        Node::new(at.unwrap_or_default(), Content::Scalar(scalar))
    }
}

impl<'de> Visitor<'de> for NodeSeed<'_, '_> {
    type Value = Node;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("a single word or text as the name of a field")
    }

    fn visit_borrowed_str<E: de::Error>(self, text: &'de str) -> Result<Node, E> {
        let Some((at, scalar)) = self.source.locate(text) else { return self.visit_str(text) };
        self.source.take(&self.source.bytes_left, text.len())?;
        // An empty value has no place of its own.
        let at = self.near.filter(|_| text.is_empty()).unwrap_or(at);
        Ok(self.scalar(Some(at), scalar))
    }

    /// A text with escapes, or on several lines.
    fn visit_str<E: de::Error>(self, text: &str) -> Result<Node, E> {
        self.source.take(&self.source.bytes_left, text.len())?;
        Ok(self.scalar(self.near, Scalar { text: text.to_owned(), is_plain: false }))
    }

    fn visit_seq<A: SeqAccess<'de>>(self, mut items: A) -> Result<Node, A::Error> {
        let Outline::List(outlines) = self.outline else { return Err(de::Error::custom("the text has changed")) };
        let mut nodes = Vec::with_capacity(outlines.len());
        for outline in outlines {
            nodes.extend(items.next_element_seed(NodeSeed { outline, near: None, ..self })?);
        }
        let at = self.near.or(nodes.first().map(|first: &Node| first.at)).unwrap_or_default();
        Ok(Node::new(at, Content::List(nodes)))
    }

    fn visit_map<A: MapAccess<'de>>(self, mut fields: A) -> Result<Node, A::Error> {
        let Outline::Object(outlines) = self.outline else { return Err(de::Error::custom("the text has changed")) };
        let mut object = Object::default();
        for outline in outlines {
            let Some(name) = fields.next_key_seed(NodeSeed { outline: &Outline::Scalar, near: None, ..self })? else {
                break;
            };
            let value = fields.next_value_seed(NodeSeed { outline, near: Some(name.at), ..self })?;
            let Content::Scalar(scalar) = name.content else { continue };
            let added = match scalar.is_merge() {
                true => object.merge(value),
                false => object.set(Field { at: name.at, name: scalar.text, value }, self.source.text),
            };
            added.map_err(|(at, reason)| self.source.fail(at, reason))?;
        }
        let at = self.near.or(object.fields.first().map(|first| first.at)).unwrap_or_default();
        Ok(Node::new(at, Content::Object(object.fields)))
    }
}

/// An object while it is read.
#[derive(Default)]
struct Object {
    fields: Vec<Field>,
    /// Index of each field in `fields`, and whether only a merge has set it.
    places: BTreeMap<String, (usize, bool)>,
}

impl Object {
    fn set(&mut self, field: Field, text: &str) -> Result<(), (usize, String)> {
        // As indentation, such a character would move the field to another object.
        if let Some(mistake) = invisible::at(&field.name, 0) {
            return Err((field.at, mistake.reason));
        }
        match self.places.get(&field.name) {
            Some((place, false)) => {
                let first = Mistake::at(text, self.fields[*place].at, "").line;
                Err((field.at, format!("`{}` is set twice; the first time in line {first}", shown(&field.name))))
            }
            _ => {
                self.put(field, false);
                Ok(())
            }
        }
    }

    /// Adds the fields of an object, or of all objects in a list, the first of which wins. As in kubectl they replace fields that
    /// are before them.
    fn merge(&mut self, value: Node) -> Result<(), (usize, String)> {
        let at = value.at;
        let objects = match value.content {
            Content::List(items) => items.into_iter().rev().map(|item| item.content).collect(),
            content => vec![content],
        };
        for object in objects {
            let Content::Object(fields) = object else {
                return Err((at, "`<<` merges an object or a list of objects, such as `<<: *defaults`".to_owned()));
            };
            fields.into_iter().for_each(|field| self.put(field, true));
        }
        Ok(())
    }

    fn put(&mut self, field: Field, is_merged: bool) {
        match self.places.get_mut(&field.name) {
            Some((place, was_merged)) => {
                *was_merged &= is_merged;
                self.fields[*place] = field;
            }
            None => {
                self.places.insert(field.name.clone(), (self.fields.len(), is_merged));
                self.fields.push(field);
            }
        }
    }
}
