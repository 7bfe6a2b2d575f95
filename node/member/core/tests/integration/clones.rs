//! The choice between two processes with one member id.

use annulus_core::clones::{Admission, Claim, Process, Processes};
use annulus_core::id::MemberId;
use annulus_core::time::Instant;

const NOW: Instant = Instant(0);

/// Returns the state in which a process is connected from `first`, and has been challenged for one from `second`.
fn challenged(first: &str, second: &str) -> (Processes, MemberId, Process) {
    let process = |life, address: &str| Process { life, peer_address: address.to_owned(), is_clone: false };
    let (mut processes, member) = (Processes::default(), MemberId::new(1).unwrap());
    // A link has two connections during a handover.
    assert_eq!([1, 1].map(|life| processes.admit(NOW, member, &process(life, first))), [Admission::Admitted; 2]);
    processes.closed(member);
    assert_eq!(processes.admit(NOW, member, &process(2, second)), Admission::Wait);
    assert_eq!(processes.take_claim(member), Some(Claim::Challenge(2)));
    (processes, member, process(2, second))
}

#[test]
fn a_moved_member_is_admitted_when_its_old_connection_ends() {
    let (mut processes, member, moved) = challenged("in-map", "new");
    processes.returned(member, 7);
    assert_eq!(processes.admit(NOW, member, &moved), Admission::Wait, "an earlier challenge proves nothing");
    processes.closed(member);
    assert_eq!(processes.admit(NOW, member, &moved), Admission::Admitted);
    assert_eq!(processes.clones(NOW).count(), 0);
}

#[test]
fn a_clone_is_rejected_and_reported_while_it_runs() {
    for address in ["other", "in-map"] {
        let (mut processes, member, mut clone) = challenged("in-map", address);
        processes.returned(member, 2);
        assert_eq!(processes.admit(NOW, member, &clone), Admission::Contested);
        processes.both_run(member, &mut clone, "in-map");
        processes.closed(member);
        assert_eq!(processes.admit(NOW, member, &clone), Admission::Rejected);
        assert_eq!(Vec::from_iter(processes.clones(NOW)), [(member, address)]);
        assert_eq!(processes.clones(Instant(5_000_000)).count(), 0);
    }
}

#[test]
fn the_process_with_the_address_in_the_map_replaces_an_earlier_clone() {
    let (mut processes, member, mut original) = challenged("other", "in-map");
    processes.returned(member, 2);
    processes.both_run(member, &mut original, "in-map");
    assert_eq!(processes.admit(NOW, member, &original), Admission::Wait);
    assert_eq!(processes.take_claim(member), Some(Claim::Rejected));
    processes.closed(member);
    assert_eq!(processes.admit(NOW, member, &original), Admission::Admitted);
}
