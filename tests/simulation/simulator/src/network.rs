//! The simulated network, which can drop, delay, duplicate and reorder messages.
//!
//! Frames on a link arrive in order unless [`MessageFaults`] reorders them. Clients are never partitioned, but can lose
//! messages. As with TCP, forwarded client requests are never duplicated.

use std::collections::BTreeMap;

use crate::faults::{Counters, Fault};
use crate::rng::Rng;

/// Current rates of message faults. Probabilities are per mille.
#[derive(Debug, Clone, Copy, Default)]
pub struct MessageFaults {
    pub lost: u32,
    pub doubled: u32,
    pub reordered: u32,
    pub late: u32,
    /// Maximum extra delay of a late message.
    pub late_us: u64,
}

/// The result of sending a message.
#[derive(Debug, PartialEq, Eq)]
pub enum Delivery {
    /// One copy arrives after each of these delays, in microseconds.
    Arrives(Vec<u64>),
    /// The message is silently dropped.
    Lost,
    /// The link is cut, so a real connection would break.
    Unreachable,
}

/// The network between members.
#[derive(Debug)]
pub struct Network {
    /// The shortest and the longest time that a message takes, in microseconds.
    latency_us: (u64, u64),
    pub message_faults: MessageFaults,
    /// The blocked links (from, to) of each active cut.
    cuts: BTreeMap<u64, Vec<(usize, usize)>>,
    cut_numbers: u64,
    /// Arrival time of the last message on each link.
    last_arrival: BTreeMap<(usize, usize), u64>,
}

impl Network {
    /// Creates a network without faults.
    pub fn new(latency_us: (u64, u64)) -> Self {
        Self {
            latency_us,
            message_faults: MessageFaults::default(),
            cuts: BTreeMap::new(),
            cut_numbers: 0,
            last_arrival: BTreeMap::new(),
        }
    }

    /// Blocks these links (from, to). Returns the number to pass to [`Self::end_cut`].
    pub fn cut(&mut self, pairs: Vec<(usize, usize)>) -> u64 {
        self.cut_numbers += 1;
        self.cuts.insert(self.cut_numbers, pairs);
        self.cut_numbers
    }

    /// Removes a cut, if it is still active.
    pub fn end_cut(&mut self, number: u64) {
        self.cuts.remove(&number);
    }

    /// Removes all cuts and message faults.
    pub fn heal(&mut self) {
        self.cuts.clear();
        self.message_faults = MessageFaults::default();
    }

    fn passes(&self, from: usize, to: usize) -> bool {
        !self.cuts.values().flatten().any(|pair| *pair == (from, to))
    }

    /// Decides the delivery of a message between members.
    pub fn send(
        &mut self,
        now: u64,
        from: usize,
        to: usize,
        may_double: bool,
        rng: &mut Rng,
        counters: &mut Counters,
    ) -> Delivery {
        if !self.passes(from, to) {
            return Delivery::Unreachable;
        }
        let message_faults = self.message_faults;
        if rng.chance(message_faults.lost) {
            counters.add(Fault::MessageLost, 1);
            return Delivery::Lost;
        }
        let mut arrivals = vec![self.arrival(now, (from, to), rng, counters)];
        if may_double && rng.chance(message_faults.doubled) {
            counters.add(Fault::MessageDuplicated, 1);
            arrivals.push(self.arrival(now, (from, to), rng, counters));
        }
        Delivery::Arrives(arrivals.into_iter().map(|arrival| arrival - now).collect())
    }

    fn arrival(&mut self, now: u64, link: (usize, usize), rng: &mut Rng, counters: &mut Counters) -> u64 {
        let mut arrival = now + rng.within(self.latency_us.0..=self.latency_us.1);
        if rng.chance(self.message_faults.late) {
            counters.add(Fault::MessageDelayed, 1);
            arrival += rng.below(self.message_faults.late_us.max(1));
        }
        let last = self.last_arrival.entry(link).or_default();
        if arrival < *last {
            if rng.chance(self.message_faults.reordered) {
                counters.add(Fault::MessageReordered, 1);
            } else {
                arrival = *last;
            }
        }
        *last = arrival.max(*last);
        arrival
    }

    /// Decides the delivery of a message between a client and a member.
    pub fn send_client(&mut self, rng: &mut Rng, counters: &mut Counters) -> Delivery {
        if rng.chance(self.message_faults.lost / 4) {
            counters.add(Fault::MessageLost, 1);
            return Delivery::Lost;
        }
        Delivery::Arrives(vec![rng.within(self.latency_us.0..=self.latency_us.1)])
    }
}
