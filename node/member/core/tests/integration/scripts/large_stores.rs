//! Limits on the work of a lane with many partitions. The traces of these cases would be too long for a script.

use annulus_core::id::MemberId;
use annulus_core::lane::{Lane, Reply};
use annulus_core::message::Body;
use annulus_core::state::MemoryState;

use super::arguments::Arguments;
use super::lane::{members, play};
use super::world::{Packet, World};

fn store(line: &str) -> World {
    let mut world = members(&mut Arguments::new(line).1).unwrap();
    run(&mut world, &["quiet", "bootstrap", "stabilize", "run 200ms"]);
    world
}

fn run(world: &mut World, lines: &[&str]) {
    for (command, mut arguments) in lines.iter().map(|line| Arguments::new(line)) {
        play(world, command, &mut arguments).unwrap();
    }
}

fn first_lane(world: &mut World) -> &mut Lane<MemoryState> {
    world.members.get_mut(&1).unwrap().lane.as_mut().unwrap()
}

/// Returns the number of groups in which member 1 reports member 3 as behind.
fn groups_behind(world: &mut World) -> usize {
    let (now, third) = (world.members[&1].now, MemberId::new(3).unwrap());
    let leaders = first_lane(world).replicas().filter(|replica| replica.leads());
    leaders.filter(|replica| replica.report(now).behind.contains(&third)).count()
}

#[test]
fn a_member_that_returns_gets_stored_entries_within_one_limit_and_counts_as_behind_until_then() {
    let mut world = store("members 3 partitions=16 level=9 kept=1");
    run(&mut world, &["fill 1 800 1000", "checkpoint 1", "cut 3", "fill 1 200 1000", "checkpoint 1", "heal"]);
    first_lane(&mut world).limit_snapshot_chunks(10_000);
    assert_eq!(groups_behind(&mut world), 6);
    let mut sizes = Vec::new();
    for _ in 0..12 {
        run(&mut world, &["tick 1 100ms", "deliver 1->2", "deliver 2->1", "deliver 1->3", "persist 3", "deliver 3->1"]);
        let bytes = world.links.get(&(1, 3)).into_iter().flatten().map(|packet| match packet {
            Packet::Peer(peer) => match &peer.body {
                Body::Raft { message, .. } => message.entries.iter().map(|entry| entry.data.len()).sum(),
                Body::Chunk(_) => panic!("the stored log makes a snapshot unnecessary"),
                _ => 0,
            },
            Packet::Map(_) => 0,
        });
        sizes.push(bytes.sum::<usize>());
    }
    // The last batch may exceed the limit.
    assert!(sizes.iter().all(|bytes| *bytes < 30_000) && sizes.iter().sum::<usize>() > 40_000, "{sizes:?}");
    assert_eq!(groups_behind(&mut world), 0, "{sizes:?}");
}

#[test]
fn a_member_that_returns_is_not_settled_before_it_has_applied_what_it_missed() {
    for away in [&["cut 3", "fill 1 200 1000", "tick 3 2s", "heal"][..], &["crash 3", "fill 1 200 1000", "restart 3"]] {
        let mut world = store("members 3 partitions=1 level=9");
        run(&mut world, away);
        let applied = first_lane(&mut world).replicas().map(|replica| replica.applied().index).max().unwrap();
        let mut states = Vec::new();
        for _ in 0..12 {
            run(
                &mut world,
                &["tick 1 100ms", "deliver 1->2", "deliver 2->1", "deliver 1->3", "persist 3", "deliver 3->1"],
            );
            let replica = world.members[&3].lane.as_ref().unwrap().replicas().last().unwrap();
            states.push((replica.leader().is_some(), replica.applied().index >= applied, replica.is_settled()));
        }
        assert!(states.contains(&(true, false, false)) && states.ends_with(&[(true, true, true)]), "{states:?}");
        assert!(!states.contains(&(true, false, true)), "{states:?}");
    }
}

#[test]
fn a_scan_of_several_partitions_stops_after_large_values() {
    for (value_bytes, expected) in [(10, 4), (700_000, 1)] {
        let mut world = store("members 1 partitions=4 level=9");
        run(&mut world, &[&format!("fill 1 16 {value_bytes}"), "run 200ms", "scan-many 1 limit=100"]);
        let Some((_, Reply::ScanMany(merged))) = world.replies.last() else { panic!("the scan has no reply") };
        assert_eq!(merged.indexes.iter().flatten().count(), expected, "values of {value_bytes} bytes");
    }
}
