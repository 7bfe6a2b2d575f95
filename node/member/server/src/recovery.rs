//! The coordinator of a [recovery](annulus_core::recovery). It keeps no state: after a failure, the user starts again on any member.

use std::collections::{BTreeMap, BTreeSet};

use annulus_core::id::MemberId;
use annulus_core::map::{Map, Member};
use annulus_core::recovery::{Phase, Plan, Request, Step, Survey, Surveys, newest_map, next_number, remains};
use futures_util::future::join_all;

use crate::router::Router;
use crate::runtime::Clock;

/// Reason why a store was not recovered.
#[derive(Debug, thiserror::Error)]
pub(crate) enum Error {
    #[error("this member is no longer part of the store; use another member. Nothing was changed")]
    NotAMember,
    #[error("{name} is running, but can't take part in a recovery: {reason}. Nothing was changed")]
    Unable { name: String, reason: String },
    #[error("all partitions have a quorum, so the store needs no recovery. Nothing was changed")]
    NotNeeded,
    #[error("the request must name exactly the members that are lost now ({lost}). Nothing was changed")]
    OtherMembers { lost: String },
    #[error(
        "the recovery was interrupted: {0}. Members that have paused do not serve until you run the recovery again"
    )]
    Interrupted(String),
}

/// The members of the newest map, each either with a survey or lost.
pub(crate) struct Findings {
    pub(crate) surveys: Surveys,
    /// With the reason.
    pub(crate) lost: BTreeMap<MemberId, String>,
}

impl Findings {
    pub(crate) fn map(&self) -> &Map {
        newest_map(&self.surveys)
    }

    pub(crate) fn is_interrupted(&self) -> bool {
        self.surveys.values().any(|survey| survey.phase != Phase::Normal)
    }

    pub(crate) fn is_needed(&self) -> bool {
        self.is_interrupted() || self.map().groups().any(|group| !remains(&self.surveys, group).has_quorum)
    }

    /// Returns the members of the newest map that were not contacted yet.
    fn unvisited(&self) -> Vec<Member> {
        let is_visited = |id| self.surveys.contains_key(id) || self.lost.contains_key(id);
        self.map().members.iter().filter(|member| !is_visited(&member.id)).cloned().collect()
    }
}

/// Collects the state of all copies from all members. Changes nothing.
pub(crate) async fn examine(router: &impl Router) -> Result<Findings, Error> {
    let own = router.status();
    let survey = router.recovery_step(None, Request { member: own.id, step: Step::Survey }).await;
    let survey = survey.map_err(|reason| Error::Unable { name: own.name, reason })?;
    if survey.phase == Phase::GivenUp {
        return Err(Error::NotAMember);
    }
    let mut findings = Findings { surveys: Surveys::from([(own.id, survey)]), lost: BTreeMap::new() };
    // A member can have a newer map with further members.
    while let unvisited @ [_, ..] = &findings.unvisited()[..] {
        for (member, found) in unvisited.iter().zip(join_all(unvisited.iter().map(|member| find(router, member))).await)
        {
            match found.map_err(|reason| Error::Unable { name: member.name.clone(), reason })? {
                Found::Running(survey) => drop(findings.surveys.insert(member.id, survey)),
                Found::Lost(reason) => drop(findings.lost.insert(member.id, reason)),
            }
        }
    }
    let map = findings.map().clone();
    findings.surveys.retain(|id, _| map.member(*id).is_some());
    findings.lost.retain(|id, _| map.member(*id).is_some());
    // Only a removed member may have had this map.
    findings.surveys.get_mut(&own.id).ok_or(Error::NotAMember)?.map = map;
    Ok(findings)
}

enum Found {
    Running(Survey),
    Lost(String),
}

async fn find(router: &impl Router, member: &Member) -> Result<Found, String> {
    let address = &member.admin_address;
    let reason = match router.identify(address).await {
        Ok(node) if node.cluster.is_none() && node.name == member.name => "its volume is empty".to_owned(),
        Ok(node) if node.id != member.id => format!("another node has its address {address}"),
        Ok(_) => match router.recovery_step(Some(address), Request { member: member.id, step: Step::Survey }).await? {
            Survey { phase: Phase::GivenUp, .. } => return Err("it knows of another recovery of this store".to_owned()),
            survey => return Ok(Found::Running(survey)),
        },
        Err(reason) => reason,
    };
    if router.is_linked(member.id) {
        return Err(format!("its peer port is connected, but at its admin address {address}, {reason}"));
    }
    Ok(Found::Lost(reason))
}

/// Recovers the store without these members. Returns the final surveys, and the plan that is based on them.
pub(crate) async fn recover(router: &impl Router, give_up: &BTreeSet<MemberId>) -> Result<(Findings, Plan), Error> {
    let mut findings = examine(router).await?;
    if !findings.is_needed() {
        return Err(Error::NotNeeded);
    }
    let before = findings.map().clone();
    let (lost, left): (Vec<&Member>, Vec<&Member>) =
        before.members.iter().partition(|member| findings.lost.contains_key(&member.id));
    if !findings.lost.keys().eq(give_up) {
        let lost: Vec<&str> = lost.iter().map(|member| member.name.as_str()).collect();
        return Err(Error::OtherMembers { lost: if lost.is_empty() { "none".to_owned() } else { lost.join(", ") } });
    }
    let number = next_number(&findings.surveys);
    findings.surveys = on_all(router, &left, &Step::Pause(number)).await?;
    if let Some(survey) = findings.surveys.values_mut().find(|survey| survey.map.epoch < before.epoch) {
        survey.map = before.clone();
    }
    if !findings.unvisited().is_empty() || left.iter().any(|member| findings.map().member(member.id).is_none()) {
        return Err(Error::Interrupted("the member list has changed".to_owned()));
    }
    let plan = Plan::new(&findings.surveys, number, Clock::wall_ms());
    on_all(router, &left, &Step::Finish(plan.clone())).await?;
    Ok((findings, plan))
}

async fn on_all(router: &impl Router, members: &[&Member], step: &Step) -> Result<Surveys, Error> {
    let own = router.status().id;
    let steps = members.iter().map(async |member| {
        let at = (member.id != own).then_some(member.admin_address.as_str());
        let survey = router.recovery_step(at, Request { member: member.id, step: step.clone() }).await;
        Ok((member.id, survey.map_err(|reason| Error::Interrupted(format!("{}: {reason}", member.name)))?))
    });
    join_all(steps).await.into_iter().collect()
}
