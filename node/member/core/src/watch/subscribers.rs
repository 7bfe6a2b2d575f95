//! The watches of a feed, indexed by the names that they select.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;
use std::sync::Arc;

use bytes::Bytes;

use crate::changes::{Filter, Name, Selector};

/// The number of a watch in its feed. It is used again after the watch has ended.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct SubscriberId(pub usize);

/// The relation of a watch to the recent changes of its feed.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum Attachment {
    /// It does not follow the feed, or has missed changes.
    Detached,
    /// It waits until the feed knows the position of more partitions.
    Waiting,
    /// It follows the feed. All its unread changes have numbers in this range.
    Attached(Range<u64>),
}

#[derive(Debug)]
struct Subscriber {
    filter: Arc<Filter>,
    attachment: Attachment,
}

/// All watches of a feed. Finding those of a name takes one lookup for each length of prefixes.
#[derive(Debug, Default)]
pub(super) struct Subscribers {
    all: Vec<Option<Subscriber>>,
    free: Vec<SubscriberId>,
    /// By space, and by whether the selector is exact.
    by_name: [[BTreeMap<Bytes, BTreeSet<SubscriberId>>; 2]; 2],
    /// Number of prefixes of each length.
    lengths: BTreeMap<usize, usize>,
    /// Watches that have new work.
    pub(super) woken: Vec<SubscriberId>,
}

impl Subscribers {
    pub(super) fn add(&mut self, filter: Arc<Filter>) -> SubscriberId {
        let id = self.free.pop().unwrap_or_else(|| {
            self.all.push(None);
            SubscriberId(self.all.len() - 1)
        });
        for Selector { name, is_exact } in filter.selectors() {
            self.by_name[name.space as usize][usize::from(*is_exact)].entry(name.bytes.clone()).or_default().insert(id);
            if !is_exact {
                *self.lengths.entry(name.bytes.len()).or_default() += 1;
            }
        }
        self.all[id.0] = Some(Subscriber { filter, attachment: Attachment::Detached });
        id
    }

    pub(super) fn remove(&mut self, id: SubscriberId) {
        let subscriber = self.all[id.0].take().expect("a watch ends once");
        self.free.push(id);
        for Selector { name, is_exact } in subscriber.filter.selectors() {
            let names = &mut self.by_name[name.space as usize][usize::from(*is_exact)];
            let ids = names.get_mut(&name.bytes).expect("every selector is indexed");
            ids.remove(&id);
            if ids.is_empty() {
                names.remove(&name.bytes);
            }
            if !is_exact {
                let count = self.lengths.get_mut(&name.bytes.len()).expect("every prefix is counted");
                *count -= 1;
                if *count == 0 {
                    self.lengths.remove(&name.bytes.len());
                }
            }
        }
    }

    pub(super) fn filters(&self) -> impl Iterator<Item = &Filter> {
        self.all.iter().flatten().map(|subscriber| &*subscriber.filter)
    }

    pub(super) fn attachment(&mut self, id: SubscriberId) -> &mut Attachment {
        &mut self.all[id.0].as_mut().expect("the watch has not ended").attachment
    }

    /// Marks change `number` as unread for the attached watches that select its name. Returns their number.
    pub(super) fn offer(&mut self, name: &Name, number: u64) -> usize {
        let [prefixes, exact] = &self.by_name[name.space as usize];
        let lengths = self.lengths.range(..=name.bytes.len());
        let sets = lengths.filter_map(|(length, _)| prefixes.get(&name.bytes[..*length])).chain(exact.get(&name.bytes));
        let mut selected = 0;
        for id in sets.flatten() {
            if let Some(Subscriber { attachment: Attachment::Attached(unread), .. }) = &mut self.all[id.0] {
                if unread.is_empty() {
                    unread.start = number;
                    self.woken.push(*id);
                }
                unread.end = number + 1;
                selected += 1;
            }
        }
        selected
    }

    /// Detaches and wakes the waiting watches. With `also_attached`, does the same to those that follow the feed.
    pub(super) fn detach(&mut self, also_attached: bool) {
        for (at, subscriber) in self.all.iter_mut().enumerate() {
            let Some(Subscriber { attachment, .. }) = subscriber else { continue };
            if *attachment == Attachment::Waiting || also_attached && *attachment != Attachment::Detached {
                *attachment = Attachment::Detached;
                self.woken.push(SubscriberId(at));
            }
        }
    }
}
