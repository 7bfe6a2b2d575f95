//! Findings about running members: faults, readiness, certificates, failed requests and releases.

use std::collections::BTreeSet;

use annulus_api::fault::{Fault, FaultCause};
use annulus_api::health::Severity::{self, Critical, Info, Warning};
use annulus_api::health::{Finding, FindingKind};
use annulus_api::overview::MemberReport;
use jiff::Timestamp;

use crate::facts::{Facts, Member, Presence};
use crate::text::{about, counted, finding, listed, named};

/// Each election and each move makes a member unready for a shorter time.
const UNREADY_MS: u64 = 2000;
const DAY_MS: i64 = 24 * 3600 * 1000;
const CERTIFICATE_WARNING_MS: i64 = 7 * DAY_MS;
/// Failed requests are reported from this number, if they are also this percentage of the recent ones.
const MIN_FAILURES: u64 = 10;
const FAILURE_PERCENT: u64 = 5;
const MANY_STARTS: u64 = 4;

pub(crate) fn findings(facts: &Facts) -> Vec<Finding> {
    let faults = facts.faults.iter().map(|fault| of_fault(facts, fault));
    let rules = [certificate_problems, expiring_certificates, unready, failures, restarts, releases];
    faults.chain(rules.iter().filter_map(|rule| rule(facts))).collect()
}

fn of_fault(facts: &Facts, fault: &Fault) -> Finding {
    let slow = |remedy| (FindingKind::SlowMember, Warning, remedy);
    let (kind, severity, remedy) = match FaultCause::parse(&fault.cause) {
        _ if fault.probation_ms.is_some() => (FindingKind::Probation, Info, ""),
        Some(FaultCause::HungDisk) => (
            FindingKind::HungDisk,
            Critical,
            "It counts as failed. Keep all other members running. Check the volume and the kernel log. If the disk stays hung, replace \
             the member.",
        ),
        Some(FaultCause::LinkDown) => (
            FindingKind::LinkDown,
            Warning,
            "Check the firewall rules and the routes between the peer ports of both members.",
        ),
        Some(FaultCause::SlowDisk | FaultCause::SlowReads) => {
            slow("Check the volume and its limits, and what else uses the disk.")
        }
        Some(FaultCause::SlowRounds) => slow("Check for swapping and a lack of memory. Otherwise restart the member."),
        Some(FaultCause::StarvedCpu) => slow("Give the member more CPU, or move other work off its machine."),
        Some(FaultCause::Pauses) => slow("Check the machine for swapping, and for a host that pauses it."),
        None => slow(""),
    };
    let other = facts.members.iter().filter(|member| fault.other_member.is_some_and(|other| other.0 == member.id));
    let names = [&fault.name].into_iter().chain(other.map(|member| &member.name)).cloned().collect();
    // A name keeps its case.
    let message = match fault.message.strip_prefix("the link ") {
        Some(rest) => format!("The link {}.", rest.trim_end_matches('.')),
        None => format!("{}.", fault.message.trim_end_matches('.')),
    };
    about(names, finding(kind, severity, message, remedy))
}

fn unready<'a>(facts: &'a Facts) -> Option<Finding> {
    let report_of = |member: &'a Member| match &member.presence {
        Presence::Reported(report) if !report.ready && !facts.is_hung(member.id) => Some((&member.name, &**report)),
        _ => None,
    };
    let mut all = Vec::from_iter(facts.members.iter().filter_map(report_of));
    let lasts = |report: &MemberReport| report.not_ready_ms.is_none_or(|ms| ms >= UNREADY_MS);
    let is_lasting = all.iter().any(|(_, report)| lasts(report));
    all.retain(|(_, report)| lasts(report) == is_lasting);
    let (first, report) = all.first()?;
    let names = Vec::from_iter(all.iter().map(|(name, _)| (*name).clone()));
    let reason = match (report.not_ready.join("; ").trim_end_matches('.'), names.len()) {
        ("", _) => String::new(),
        (reason, 1) => format!(": {reason}"),
        (reason, _) => format!("; {first} reports: {reason}"),
    };
    let message = format!("{} not ready{reason}.", named(&names, "is", "are"));
    // A member that receives replicas is not ready until it has them.
    let (severity, remedy) =
        if is_lasting && facts.moves == 0 { (Warning, "If this lasts, read the member's log.") } else { (Info, "") };
    Some(about(names, finding(FindingKind::MemberNotReady, severity, message, remedy)))
}

fn certificate_problems(facts: &Facts) -> Option<Finding> {
    let (first, problem) = facts.reports().find_map(|(name, it)| Some((name, it.certificate_problem.as_ref()?)))?;
    let names = facts.names(|report| report.certificate_problem.is_some());
    let others = if names.len() > 1 { format!(" (also {})", listed(&names[1..])) } else { String::new() };
    let message = format!("{first}{others} has a certificate problem: {}.", problem.trim_end_matches('.'));
    Some(about(names, finding(FindingKind::Certificate, Warning, message, "See `docs/security.md#certificates`.")))
}

/// The operator renews a certificate after two thirds of its lifetime, so one with a short lifetime is reported later.
fn expiry(report: &MemberReport, now_ms: u64) -> Option<(Severity, i64)> {
    let expires_ms = report.certificate_expires_ms?;
    let lifetime_ms = report.certificate_issued_ms.map_or(i64::MAX, |issued_ms| expires_ms.saturating_sub(issued_ms));
    let severity = match expires_ms.saturating_sub_unsigned(now_ms) {
        CERTIFICATE_WARNING_MS.. => return None,
        left_ms if left_ms <= DAY_MS.min(lifetime_ms / 12).max(0) => Critical,
        left_ms if left_ms < lifetime_ms / 4 => Warning,
        _ => Info,
    };
    Some((severity, expires_ms))
}

fn expiring_certificates(facts: &Facts) -> Option<Finding> {
    let expiring = facts.reports().filter_map(|(name, report)| Some((expiry(report, facts.now_ms)?, name)));
    let ((severity, expires_ms), first) = expiring.min()?;
    let names = facts.names(|report| expiry(report, facts.now_ms).is_some());
    let verb = if expires_ms > facts.now_ms.cast_signed() { "expires" } else { "has expired" };
    let time = Timestamp::from_millisecond(expires_ms.max(0)).unwrap_or(Timestamp::MAX);
    let others = match names.len() - 1 {
        0 => String::new(),
        others => format!("; {} less than a week", counted(others, "other member has", "other members have")),
    };
    let message = format!("The certificate of {first}, or its CA, {verb} at {time:.0}{others}.");
    let remedy =
        "A member with an expired certificate gets no new connections. `annulus certs` or the operator renews it.";
    Some(about(names, finding(FindingKind::Certificate, severity, message, remedy)))
}

fn failures(facts: &Facts) -> Option<Finding> {
    let recent = facts.reports().filter_map(|(_, report)| report.recent);
    let (requests, errors) = recent.fold((0_u64, 0_u64), |(requests, errors), recent| {
        (requests.saturating_add(recent.requests), errors.saturating_add(recent.errors))
    });
    let percent = errors.saturating_mul(100).checked_div(requests)?;
    let message = format!("{percent} % of the requests of the last seconds have failed in the store.");
    let remedy = "`annulus top` and `annulus slow` show the load and the slow requests.";
    (errors >= MIN_FAILURES && percent >= FAILURE_PERCENT)
        .then(|| finding(FindingKind::FailedRequests, Warning, message, remedy))
}

/// It is no warning, because a member does not know whether its restart was on purpose.
fn restarts(facts: &Facts) -> Option<Finding> {
    let names =
        Some(facts.names(|report| report.recent_starts >= Some(MANY_STARTS))).filter(|names| !names.is_empty())?;
    let message = format!("{} started at least {MANY_STARTS} times in ten minutes.", named(&names, "has", "have"));
    let remedy = "If that was not on purpose, read the log of its previous process. `annulus timeline` has the times.";
    Some(about(names, finding(FindingKind::Restarts, Info, message, remedy)))
}

fn releases(facts: &Facts) -> Option<Finding> {
    let versions = BTreeSet::from_iter(facts.reports().map(|(_, report)| report.version.clone()));
    let versions = Some(Vec::from_iter(versions)).filter(|versions| versions.len() > 1)?;
    let message = format!("The members run different releases: {}.", listed(&versions));
    Some(finding(FindingKind::MixedReleases, Info, message, ""))
}
