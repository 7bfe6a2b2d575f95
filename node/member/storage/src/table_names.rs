//! The names of the trees in a redb file.

use annulus_core::id::GroupId;
use annulus_core::state::TableId;

use super::runs::Span;

/// Prefix of the names of the table and the runs that are kept as evidence.
pub(super) const EVIDENCE_PREFIX: &str = "evidence.";

/// The name of a table: the group and the generation in hexadecimal digits.
pub(super) fn table_name(table: TableId) -> String {
    format!("{:08x}.{:08x}", table.group.0, table.generation)
}

pub(super) fn run_name(table: TableId, run: Span) -> String {
    format!("{}.{run}", table_name(table))
}

/// Returns the table with this name. Runs, the lane's metadata and the evidence have names of other forms.
pub(super) fn parse_table_name(name: &str) -> Option<TableId> {
    let (group, generation) = name.split_once('.')?;
    let number = |text: &str| u32::from_str_radix(text, 16).ok();
    let table = TableId { group: GroupId(number(group)?), generation: number(generation)? };
    (table_name(table) == name).then_some(table)
}

pub(super) fn parse_run_name(name: &str) -> Option<(TableId, Span)> {
    let (table, span) = name.rsplit_once('.')?;
    Some((parse_table_name(table)?, Span::parse(span)?))
}
