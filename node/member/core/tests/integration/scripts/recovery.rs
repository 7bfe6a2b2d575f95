//! The coordinator of a recovery, and the part of a member that is outside of its lane.

use std::sync::Arc;

use annulus_core::id::MemberId;
use annulus_core::map::Map;
use annulus_core::recovery::{Phase, Plan, Request, Step, Survey, Surveys, newest_map, next_number, remains};

use super::trace;
use super::world::{Member, World};

/// Surveys of the members of the newest map that are up.
pub fn surveys(world: &World) -> Surveys {
    let survey = |member: &Member| {
        let copies = member.lane.as_ref()?.survey(member.now);
        let survey = Survey { phase: member.phase, map: Map::clone(member.map.as_ref()?), copies };
        assert_eq!(Survey::decode(survey.encode()).as_ref(), Ok(&survey));
        Some((member.settings.member, survey))
    };
    let mut surveys: Surveys = world.members.values().filter_map(survey).collect();
    let map = newest_map(&surveys).clone();
    surveys.retain(|id, _| map.member(*id).is_some());
    surveys
}

pub fn describe(world: &World) -> Vec<String> {
    let surveys = surveys(world);
    let groups = newest_map(&surveys).groups().map(|group| {
        let left = remains(&surveys, group);
        let copies = left.copies.iter().map(|(id, copy)| {
            let age = copy.age_ms.map_or("unknown".to_owned(), |ms| format!("{ms} ms"));
            format!("; {} has {}, age {age}", id.get(), trace::position(copy.last))
        });
        format!("{group}: quorum {}, loses {:?}{}", left.has_quorum, left.loss, copies.collect::<String>())
    });
    let unusual = world.members.iter().filter(|(_, member)| member.phase != Phase::Normal);
    groups.chain(unusual.map(|(number, member)| format!("{number}: {:?}", member.phase))).collect()
}

/// Pauses the members that are up. Returns the plan, and the surveys that it is based on.
pub fn pause(world: &mut World) -> (Plan, Surveys) {
    let before = surveys(world);
    let number = next_number(&before);
    for (id, survey) in &before {
        let member = world.members.get_mut(&id.get()).expect("it has responded");
        member.phase = member.phase.pause(&survey.map, number).expect("the number is new");
        assert!(member.phase.pause(&survey.map, number).is_err(), "a second coordinator can't use the number");
        member.lane.as_mut().expect("it is up").pause();
        world.end_round(id.get());
        world.persist(id.get(), usize::MAX);
    }
    let surveys = surveys(world);
    (Plan::new(&surveys, number, 0), surveys)
}

/// The first half of [`finish`]: only the map is durable after it.
pub fn rebase(world: &mut World, id: MemberId, plan: &Plan) {
    let request = Request { member: id, step: Step::Finish(plan.clone()) };
    assert_eq!(Request::decode(request.encode()), Ok(request));
    let member = world.members.get_mut(&id.get()).expect("it is paused");
    let own = member.map.replace(Arc::clone(&plan.map)).expect("it has a map");
    member.phase.check_finish(&own, &plan.map).expect("it waits for this plan");
    assert!(member.phase.check_finish(&plan.map, &plan.map).is_err(), "no plan is used twice");
    member.lane.as_mut().expect("it is up").rebase(plan, |_| true, member.now).expect("the state can be read");
    world.end_round(id.get());
}

pub fn finish(world: &mut World, id: MemberId, plan: &Plan) {
    rebase(world, id, plan);
    world.persist(id.get(), usize::MAX);
    let member = world.members.get_mut(&id.get()).expect("it is paused");
    member.phase = Phase::Normal;
    member.lane.as_mut().expect("it is up").resume(member.now);
}
