//! Finds values that are valid for kubectl, but are probably mistakes: `0100` is 64, `100.000` is 100, and an empty limit is no limit.
//!
//! They are not errors, because a file must mean the same here as in Kubernetes.

use std::collections::BTreeMap;
use std::path::Path;

use super::tree::{Content, Node, ReadAs};
use crate::mistake::Mistake;
use crate::source::Error;
use crate::units;
use crate::wording::shown;

/// Maximum number of warnings for one text.
const MAX_WARNINGS: usize = 100;

/// A value that may not mean what its author expects.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Warning {
    mistake: Mistake,
    is_written_null: bool,
}

impl Warning {
    /// Whether it is about a field whose value is written as `null` or `~`, and is not just empty.
    pub fn is_written_null(&self) -> bool {
        self.is_written_null
    }

    /// Returns the message, which starts with the file, the line and the column.
    pub fn in_file(&self, path: &Path) -> String {
        Error::mistake(path, self.mistake.clone()).to_string()
    }
}

/// The reason for each offset, and whether the value is a written null. Aliases repeat an offset.
type Found = BTreeMap<usize, (String, bool)>;

pub(super) fn find(text: &str, roots: &[Node]) -> Vec<Warning> {
    let mut found = Found::new();
    for root in roots {
        visit(root, "", &mut found);
    }
    let warning = |(at, (reason, is_written_null))| Warning { mistake: Mistake::at(text, at, reason), is_written_null };
    found.into_iter().take(MAX_WARNINGS).map(warning).collect()
}

fn visit(node: &Node, path: &str, found: &mut Found) {
    match &node.content {
        Content::List(items) => {
            for (index, item) in items.iter().enumerate() {
                visit(item, &format!("{path}[{index}]"), found);
            }
        }
        Content::Object(fields) => {
            let dot = if path.is_empty() { "" } else { "." };
            for field in fields {
                visit(&field.value, &format!("{path}{dot}{}", shown(&field.name)), found);
            }
        }
        Content::Scalar(scalar) => {
            if let Some(reason) = node.read_as.get().and_then(|read_as| reason(&scalar.text, read_as)) {
                let is_written_null = scalar.is_null() && !scalar.text.is_empty();
                found.entry(node.at).or_insert((format!("{path}: {reason}"), is_written_null));
            }
        }
    }
}

fn reason(text: &str, read_as: ReadAs) -> Option<String> {
    let decimal_point = |meaning: &str| {
        let (text, without) = (shown(text), shown(&text.replace('.', "")));
        format!("`{text}` {meaning}, because `.` is the decimal point; for thousands, write `{without}`")
    };
    match read_as {
        ReadAs::Absent => {
            let value = if text.is_empty() { "an empty value".to_owned() } else { format!("`{text}`") };
            Some(format!(
                "{value} is read as not set, which means the default or no limit; write a value, or remove the field"
            ))
        }
        ReadAs::Integer(number) => match text.replace('_', "").parse::<i128>() {
            Ok(decimal) => (decimal != number).then(|| {
                format!(
                    "`{}` is read as {number}, because a leading 0 means octal; for {decimal}, remove the 0",
                    shown(text)
                )
            }),
            Err(_) => text.strip_suffix(".000").map(|_| decimal_point(&format!("is read as {number}"))),
        },
        // Sizes are text, and only their users parse them.
        ReadAs::Text => {
            let (whole, unit) = text.split_once(".000")?;
            let is_size = whole.parse::<u64>().is_ok() && (unit.is_empty() || units::size(&format!("1{unit}")).is_ok());
            let is_size = is_size && !unit.starts_with(|next: char| next.is_ascii_digit() || next == '.');
            is_size.then(|| decimal_point(&format!("as a size is read as {}{unit}", shown(whole))))
        }
    }
}
