//! Tests of the plans for single spec changes and faults.

use std::collections::BTreeSet;

use annulus_client::MemberState;
use annulus_operator::clusters::model::{Member, Observed, START_SECONDS, Store};
use annulus_operator::clusters::plan::{Action, Gate, PartitionsAtRisk, Step, partitions_at_risk, plan};
use serde_json::json;

use crate::world::World;

pub fn running_world(spec: serde_json::Value) -> World {
    let mut world = World::new(spec);
    world.settle(60);
    world
}

#[test]
fn cluster_is_bootstrapped_once_and_then_idle() {
    let mut world = running_world(json!({"partitions": 8}));
    assert_eq!(world.names().len(), 3);
    let bootstraps = world.log.iter().filter(|line| line.contains("Bootstrap")).count();
    assert_eq!(bootstraps, 1);
    for _ in 0..20 {
        world.round();
        let planned = world.operate();
        assert!(planned.is_empty() && planned.wait.is_none(), "{planned:?}");
        assert_eq!(planned.evictable, 1);
    }
}

#[test]
fn members_leave_a_crowded_zone_one_at_a_time_if_the_spec_allows_it() {
    let mut world = running_world(json!({"partitions": 8}));
    let before = world.names();
    world.gather(0);
    world.rounds(20);
    let (status, _, message) = world.condition("ZonesBalanced");
    assert!(status == "False" && message.contains("zone a has 3 members"), "{status}: {message}");
    assert_eq!(world.names(), before, "the spec does not allow it yet");
    world.spec.topology.rebalance = true;
    world.rounds(1);
    world.settle(300);
    world.rounds(1);
    assert_eq!(world.condition("ZonesBalanced").0, "True");
    let now = world.names();
    assert_eq!(
        (now.len(), now.iter().filter(|name| before.contains(name)).count()),
        (3, 1),
        "only two members are replaced"
    );
}

#[test]
fn scale_down_can_be_cancelled_halfway() {
    let mut world = running_world(json!({"partitions": 16}));
    world.spec.replicas = 5;
    world.settle(300);
    assert_eq!(world.names().len(), 5);
    let before = world.names();
    world.spec.replicas = 3;
    for _ in 0..4 {
        world.round();
        world.operate();
    }
    let observed = world.observe();
    let view = observed.store_view().unwrap();
    assert!(!view.plan.settled && view.plan.members.len() == 5, "two members are leaving");
    world.spec.replicas = 5;
    world.settle(300);
    assert_eq!(world.names(), before, "the leaving members are taken back");
    world.spec.replicas = 3;
    world.settle(300);
    assert_eq!(world.names().len(), 3);
}

/// Returns the state that the operator sees just after an election, when the map leader has no report from `names` yet.
fn without_reports_from(world: &World, names: &[String]) -> Observed {
    let mut observed = world.observe();
    let Store::Known(view) = &mut observed.store else { panic!("{:?}", world.log) };
    for member in view.plan.members.iter_mut().filter(|member| names.contains(&member.name)) {
        member.heard_ms = None;
    }
    observed
}

#[test]
fn a_new_map_leader_does_not_change_who_leaves_or_returns() {
    let mut world = running_world(json!({"partitions": 16, "replicas": 5}));
    let names = world.names();
    for replicas in [3, 5] {
        world.spec.replicas = replicas;
        let informed = plan(&world.observe());
        assert!(matches!(informed.step, Some(Step::SetMembers { .. })), "{informed:?}");
        for unheard in names.chunks(1).chain([&names[..]]) {
            let planned = plan(&without_reports_from(&world, unheard));
            assert_eq!((&planned.step, &planned.actions), (&informed.step, &informed.actions), "{unheard:?}");
        }
        world.operate();
    }
}

#[test]
fn a_silent_leaving_member_does_not_return_under_a_new_map_leader() {
    let mut world = running_world(json!({"partitions": 16, "replicas": 4}));
    let names = world.names();
    world.remove = vec![names[0].clone()];
    world.spec.replicas = 3;
    world.operate();
    world.remove.clear();
    world.spec.replicas = 4;
    let mut observed = without_reports_from(&world, &names);
    observed.members.get_mut(&names[0]).unwrap().answer = None;
    let planned = plan(&observed);
    let creates_member = planned.actions.iter().any(|action| matches!(action, Action::CreateVolume { .. }));
    assert!(planned.step.is_none() && creates_member, "{planned:?}");
}

#[test]
fn scale_down_retains_volumes_if_configured() {
    let mut world = running_world(json!({"partitions": 8, "replicas": 4, "volumeRetention": {"whenScaled": "Retain"}}));
    world.spec.replicas = 3;
    world.settle(300);
    assert_eq!(world.names().len(), 4, "the removed member's volume is retained");
    world.spec.replicas = 4;
    world.settle(300);
    assert_eq!(world.names().len(), 5, "the retained volume is not reused");
}

#[test]
fn only_the_volume_of_a_member_that_a_recovery_gave_up_is_kept() {
    let mut world = running_world(json!({"partitions": 8, "replicas": 5}));
    let lost = world.map().members.pop().unwrap();
    world.set_down(&lost.name, true);
    world.spec.replicas = 4;
    world.recover_without(&lost.name);
    world.settle(300);
    assert!(world.has_volume(&lost.name));
    world.spec.replicas = 3;
    world.settle(300);
    assert!(world.has_volume(&lost.name) && world.names().len() == 4, "{:?}", world.names());
}

#[test]
fn a_ready_member_without_a_response_allows_no_restart_and_no_eviction() {
    let mut world = running_world(json!({"partitions": 8}));
    let without_response = |world: &World, name: &str| {
        let mut observed = world.observe();
        observed.members.get_mut(name).unwrap().answer = None;
        plan(&observed)
    };
    let names = Vec::from_iter(world.names());
    assert_eq!(without_response(&world, &names[0]).evictable, 0);
    world.template = "t2".to_owned();
    let Some(Step::Roll { member, .. }) = plan(&world.observe()).step else { panic!("{:?}", world.log) };
    let planned = without_response(&world, names.iter().find(|name| **name != member).unwrap());
    assert_eq!((planned.step, planned.wait.map(|wait| wait.gate)), (None, Some(Gate::MemberBehind)));
}

#[test]
fn rollout_is_sequential_and_stops_at_a_failed_pod() {
    let mut world = running_world(json!({"partitions": 8}));
    world.template = "t2".to_owned();
    world.round();
    let Some(Step::Roll { member, .. }) = world.operate().step else { panic!("{:?}", world.log) };
    // The new pod's node fails.
    world.round();
    world.operate();
    world.set_down(&member, true);
    for _ in 0..10 {
        world.round();
        let planned = world.operate();
        assert_eq!(planned.step, None);
    }
    let wait = plan(&world.observe()).wait.unwrap();
    assert_eq!((wait.gate, wait.member), (Gate::MemberNotReady, Some(member.clone())));
    world.set_down(&member, false);
    world.settle(100);
    let rolls = world.log.iter().filter(|line| line.contains("Roll")).count();
    assert_eq!(rolls, 3);
}

#[test]
fn unreachable_members_are_replaced_unless_half_are_missing() {
    let mut world = running_world(json!({"partitions": 8, "replicas": 5, "replacement": {"afterSeconds": 30}}));
    let names = world.names();
    world.set_down(&names[0], true);
    for _ in 0..20 {
        world.round();
        assert!(world.operate().is_empty());
    }
    world.settle(300);
    assert!(!world.has_volume(&names[0]));
    assert_eq!(world.names().len(), 5);

    let names = world.names();
    world.set_down(&names[0], true);
    world.set_down(&names[1], true);
    world.set_down(&names[2], true);
    for _ in 0..60 {
        world.round();
        let planned = world.operate();
        assert_eq!((planned.step, planned.replacing.len()), (None, 0));
    }
    for name in &names[..3] {
        world.set_down(name, false);
    }
    world.settle(300);
    assert_eq!(world.names(), names, "no member was replaced");
}

#[test]
fn lost_volume_is_replaced_and_wiped_member_rejoins() {
    let mut world = running_world(json!({"partitions": 8}));
    let names = world.names();
    world.lose_volume(&names[1]);
    world.settle(60);
    assert_ne!(world.names(), names);
    let names = world.names();
    world.wipe(&names[0]);
    world.settle(60);
    assert_eq!(world.names(), names, "the same pod rejoins with a new id");
}

#[test]
fn replacement_lost_while_joining_is_replaced() {
    let mut world = running_world(json!({"partitions": 8}));
    let before = world.names();
    world.lose_volume(&before[0]);
    for _ in 0..2 {
        let joining = |world: &World| {
            let observed = world.observe();
            // The lost member may have led the map.
            let members = &observed.store_view()?.plan.members;
            let joins = members.iter().find(|it| it.state == MemberState::Joining && !before.contains(&it.name));
            joins.map(|member| member.name.clone()).filter(|name| world.has_volume(name))
        };
        let mut rounds = 0..60;
        while joining(&world).is_none() {
            assert!(rounds.next().is_some(), "no member joins: {}", world.log.join("\n"));
            world.round();
            world.operate();
        }
        let name = joining(&world).unwrap();
        world.lose_volume(&name);
    }
    world.settle(100);
    assert_eq!(world.names().len(), 3);
}

#[test]
fn terminating_pod_or_claim_does_not_join() {
    let mut world = running_world(json!({"partitions": 8}));
    let before = world.names();
    world.spec.replicas = 4;
    let observed = loop {
        world.round();
        let observed = world.observe();
        if matches!(plan(&observed).step, Some(Step::SetMembers { .. })) {
            break observed;
        }
        world.operate();
    };
    let name = world.names().into_iter().find(|name| !before.contains(name)).unwrap();
    let with = |change: fn(&mut Member)| {
        let mut observed = observed.clone();
        change(observed.members.get_mut(&name).unwrap());
        plan(&observed)
    };
    let ending = with(|member| member.pod.as_mut().unwrap().is_deleting = true);
    assert!(!matches!(ending.step, Some(Step::SetMembers { .. })), "{ending:?}");
    let going = with(|member| member.volume.as_mut().unwrap().is_deleting = true);
    assert!(!matches!(going.step, Some(Step::SetMembers { .. })), "{going:?}");
    assert!(
        going.actions.iter().any(|it| matches!(it, Action::CreateVolume { .. })),
        "another member is created: {going:?}"
    );
}

#[test]
fn store_that_lost_all_volumes_is_not_recreated() {
    let mut world = running_world(json!({"partitions": 8}));
    for name in world.names() {
        world.wipe(&name);
    }
    for _ in 0..30 {
        world.round();
        assert_eq!(world.operate().step, None);
    }
    assert_eq!(plan(&world.observe()).wait.unwrap().gate, Gate::StoreLost);
}

#[test]
fn used_volume_is_recognized_after_the_status_is_lost() {
    // A removed member does not rejoin.
    let mut world = running_world(json!({"partitions": 8, "replicas": 4, "volumeRetention": {"whenScaled": "Retain"}}));
    let before = world.names();
    world.spec.replicas = 3;
    world.settle(300);
    let left = before.into_iter().find(|name| !world.members().contains(name)).unwrap();
    world.unretire(&left);
    world.lose_status();
    world.spec.replicas = 4;
    world.settle(300);
    assert!(!world.members().contains(&left), "{left} had left");
    assert!(world.has_volume(&left), "its volume is retained");

    // The store is not bootstrapped again.
    for name in world.members() {
        world.wipe(&name);
    }
    world.lose_status();
    for _ in 0..30 {
        world.round();
        assert_eq!(world.operate().step, None);
    }
    assert_eq!(plan(&world.observe()).wait.unwrap().gate, Gate::StoreLost);
    assert_eq!(world.status.phase, "Unreachable");
}

#[test]
fn new_member_on_a_dead_node_is_replaced_after_the_timeout() {
    let mut world = running_world(json!({"partitions": 8, "replacement": {"afterSeconds": 30, "maxConcurrent": 0}}));
    world.spec.replicas = 4;
    world.rounds(1);
    let fresh = world.fresh()[0].clone();
    world.set_down(&fresh, true);
    let planned = world.rounds(100);
    assert_eq!(planned.step, None);
    let wait = planned.wait.unwrap();
    assert_eq!((wait.gate, wait.member.as_ref()), (Gate::NodeDown, Some(&fresh)));
    assert!(
        wait.message.contains("is on node node-") && wait.message.contains("maxConcurrent is 0"),
        "{}",
        wait.message
    );

    world.spec.replacement.max_concurrent = 1;
    world.settle(300);
    assert!(!world.has_volume(&fresh) && !world.names().contains(&fresh), "{fresh} is gone");
    assert_eq!(world.members().len(), 4);

    // The member is kept if its node returns before the timeout.
    world.spec.replicas = 5;
    world.rounds(1);
    let fresh = world.fresh()[0].clone();
    world.set_down(&fresh, true);
    let planned = world.rounds(25);
    assert!(planned.wait.unwrap().message.contains("spec.replacement.afterSeconds"));
    world.set_down(&fresh, false);
    world.settle(300);
    assert!(world.members().contains(&fresh));
}

#[test]
fn stranded_member_is_kept_if_the_bootstrap_may_have_succeeded() {
    let mut world = World::new(json!({"partitions": 8, "replacement": {"afterSeconds": 30}}));
    world.rounds(1);
    let names = world.names();
    world.set_down(&names[0], true);
    world.set_down(&names[1], true);
    for _ in 0..100 {
        assert_eq!(world.rounds(1).step, None, "two of three members may hold committed data");
    }
    assert_eq!(world.names(), names);
    world.set_down(&names[1], false);
    world.settle(100);
    assert!(!world.names().contains(&names[0]));
    assert_eq!(world.members().len(), 3);
}

#[test]
fn reachable_but_unready_member_puts_quorums_at_risk() {
    let world = running_world(json!({"partitions": 8}));
    let mut observed = world.observe();
    let view = observed.store_view().unwrap().clone();
    assert_eq!(partitions_at_risk(&observed, &view), PartitionsAtRisk::default());
    let name = world.names()[0].clone();
    observed.members.get_mut(&name).unwrap().pod.as_mut().unwrap().is_ready = false;
    let expected = PartitionsAtRisk { without_quorum: 0, without_spare_voter: 8 };
    assert_eq!(partitions_at_risk(&observed, &view), expected, "every partition still has a quorum");
    // Kubernetes cannot know the readiness of a pod on an unreachable node.
    observed.members.get_mut(&name).unwrap().pod.as_mut().unwrap().node_is_down = true;
    assert_eq!(partitions_at_risk(&observed, &view), PartitionsAtRisk::default());
}

#[test]
fn single_replica_is_reported() {
    let mut world = running_world(json!({"partitions": 8, "replicas": 1, "replicationFactor": 1}));
    world.rounds(3);
    let (status, reason, message) = world.condition("QuorumAtRisk");
    assert_eq!((status.as_str(), reason.as_str()), ("False", "SingleReplica"));
    assert!(message.contains("replicationFactor is 1"), "{message}");
}

/// Changes `replicas` and `replicationFactor`, and returns the resulting steps.
fn resize(world: &mut World, replicas: i32, factor: i32) -> Vec<&'static str> {
    world.log.clear();
    (world.spec.replicas, world.spec.replication_factor) = (replicas, factor);
    world.settle(300);
    let map = world.map();
    assert_eq!(map.members.len(), usize::try_from(replicas).unwrap());
    assert!(map.assignments.iter().all(|it| it.replicas.len() == usize::try_from(factor).unwrap()));
    let steps = ["SetMembers", "SetReplicationFactor"];
    world.log.iter().filter_map(|line| steps.into_iter().find(|step| line.contains(&format!("{step} ")))).collect()
}

#[test]
fn factor_rises_after_scale_up_and_falls_before_scale_down() {
    let mut world = running_world(json!({"partitions": 8, "replicas": 1, "replicationFactor": 1}));
    let steps = resize(&mut world, 3, 3);
    assert_eq!(steps.last(), Some(&"SetReplicationFactor"), "{steps:?}");
    world.rounds(1);
    assert_eq!(world.condition("QuorumAtRisk").1, "Enough");
    assert_eq!(resize(&mut world, 5, 3), ["SetMembers"]);
    assert_eq!(resize(&mut world, 5, 5), ["SetReplicationFactor"]);
    assert_eq!(resize(&mut world, 1, 1)[..2], ["SetReplicationFactor", "SetMembers"]);
}

#[test]
fn a_store_with_fewer_replicas_than_its_members_allow_is_reported() {
    let mut world = running_world(json!({"partitions": 8, "replicas": 3, "replicationFactor": 1}));
    world.rounds(1);
    let (_, reason, message) = world.condition("QuorumAtRisk");
    assert!(reason == "SingleReplica" && message.contains("set spec.replicationFactor to 3"), "{message}");
}

#[test]
fn higher_factor_waits_for_members_and_disk_space() {
    let mut world = running_world(json!({"partitions": 8, "replicas": 5}));
    let drained = world.members()[0].clone();
    world.drain.insert(drained.clone());
    world.settle(300);
    world.spec.replication_factor = 5;
    let wait = world.rounds(5).wait.unwrap();
    assert_eq!((wait.gate, wait.member.as_ref()), (Gate::DrainRefused, Some(&drained)), "{}", wait.message);
    world.drain.clear();
    world.usage.disks.insert(String::new(), (100 * GIB, 20 * GIB));
    let wait = world.rounds(30).wait.unwrap();
    assert!(wait.gate == Gate::DiskSpace && wait.message.contains("5 replicas of each key"), "{}", wait.message);
    world.usage.disks.clear();
    world.settle(300);
    assert_eq!(world.map().replication_factor, 5);
}

#[test]
fn factor_change_waits_for_the_format_level() {
    let mut world = running_world(json!({"partitions": 8, "replicas": 5}));
    world.set_format_level(1);
    world.spec.replication_factor = 5;
    let wait = world.rounds(5).wait.unwrap();
    assert_eq!((wait.gate, wait.member), (Gate::StoreRefuses, None));
    assert!(wait.message.contains("format level 2"), "{}", wait.message);
    // Roll out a release that supports the change.
    world.template = "t2".to_owned();
    world.rounds(100);
    assert!(world.log.iter().any(|line| line.contains("Roll ")), "{}", world.log.join("\n"));
    world.set_format_level(2);
    world.settle(300);
    assert_eq!(world.map().replication_factor, 5);
}

const GIB: u64 = 1 << 30;

#[test]
fn scale_down_waits_for_disk_space_and_counts_shared_disks_once() {
    // Members report no data size, so all used space counts as data.
    let mut world = running_world(json!({"partitions": 8, "replicas": 4}));
    world.usage.disks.insert(String::new(), (100 * GIB, 5 * GIB));
    world.spec.replicas = 3;
    assert_eq!(world.rounds(5).wait.unwrap().gate, Gate::DiskSpace);
    assert_eq!(world.members().len(), 4);

    let mut world = running_world(json!({"partitions": 8, "replicas": 4}));
    world.gather(0);
    world.settle(300);
    world.spec.replicas = 3;
    let Some(Step::SetMembers { change, .. }) = plan(&world.observe()).step else { panic!("expected a removal") };
    let leaves = change.strip_prefix("removing ").unwrap().to_owned();
    // The three remaining members share 69 GiB.
    world.usage.disks.insert(String::new(), (100 * GIB, 70 * GIB));
    world.usage.disks.insert(leaves, (200 * GIB, 50 * GIB));
    let wait = world.rounds(5).wait.unwrap();
    assert_eq!(wait.gate, Gate::DiskSpace);
    assert!(wait.message.contains("share a disk of node node-0, which is counted once"), "{}", wait.message);
    let (status, reason, _) = world.condition("ScaleDownBlocked");
    assert_eq!((status.as_str(), reason.as_str()), ("True", "DiskSpace"));
    world.usage.disks.clear();
    world.settle(300);
    assert_eq!(world.members().len(), 3);
}

#[test]
fn disk_pressure_starts_at_80_percent_and_ends_below_75() {
    let mut world = running_world(json!({"partitions": 8}));
    let member = world.members()[1].clone();
    let mut pressure = |total, free| {
        world.usage.disks.insert(member.clone(), (total, free));
        world.rounds(1);
        world.condition("DiskPressure")
    };
    for (free, status) in
        [(50, "False"), (21, "False"), (20, "True"), (24, "True"), (26, "False"), (24, "False"), (3, "True")]
    {
        let (found, _, message) = pressure(100 * GIB, free * GIB);
        assert_eq!(found, status, "{free} % are free: {message}");
    }
    let (_, reason, message) = pressure(100 * GIB, 3 * GIB);
    assert_eq!(reason, "NearlyFull");
    assert!(message.contains(&member) && message.contains("95 % full"), "{message}");
    // The size of a disk may be unknown.
    assert_eq!(pressure(0, 0).0, "Unknown");
}

#[test]
fn unrelated_files_on_a_disk_do_not_block_scale_down() {
    let mut world = running_world(json!({"partitions": 8, "replicas": 4}));
    world.gather(0);
    world.settle(300);
    world.usage.disks.insert(String::new(), (250 * GIB, 20 * GIB));
    world.usage.data_bytes = Some(GIB);
    world.spec.replicas = 3;
    world.settle(300);
    assert_eq!(world.members().len(), 3);
}

#[test]
fn blocked_removal_does_not_delay_joins() {
    let mut world = running_world(json!({"partitions": 8}));
    let before = world.members();
    world.usage.disks.insert(String::new(), (100 * GIB, 5 * GIB));
    world.delete_claim(&before[0]);
    let planned = world.rounds(30);
    assert_eq!(planned.wait.unwrap().gate, Gate::DiskSpace);
    let members = world.members();
    assert!(
        members.len() == 4 && members.contains(&before[0]),
        "one member has joined, and none has left: {members:?}"
    );
    assert_eq!(world.condition("ScaleDownBlocked").0, "True");
    world.usage.disks.insert(String::new(), (100 * GIB, 95 * GIB));
    world.settle(300);
    assert!(!world.members().contains(&before[0]));
}

#[test]
fn partition_without_quorum_does_not_block_unrelated_members() {
    let mut world = running_world(json!({"partitions": 8, "replicas": 7, "replacement": {"afterSeconds": 20}}));
    let ring = world.observe().store_view().unwrap().ring.clone();
    let held = &ring.assignments()[0].replicas;
    let name_of = |id| ring.member(id).unwrap().name.clone();
    let (first, second) = (name_of(held[0]), name_of(held[1]));
    world.set_down(&first, true);
    world.set_down(&second, true);
    world.rounds(10);
    world.lose_volume(&second);
    let planned = world.rounds(60);
    let wait = planned.wait.unwrap();
    assert_eq!(wait.gate, Gate::QuorumAtRisk, "{}", wait.message);
    assert!(wait.message.contains("have no quorum now"), "{}", wait.message);
    assert_eq!(world.condition("ScaleDownBlocked").1, "QuorumAtRisk");
    assert_eq!(world.condition("Available").1, "QuorumLost");
    let ids = world.observe().store_view().unwrap().plan.members.iter().map(|it| it.id).collect::<BTreeSet<_>>();
    assert!(ids.contains(&held[0]) && ids.contains(&held[1]), "both remain members");

    // An unrelated member can still be drained.
    let holds_of_it = |name: &String| held.iter().any(|id| name_of(*id) == *name);
    let other = world.members().into_iter().find(|name| !holds_of_it(name) && world.has_volume(name)).unwrap();
    let of_other = |world: &World| {
        let observed = world.observe();
        observed.store_view().unwrap().plan.members.iter().find(|member| member.name == other).unwrap().clone()
    };
    let before = of_other(&world);
    world.drain.insert(other.clone());
    world.rounds(60);
    let drained = of_other(&world);
    assert!(drained.state == MemberState::Draining && drained.replicas < before.replicas, "{before:?} {drained:?}");
    assert_eq!(world.condition("Available").1, "QuorumLost");
}

#[test]
fn scale_down_blocked_by_a_drain_is_reported() {
    let mut world = running_world(json!({"partitions": 8, "replicas": 4}));
    let names = world.members();
    world.drain.insert(names[0].clone());
    world.settle(200);
    world.remove = vec![names[1].clone()];
    world.spec.replicas = 3;
    let planned = world.rounds(5);
    assert_eq!((planned.step, planned.wait.as_ref().map(|wait| wait.gate)), (None, Some(Gate::DrainRefused)));
    let message = planned.wait.unwrap().message;
    assert!(message.contains(&names[0]) && message.contains(&names[1]), "{message}");
    assert_eq!(world.condition("ScaleDownBlocked").0, "True");
    world.remove.clear();
    world.settle(200);
    assert!(!world.members().contains(&names[0]), "the drained member leaves first");
    assert_eq!(world.condition("ScaleDownBlocked").0, "False");

    world.drain = BTreeSet::from([names[1].clone()]);
    world.rounds(3);
    let (status, reason, _) = world.condition("ScaleDownBlocked");
    assert_eq!((status.as_str(), reason.as_str()), ("True", "DrainRefused"));
}

#[test]
fn last_ordinal_is_recovered_from_the_map() {
    let mut world = running_world(json!({"partitions": 8}));
    let observed = world.observe();
    let last = observed.members.iter().max_by_key(|(_, member)| member.ordinal).unwrap().0.clone();
    world.lose_volume(&last);
    world.lose_status();
    world.spec.paused = true;
    world.rounds(1);
    assert_eq!(world.status.last_ordinal, 3);
}

#[test]
fn unreachable_store_reports_members_without_pod_or_claim() {
    let mut world = running_world(json!({"partitions": 8}));
    // The planner first waits for members that have just started.
    world.skip(START_SECONDS);
    world.rounds(1);
    let names = world.names();
    world.lose_volume(&names[0]);
    world.lose_volume(&names[1]);
    // The status remembers them across rounds.
    let planned = world.rounds(5);
    let wait = planned.wait.unwrap();
    assert_eq!(wait.gate, Gate::StoreUnreachable);
    assert!(
        wait.message.contains(&format!("pods and claims of {}, {} are missing", names[0], names[1])),
        "{}",
        wait.message
    );
}

#[test]
fn annotation_drains_and_undrains_a_member() {
    let mut world = running_world(json!({"partitions": 8, "replicas": 4}));
    let name = world.names()[0].clone();
    world.drain.insert(name.clone());
    world.settle(200);
    let observed = world.observe();
    let member = observed.store_view().unwrap().plan.members.iter().find(|member| member.name == name).unwrap();
    assert_eq!(member.replicas, 0);
    world.drain.clear();
    world.settle(200);
}

#[test]
fn deletion_stops_pods_and_follows_the_retention_policy() {
    for (policy, left) in [("Retain", 3), ("Delete", 0)] {
        let mut world = running_world(json!({"partitions": 8, "volumeRetention": {"whenDeleted": policy}}));
        world.delete();
        world.spec.deletion_protection = true;
        world.round();
        assert_eq!(world.operate().wait.unwrap().gate, Gate::DeletionProtected);
        world.spec.deletion_protection = false;
        world.set_down(&world.names()[0], true);
        for _ in 0..30 {
            world.round();
            world.operate();
        }
        assert!(world.is_gone(), "{}", world.log.join("\n"));
        assert_eq!(world.names().len(), left, "{policy}");
    }
}

#[test]
fn a_paused_cluster_is_left_alone() {
    let mut world = running_world(json!({"partitions": 8}));
    world.spec.paused = true;
    world.spec.replicas = 5;
    let name = world.names()[0].clone();
    world.lose_pod(&name);
    for _ in 0..10 {
        world.round();
        let planned = world.operate();
        assert!(planned.is_empty() && planned.wait.is_some_and(|wait| wait.gate == Gate::Paused));
    }
    world.spec.paused = false;
    world.settle(200);
}
