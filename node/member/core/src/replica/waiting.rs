//! Requests that have no reply yet. All parts of a replica keep them in the same kind of list.

use std::collections::VecDeque;

use annulus_types::id::RequestId;

pub use crate::replica::round::Caller;
use crate::replica::round::Round;
use crate::request::Reply;
use crate::time::Instant;

/// A request that has no reply yet.
#[derive(Debug)]
pub struct Waiting<T> {
    pub caller: Caller,
    pub content: T,
}

/// Requests that wait for the same kind of event. The owner limits their number.
#[derive(Debug)]
pub struct WaitList<T>(VecDeque<Waiting<T>>);

impl<T> Default for WaitList<T> {
    fn default() -> Self {
        Self(VecDeque::new())
    }
}

impl<T> IntoIterator for WaitList<T> {
    type Item = Waiting<T>;
    type IntoIter = std::collections::vec_deque::IntoIter<Waiting<T>>;

    fn into_iter(self) -> Self::IntoIter {
        self.0.into_iter()
    }
}

impl<T> WaitList<T> {
    /// Number of requests.
    pub fn len(&self) -> usize {
        self.0.len()
    }

    /// Whether no request waits.
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Returns the content of each request, in their order.
    pub fn contents(&self) -> impl Iterator<Item = &T> {
        self.0.iter().map(|waiting| &waiting.content)
    }

    /// Like [`Self::contents`], for changing them.
    pub fn contents_mut(&mut self) -> impl Iterator<Item = &mut T> {
        self.0.iter_mut().map(|waiting| &mut waiting.content)
    }

    /// Adds a request at the end.
    pub fn push(&mut self, caller: Caller, content: T) {
        self.0.push_back(Waiting { caller, content });
    }

    /// Adds a request to a list that is sorted by `key`, after those with the same key.
    pub fn insert_sorted<K: Ord>(&mut self, caller: Caller, content: T, key: impl Fn(&T) -> K) {
        let is_earlier = |known: &Waiting<T>| key(&known.content) <= key(&content);
        if self.0.back().is_none_or(is_earlier) {
            self.push(caller, content);
        } else {
            self.0.insert(self.0.partition_point(is_earlier), Waiting { caller, content });
        }
    }

    /// Removes the first request, if it is due.
    pub fn pop_if(&mut self, is_due: impl FnOnce(&T) -> bool) -> Option<Waiting<T>> {
        self.0.pop_front_if(|waiting| is_due(&waiting.content))
    }

    /// Removes the first `count` requests.
    pub fn take_first(&mut self, count: usize) -> impl Iterator<Item = Waiting<T>> {
        self.0.drain(..count)
    }

    /// Removes the first request that matches. The last request takes its place.
    pub fn swap_remove(&mut self, matches: impl Fn(&T) -> bool) -> Option<Waiting<T>> {
        let at = self.contents().position(matches)?;
        self.0.swap_remove_back(at)
    }

    /// Removes each request for which `reply_to` has a reply, and adds that reply to the round.
    pub fn respond(&mut self, round: &mut Round, mut reply_to: impl FnMut(Caller, &mut T) -> Option<Reply>) {
        self.0.retain_mut(|Waiting { caller, content }| {
            let Some(reply) = reply_to(*caller, content) else { return true };
            round.reply(caller.request, reply);
            false
        });
    }

    /// Removes and returns the requests whose content matches.
    pub fn take_if(&mut self, matches: impl Fn(&T) -> bool) -> Vec<Waiting<T>> {
        let mut all = Vec::from(std::mem::take(&mut self.0));
        let taken = all.extract_if(.., |waiting| matches(&waiting.content)).collect();
        self.0 = all.into();
        taken
    }

    /// Removes the requests that match.
    pub fn remove_if(&mut self, matches: impl Fn(Caller) -> bool) -> Vec<RequestId> {
        let mut removed = Vec::new();
        self.0.retain(|waiting| {
            let is_removed = matches(waiting.caller);
            removed.extend(is_removed.then_some(waiting.caller.request));
            !is_removed
        });
        removed
    }

    /// Removes the requests whose deadline has passed.
    pub fn expired(&mut self, now: Instant) -> Vec<RequestId> {
        self.remove_if(|caller| caller.deadline <= now)
    }

    /// Removes all requests.
    pub fn drain(&mut self) -> impl Iterator<Item = RequestId> {
        self.0.drain(..).map(|waiting| waiting.caller.request)
    }
}
