//! Pins the bytes of messages, log entries and WAL records. Private records have such a test in their own module.

use crate::codec::Codec;
use crate::codec::pinned::{Examples, written};
use crate::frame::Item;
use crate::recovery::Survey;
use crate::request::{Operation, Reply};
use crate::{map, partition, recovery, wal};

#[test]
fn messages_and_entries_keep_their_bytes() {
    let encode_wal = |groups: &Vec<_>| written(|writer| wal::write_groups(writer, groups));
    Examples::new(include_str!("../tests/fixtures/pinned/messages.txt"))
        .value("item", Item::write, Item::read)
        .value("operation", Operation::write, Operation::read)
        .value("reply", Reply::write, Reply::read)
        .record("entry", partition::Entry::encode, partition::Entry::decode)
        .record("map-entry", map::change::Entry::encode, map::change::Entry::decode)
        .record("recovery", recovery::Request::encode, recovery::Request::decode)
        .record("survey", Survey::encode, Survey::decode)
        .record("wal", encode_wal, |bytes| wal::read_groups(bytes, 2))
        .record("wal-1", encode_wal, |bytes| wal::read_groups(bytes, 1))
        .finish();
}
