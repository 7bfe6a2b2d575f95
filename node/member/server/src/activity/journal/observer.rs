//! Derives the events of the timeline from the changes between two states of a member.

use std::collections::{BTreeMap, BTreeSet};

use annulus_api::check::Integrity;
use annulus_api::fault::Fault;
use annulus_api::timeline::{Event, EventKind};

/// Elections are one event until an observation has none, or until this time has passed.
const MAX_ELECTIONS_MS: u64 = 10_000;
/// Maximum number of partitions that an event names.
const MAX_NAMED: usize = 8;

/// The state of a member at one time.
#[derive(Debug, Default)]
pub(crate) struct Observation {
    pub(crate) now_ms: u64,
    /// Number of elections that it has won since its start.
    pub(crate) elections: u64,
    /// Number of partitions that it leads.
    pub(crate) leads: usize,
    /// Whether it reaches each other member.
    pub(crate) links: BTreeMap<String, bool>,
    /// Each with the names of its members.
    pub(crate) faults: Vec<(Fault, Vec<String>)>,
    pub(crate) integrity: Integrity,
}

/// The state between two observations.
#[derive(Debug)]
pub(crate) struct Observer {
    name: String,
    started_ms: u64,
    last: Observation,
    /// The time of the first election without an event, and the number of elections before it.
    unreported: Option<(u64, u64)>,
    /// The members that it has reached, and no longer reaches.
    lost: BTreeSet<String>,
}

fn event(time_ms: u64, kind: EventKind, members: &[String], message: String) -> Event {
    Event { time_ms, kind: kind.name().to_owned(), members: members.to_vec(), message }
}

impl Observer {
    /// Also returns the event of the member's start. An earlier process has recorded samples until `recorded_ms`.
    pub(crate) fn start(name: String, now_ms: u64, recorded_ms: Option<u64>) -> (Self, Event) {
        let pause = recorded_ms.and_then(|recorded_ms| now_ms.checked_sub(recorded_ms));
        let pause = pause.map(|ms| format!(", after a downtime of at most {} s", ms.div_ceil(1000)));
        let message = format!("{name} has started release {}{}", env!("CARGO_PKG_VERSION"), pause.unwrap_or_default());
        let started = event(now_ms, EventKind::Start, std::slice::from_ref(&name), message);
        let (last, unreported, lost) = Default::default();
        (Self { name, started_ms: now_ms, last, unreported, lost }, started)
    }

    /// Returns the events since the last observation.
    pub(crate) fn observe(&mut self, now: Observation) -> Vec<Event> {
        let mut events = self.links(&now);
        events.extend(self.faults(&now));
        events.extend(self.damage(&now));
        events.extend(self.elections(&now));
        self.last = now;
        events
    }

    fn own(&self, time_ms: u64, kind: EventKind, message: &str) -> Event {
        event(time_ms, kind, std::slice::from_ref(&self.name), format!("{} {message}", self.name))
    }

    fn elections(&mut self, now: &Observation) -> Option<Event> {
        let has_more = now.elections > self.last.elections;
        if has_more {
            self.unreported.get_or_insert((now.now_ms, self.last.elections));
        }
        let (first_ms, before) =
            self.unreported.take_if(|(first_ms, _)| !has_more || now.now_ms.abs_diff(*first_ms) >= MAX_ELECTIONS_MS)?;
        let (won, leads) = (now.elections - before, now.leads);
        let [won_s, leads_s] = [won == 1, leads == 1].map(|is_one| if is_one { "" } else { "s" });
        let message = format!("has won {won} election{won_s}, and leads {leads} partition{leads_s}");
        Some(self.own(first_ms, EventKind::Election, &message))
    }

    fn links(&mut self, now: &Observation) -> Vec<Event> {
        self.lost.retain(|name| now.links.contains_key(name));
        let mut events = Vec::new();
        for (name, is_up) in &now.links {
            let members = std::slice::from_ref(name);
            if !is_up && self.last.links.get(name) == Some(&true) && self.lost.insert(name.clone()) {
                events.push(event(now.now_ms, EventKind::MemberDown, members, format!("{name} no longer responds")));
            } else if *is_up && self.lost.remove(name) {
                events.push(event(now.now_ms, EventKind::MemberUp, members, format!("{name} responds again")));
            }
        }
        events
    }

    fn faults(&self, now: &Observation) -> Vec<Event> {
        let [before, current] = [&self.last, now].map(|observation| {
            let faults = observation.faults.iter().filter(|(fault, _)| fault.probation_ms.is_none());
            BTreeMap::from_iter(faults.map(|(fault, members)| ((members, &fault.cause), &fault.message)))
        });
        let begun = current.iter().filter(|(key, _)| !before.contains_key(key));
        let begun =
            begun.map(|((members, _), message)| event(now.now_ms, EventKind::Fault, members, (*message).clone()));
        let ended = before.keys().filter(|key| !current.contains_key(key)).map(|(members, cause)| {
            let message = format!("the fault {cause} of {} is no longer reported", members.join(" and "));
            event(now.now_ms, EventKind::FaultEnded, members, message)
        });
        begun.chain(ended).collect()
    }

    /// Damage has the time at which it was found, so that a later process does not record it again.
    fn damage(&self, now: &Observation) -> Vec<Event> {
        let (before, all) = (&self.last.integrity.damage, &now.integrity.damage);
        let known = |partition, found_ms| before.iter().find(|it| (it.partition, it.found_ms) == (partition, found_ms));
        let (mut found, mut repaired) = (Vec::new(), Vec::new());
        for damage in all {
            let known = known(damage.partition, damage.found_ms);
            let is_news = damage.found_ms >= self.started_ms;
            found.extend((known.is_none() && (is_news || !damage.repaired)).then_some(damage));
            repaired.extend((damage.repaired && known.map_or(is_news, |known| !known.repaired)).then_some(damage));
        }
        let [found_in, repaired_in] = [&found, &repaired].map(|damage| replicas(damage.iter().map(|it| it.partition)));
        let found = found.first().map(|first| {
            self.own(
                first.found_ms,
                EventKind::Damage,
                &format!("has found damaged data in {found_in}: {}", first.reason),
            )
        });
        let repaired = repaired
            .first()
            .map(|_| self.own(now.now_ms, EventKind::Repair, &format!("has copied {repaired_in} again")));
        let set_aside =
            now.integrity.quarantine.as_ref().filter(|it| self.last.integrity.quarantine.as_ref() != Some(it));
        let set_aside = set_aside
            .map(|it| self.own(it.found_ms, EventKind::Damage, &format!("has set its volume aside: {}", it.reason)));
        found.into_iter().chain(repaired).chain(set_aside).collect()
    }
}

fn replicas(partitions: impl ExactSizeIterator<Item = Option<u32>>) -> String {
    let more = partitions.len().checked_sub(MAX_NAMED).filter(|more| *more > 0).map(|more| format!("{more} more"));
    let name = |partition: Option<u32>| partition.map_or("the map".to_owned(), |number| format!("partition {number}"));
    Vec::from_iter(partitions.take(MAX_NAMED).map(name).chain(more)).join(", ")
}

#[cfg(test)]
mod tests {
    use annulus_api::check::Damage;

    use super::*;

    fn run(observations: impl IntoIterator<Item = Observation>) -> Vec<String> {
        let (mut observer, _) = Observer::start("a".to_owned(), 1000, None);
        let timed = (1..).zip(observations).map(|(second, it)| Observation { now_ms: second * 1000, ..it });
        timed.flat_map(|it| observer.observe(it)).map(|event| format!("{} {}", event.time_ms, event.message)).collect()
    }

    #[test]
    fn consecutive_elections_are_one_event() {
        let events =
            run([0, 3, 5, 5, 5, 6, 6].map(|elections| Observation { elections, leads: 1, ..Default::default() }));
        assert_eq!(
            events,
            ["2000 a has won 5 elections, and leads 1 partition", "6000 a has won 1 election, and leads 1 partition"]
        );
    }

    #[test]
    fn a_member_that_was_never_reached_has_no_event() {
        let linked = |is_up| Observation { links: [("b".to_owned(), is_up)].into(), ..Observation::default() };
        let events = run([false, true, false, false, true].map(linked));
        assert_eq!(events, ["3000 b no longer responds", "5000 b responds again"]);
    }

    #[test]
    fn damage_and_its_repair_are_recorded_once_and_earlier_repairs_are_not() {
        let damage = |partition, found_ms, repaired| Damage { partition, reason: "why".to_owned(), found_ms, repaired };
        let observe = |repaired| {
            let damage = vec![damage(None, 5, true), damage(Some(3), 1500, repaired)];
            Observation { integrity: Integrity { damage, ..Integrity::default() }, ..Observation::default() }
        };
        let events = run([false, false, true, true].map(observe));
        assert_eq!(
            events,
            ["1500 a has found damaged data in partition 3: why", "3000 a has copied partition 3 again"]
        );
    }
}
