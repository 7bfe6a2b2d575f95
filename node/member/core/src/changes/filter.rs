//! The keys and locks that a watch covers.

use bytes::Bytes;

use crate::changes::change::{Name, Space};

/// One name, or all names with a prefix. A prefix sorts before the name with the same bytes.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub struct Selector {
    pub name: Name,
    pub is_exact: bool,
}

impl Selector {
    /// Selects all names that start with `bytes`.
    pub fn prefix(space: Space, bytes: Bytes) -> Self {
        Self { name: Name { space, bytes }, is_exact: false }
    }

    /// Selects one name.
    pub fn exact(space: Space, bytes: Bytes) -> Self {
        Self { name: Name { space, bytes }, is_exact: true }
    }

    /// Whether it selects this name.
    pub fn matches(&self, space: Space, bytes: &[u8]) -> bool {
        self.name.space == space
            && if self.is_exact { self.name.bytes == bytes } else { bytes.starts_with(&self.name.bytes) }
    }

    fn selects_all(&self, space: Space) -> bool {
        self.name.space == space && self.name.bytes.is_empty() && !self.is_exact
    }

    fn covers(&self, other: &Self) -> bool {
        self.matches(other.name.space, &other.name.bytes) && (other.is_exact || !self.is_exact)
    }
}

/// A set of names, and whether their values are needed. The default selects nothing.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Filter {
    /// Sorted. None covers another, so only the last selector before a name can match it.
    selectors: Vec<Selector>,
    pub values: bool,
}

impl Filter {
    /// Selects the names that any of `selectors` selects.
    pub fn new(mut selectors: Vec<Selector>, values: bool) -> Self {
        selectors.sort();
        selectors.dedup_by(|later, kept| kept.covers(later));
        Self { selectors, values }
    }

    /// Returns the selectors in order. They do not overlap.
    pub fn selectors(&self) -> &[Selector] {
        &self.selectors
    }

    /// Whether it selects this name.
    pub fn matches(&self, name: &Name) -> bool {
        // Watches of all keys are common, and `memcmp` is slow for the dangling pointer of an empty slice.
        if self.selectors.first().is_some_and(|first| first.selects_all(name.space)) {
            return true;
        }
        self.candidate(name).is_some_and(|selector| selector.matches(name.space, &name.bytes))
    }

    /// Whether it selects everything that `other` selects, including the values.
    pub fn covers(&self, other: &Self) -> bool {
        let is_covered = |wanted: &Selector| self.candidate(&wanted.name).is_some_and(|own| own.covers(wanted));
        (self.values || !other.values) && other.selectors.iter().all(is_covered)
    }

    fn candidate(&self, name: &Name) -> Option<&Selector> {
        self.selectors[..self.selectors.partition_point(|selector| selector.name <= *name)].last()
    }

    /// Returns a filter that covers all `filters` with at most `most` selectors, at least two. If there are more, it shortens
    /// the longest names to prefixes, and so selects more than necessary.
    pub fn covering<'a>(filters: impl IntoIterator<Item = &'a Self>, most: usize) -> Self {
        let (mut selectors, mut values) = (Vec::new(), false);
        for filter in filters {
            selectors.extend_from_slice(&filter.selectors);
            values |= filter.values;
        }
        let mut filter = Self::new(selectors, values);
        while filter.selectors.len() > most.max(2) {
            let longest = filter.selectors.iter().map(|selector| selector.name.bytes.len()).max().unwrap_or_default();
            let length = longest.saturating_sub(1 + longest / 32);
            for selector in filter.selectors.iter_mut().filter(|selector| selector.name.bytes.len() > length) {
                selector.name.bytes.truncate(length);
                selector.is_exact = false;
            }
            filter = Self::new(filter.selectors, values);
        }
        filter
    }
}

#[cfg(test)]
mod tests {
    use proptest::collection::vec;
    use proptest::prelude::*;

    use super::*;

    fn selector() -> impl Strategy<Value = Selector> {
        (prop_oneof![Just(Space::Keys), Just(Space::Locks)], vec(0u8..3, 0..5), any::<bool>())
            .prop_map(|(space, bytes, is_exact)| Selector { name: Name { space, bytes: bytes.into() }, is_exact })
    }

    proptest! {
        #[test]
        fn a_filter_matches_what_any_selector_matches(selectors in vec(selector(), 0..8), Selector { name, .. } in selector()) {
            let expected = selectors.iter().any(|selector| selector.matches(name.space, &name.bytes));
            prop_assert_eq!(Filter::new(selectors, false).matches(&name), expected);
        }

        #[test]
        fn a_covering_filter_is_short_and_covers_each_filter(filters in vec((vec(selector(), 0..4), any::<bool>()), 0..8)) {
            let filters: Vec<_> = filters.into_iter().map(|(selectors, values)| Filter::new(selectors, values)).collect();
            let covering = Filter::covering(&filters, 3);
            prop_assert!(covering.selectors().len() <= 3);
            prop_assert!(filters.iter().all(|filter| covering.covers(filter)));
        }
    }
}
