//! The damage that members report, with its remedies, for the commands `status` and `check`.

use std::collections::{BTreeMap, BTreeSet};

use annulus_client::check::{Damage, Integrity, LostWrites, Quarantine};
use annulus_client::node::{Nodes, Status};
use annulus_client::{Error, Member, MemberId, MemberState, Ring};
use serde_json::{Value, json};
use tokio::task::JoinSet;

use crate::output::{date, escape_line};
use crate::ring;

/// `status` shows repaired damage for this time.
const RECENT_MS: u64 = 24 * 3600 * 1000;
/// Maximum number of partitions that one sentence names.
const MAX_NAMED: usize = 16;

/// The way in which a store is managed. It determines the commands in remedies.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Platform {
    Processes,
    /// `selection` has the arguments of `kubectl annulus` that select the store.
    Kubernetes {
        selection: String,
    },
}

impl Platform {
    pub(crate) fn recover_command(&self) -> String {
        match self {
            Self::Processes => "annulus members recover".to_owned(),
            Self::Kubernetes { selection } => format!("kubectl annulus recover {selection}"),
        }
    }

    fn backup_command(&self) -> String {
        match self {
            Self::Processes => "annulus backup create URL".to_owned(),
            Self::Kubernetes { selection } => format!("kubectl annulus backup {selection}"),
        }
    }
}

/// The result of a status request to a member.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub enum Presence {
    Ready,
    #[default]
    NotReady,
    /// A node with the member's name responds, but it has another id and no store.
    Empty,
    /// The caller lacks the right to read the status.
    Denied,
    /// Contains the reason.
    Silent(String),
}

/// The state of one member and its data.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Report {
    pub name: String,
    /// The id in the map.
    pub id: Option<MemberId>,
    pub admin_address: String,
    /// Whether it has replicas of partitions. Other members take no part in checks.
    pub has_partitions: bool,
    /// Whether it is still receiving replicas, for example those of an earlier member with its name.
    pub is_joining: bool,
    pub presence: Presence,
    /// The reasons that the member gives for not being ready.
    pub not_ready: Vec<String>,
    /// `None` if the member did not respond, or runs an older release.
    pub integrity: Option<Integrity>,
}

impl Report {
    /// Whether the member itself has responded.
    pub fn responds(&self) -> bool {
        matches!(self.presence, Presence::Ready | Presence::NotReady)
    }

    /// Returns a sentence with the reasons why the member is not ready.
    pub fn why_not_ready(&self) -> Option<String> {
        let reasons = escape_line(self.not_ready.join("; ").as_bytes());
        (self.presence == Presence::NotReady && !reasons.is_empty())
            .then(|| format!("{} is not ready: {reasons}.", self.name))
    }

    pub(crate) fn damage(&self) -> &[Damage] {
        self.integrity.as_ref().map_or(&[], |integrity| &integrity.damage)
    }

    pub(crate) fn quarantine(&self) -> Option<&Quarantine> {
        self.integrity.as_ref()?.quarantine.as_ref()
    }

    fn lost_writes(&self) -> Option<&LostWrites> {
        self.integrity.as_ref()?.lost_writes.as_ref()
    }

    /// Whether a replica or the whole volume still waits for its repair.
    pub(crate) fn is_damaged(&self) -> bool {
        let has_damaged_replicas = self.integrity.as_ref().is_some_and(|integrity| integrity.damaged > 0);
        has_damaged_replicas || (self.presence == Presence::Empty && self.quarantine().is_some())
    }

    /// Returns `None` for a member whose successor is already in the ring.
    fn of(ring: &Ring, member: &Member, status: Result<Status, Error>) -> Option<Self> {
        let reasons = status.iter().filter_map(|status| status.other.get("not_ready")?.as_array()).flatten();
        let not_ready = reasons.filter_map(Value::as_str).map(str::to_owned).collect();
        let (presence, integrity) = match status {
            Ok(status) if status.id == member.id => {
                let is_ready = status.other.get("ready") == Some(&Value::Bool(true));
                (if is_ready { Presence::Ready } else { Presence::NotReady }, status.integrity())
            }
            Ok(status) if status.name != member.name => {
                (Presence::Silent(format!("the node {} responds at its address", status.name)), None)
            }
            Ok(status) if ring.members.iter().any(|other| other.id == status.id) => return None,
            Ok(status) if status.cluster.is_none() => (Presence::Empty, status.integrity()),
            Ok(_) => (Presence::Silent("a node with another id responds at its address".to_owned()), None),
            Err(error) if error.is_denied() => (Presence::Denied, None),
            Err(Error::Unavailable { reason, .. }) => (Presence::Silent(reason), None),
            Err(error) => (Presence::Silent(error.to_string()), None),
        };
        Some(Self {
            name: member.name.clone(),
            id: Some(member.id),
            admin_address: member.admin_address.clone().unwrap_or_default(),
            is_joining: member.state == MemberState::Joining,
            has_partitions: ring.assignments().iter().any(|assignment| assignment.replicas.contains(&member.id)),
            presence,
            not_ready,
            integrity,
        })
    }
}

/// The reports of all members, ordered by name.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Findings(pub Vec<Report>);

impl Findings {
    /// Requests the status of all members concurrently.
    pub async fn collect(nodes: &Nodes, ring: &Ring) -> Self {
        let members = ring::by_name(ring);
        let mut requests = JoinSet::new();
        for (place, member) in members.iter().enumerate() {
            let Some(address) = member.admin_address.clone() else { continue };
            let nodes = nodes.clone();
            requests.spawn(async move { (place, nodes.status(&address).await) });
        }
        let statuses: BTreeMap<_, _> = requests.join_all().await.into_iter().collect();
        Self(statuses.into_iter().filter_map(|(place, status)| Report::of(ring, members[place], status)).collect())
    }

    /// Omits repaired damage that was found more than 24 hours ago.
    pub fn recent(mut self, now_s: i64) -> Self {
        let since_ms = now_s.max(0).cast_unsigned().saturating_mul(1000).saturating_sub(RECENT_MS);
        for integrity in self.0.iter_mut().filter_map(|report| report.integrity.as_mut()) {
            integrity.damage.retain(|damage| !damage.repaired || damage.found_ms >= since_ms);
        }
        self
    }

    /// Returns the time of the last complete check of all partitions, in milliseconds since 1970.
    pub fn checked_ms(&self) -> Option<u64> {
        self.check_times().min().flatten()
    }

    fn check_times(&self) -> impl Iterator<Item = Option<u64>> {
        let holders = self.0.iter().filter(|report| report.has_partitions && report.responds());
        holders.filter_map(|report| report.integrity.as_ref()).map(|integrity| integrity.checked_ms)
    }

    /// Describes the time of the last complete check. `None` if no member reports its checks.
    pub fn last_check(&self) -> Option<String> {
        let time = self.check_times().min()?.map_or_else(|| "none yet".to_owned(), time);
        Some(format!("last complete check: {time}"))
    }

    /// Returns the names of the members that report each disputed partition.
    pub(crate) fn disputed(&self) -> BTreeMap<u32, Vec<&str>> {
        let mut disputed: BTreeMap<u32, Vec<&str>> = BTreeMap::new();
        for report in &self.0 {
            for partition in report.integrity.iter().flat_map(|integrity| &integrity.disputed) {
                disputed.entry(*partition).or_default().push(&report.name);
            }
        }
        disputed
    }

    /// Returns the name of each cloned member, and the peer address of its clone.
    fn clones(&self) -> BTreeSet<(&str, &str)> {
        let clones = self.0.iter().flat_map(|report| &report.integrity).flat_map(|integrity| &integrity.clones);
        clones.map(|clone| (clone.name.as_str(), clone.peer_address.as_str())).collect()
    }

    /// Summarizes lost writes, the damage that is not repaired, and the disputed partitions. `None` if there are none.
    pub fn problem(&self) -> Option<String> {
        let damaged: Vec<&str> = self.0.iter().filter(|it| it.is_damaged()).map(|it| it.name.as_str()).collect();
        let disputed = self.disputed();
        let problems = [
            self.0.iter().find_map(Report::lost_writes).map(|_| "acknowledged writes were lost".to_owned()),
            (!damaged.is_empty()).then(|| format!("damage on {} is not repaired", damaged.join(", "))),
            (!disputed.is_empty()).then(|| format!("the replicas of {} differ", partitions(disputed.into_keys()))),
        ];
        problems.into_iter().flatten().reduce(|first, second| format!("{first}, and {second}"))
    }

    /// Returns one paragraph for each finding, with its remedy.
    pub fn paragraphs(&self, platform: &Platform) -> Vec<String> {
        let mut paragraphs: Vec<String> = self.0.iter().filter_map(lost_writes).collect();
        paragraphs.extend(self.0.iter().filter_map(|report| damaged(report, platform)));
        let disputed = self.disputed();
        if !disputed.is_empty() {
            let members: BTreeSet<&str> = disputed.values().flatten().copied().collect();
            paragraphs.push(format!(
                "The replicas of {} on {} differ, and no majority agrees. The store has changed nothing, and keeps serving. Make a backup \
                 with `{}`. Then see docs/damage.md#when-no-majority-agrees",
                partitions(disputed.keys().copied()),
                Vec::from_iter(members).join(", "),
                platform.backup_command()
            ));
        }
        paragraphs.extend(self.0.iter().filter_map(|report| lost_volume(report, platform)));
        paragraphs.extend(self.0.iter().filter_map(repaired));
        paragraphs.extend(self.clones().into_iter().map(|(name, address)| {
            format!(
                "A clone of {name} runs with the peer address {}. The store rejects it. Stop that process. See \
                 docs/operations.md#cloned-members",
                escape_line(address.as_bytes())
            )
        }));
        paragraphs
    }

    /// Returns the findings for `-o json`.
    pub fn to_json(&self) -> Value {
        let with_member = |report: &Report, mut value: Value| {
            value["member"] = json!(report.name);
            value
        };
        let damage = self.0.iter().flat_map(|it| it.damage().iter().map(|damage| with_member(it, json!(damage))));
        let quarantines = self.0.iter().filter_map(|it| Some(with_member(it, json!(it.quarantine()?))));
        let disputed = self.disputed().into_iter();
        let disputed = disputed.map(|(partition, members)| json!({"partition": partition, "members": members}));
        let empty = self.0.iter().filter(|it| it.presence == Presence::Empty).map(|it| &it.name);
        let lost_writes = self.0.iter().filter_map(|it| Some(with_member(it, json!(it.lost_writes()?))));
        let clones = self.clones().into_iter().map(|(name, address)| json!({"member": name, "peer_address": address}));
        json!({
            "checked_ms": self.checked_ms(), "damage": damage.collect::<Vec<_>>(), "disputed": disputed.collect::<Vec<_>>(),
            "quarantines": quarantines.collect::<Vec<_>>(), "empty_members": empty.collect::<Vec<_>>(),
            "lost_writes": lost_writes.collect::<Vec<_>>(), "clones": clones.collect::<Vec<_>>(),
        })
    }
}

fn lost_writes(report: &Report) -> Option<String> {
    let (lost, name) = (report.lost_writes()?, &report.name);
    let remedy = match lost.folder.as_ref().map(|folder| escape_line(folder.as_bytes())) {
        Some(folder) => format!(
            "The store continues without them, and {name} keeps them in {folder}. Repeat the writes that you need. Then delete \
             that folder to end this report, or only {folder}/lost-writes."
        ),
        None if lost.yields => format!("{name} has them, and sets its volume aside as soon as all other members run."),
        None => "Within seconds, the store continues with the data of the majority. If members are down, start them."
            .to_owned(),
    };
    let reason = escape_line(lost.reason.as_bytes());
    Some(format!("Acknowledged writes were lost: {reason}. {remedy} See docs/damage.md#lost-writes"))
}

fn damaged(report: &Report, platform: &Platform) -> Option<String> {
    let (replicas, cause) = describe(report, false)?;
    let listed = report.damage().iter().filter(|damage| !damage.repaired).count();
    let total = report.integrity.as_ref()?.damaged as usize;
    let total = if total > listed { format!(" ({total} replicas in all)") } else { String::new() };
    Some(format!(
        "{} has damaged data in {replicas}{total}, {cause}. If a majority of the replicas is running and undamaged, the store \
         copies it again, usually within seconds. Otherwise start the members that are down. If no such majority is left, copy the data \
         folders, then run `{}` or restore a backup. See docs/damage.md#repair-of-a-replica",
        report.name,
        platform.recover_command()
    ))
}

fn repaired(report: &Report) -> Option<String> {
    let ((replicas, cause), name) = (describe(report, true)?, &report.name);
    Some(format!(
        "{name} had damaged data in {replicas}, {cause}. The store has repaired it. Inspect the disk of {name}."
    ))
}

/// Names the repaired or the other damaged replicas of a member, and describes the newest damage among them.
fn describe(report: &Report, is_repaired: bool) -> Option<(String, String)> {
    let damage = report.damage().iter().filter(|damage| damage.repaired == is_repaired);
    let newest = damage.clone().max_by_key(|damage| damage.found_ms)?;
    let numbers: Vec<u32> = damage.clone().filter_map(|damage| damage.partition).collect();
    let replicas = match (numbers.is_empty(), numbers.len() < damage.count()) {
        (true, _) => "the map".to_owned(),
        (false, true) => format!("the map and {}", partitions(numbers)),
        (false, false) => partitions(numbers),
    };
    Some((replicas, cause(newest.found_ms, &newest.reason)))
}

/// Describes a volume that is empty, or that was set aside.
fn lost_volume(report: &Report, platform: &Platform) -> Option<String> {
    let (name, quarantine) = (&report.name, report.quarantine());
    let remedy = match platform {
        _ if report.presence != Presence::Empty => String::new(),
        Platform::Kubernetes { .. } => format!(" The operator adds it in place of the old {name}."),
        Platform::Processes if quarantine.is_some_and(|quarantine| quarantine.rejoins) => {
            format!(
                " The store adds it in place of the old {name} by itself, once the other members have a majority. If that is permanently lost, run `{}`.",
                platform.recover_command()
            )
        }
        Platform::Processes => {
            format!(" To copy the data to it again, run `annulus members add {}`.", report.admin_address)
        }
    };
    match quarantine {
        Some(quarantine)
            if report.lost_writes().is_some_and(|lost| lost.folder.as_ref() == Some(&quarantine.folder)) =>
        {
            (!remedy.is_empty()).then(|| format!("{name} restarted with a new id.{remedy}"))
        }
        Some(quarantine) => Some(format!(
            "{name} had a damaged volume, {}. It moved the files to {}, and restarted with a new id.{remedy} Inspect its disk, then delete \
             that folder. See docs/damage.md#repair-of-a-volume",
            cause(quarantine.found_ms, &quarantine.reason),
            escape_line(quarantine.folder.as_bytes())
        )),
        None => (report.presence == Presence::Empty).then(|| {
            format!(
                "{name} restarted with an empty data folder, so it has a new id and is not part of the store.{remedy}"
            )
        }),
    }
}

fn cause(found_ms: u64, reason: &str) -> String {
    format!("found at {} ({})", time(found_ms), escape_line(reason.as_bytes()))
}

fn time(time_ms: u64) -> String {
    date((time_ms / 1000).cast_signed())
}

/// Formats `partition 3` or `partitions 3, 5`.
pub(crate) fn partitions(numbers: impl IntoIterator<Item = u32>) -> String {
    let numbers: BTreeSet<u32> = numbers.into_iter().collect();
    let named = numbers.iter().take(MAX_NAMED).map(u32::to_string).collect::<Vec<_>>().join(", ");
    match numbers.len() {
        1 => format!("partition {named}"),
        ..=MAX_NAMED => format!("partitions {named}"),
        count => format!("partitions {named} and {} more", count - MAX_NAMED),
    }
}

#[cfg(test)]
pub(crate) mod tests {
    use super::*;

    /// Returns the report of a ready member. `fields` replace those of an integrity without findings.
    pub(crate) fn report(number: u64, fields: &Value) -> Report {
        let mut integrity = json!({"checked_ms": 1000, "damaged": 0, "damage": [], "disputed": []});
        integrity.as_object_mut().unwrap().extend(fields.as_object().unwrap().clone());
        Report {
            name: format!("n{number}"),
            id: MemberId::new(number),
            admin_address: format!("h:{number}"),
            has_partitions: true,
            is_joining: false,
            presence: Presence::Ready,
            not_ready: Vec::new(),
            integrity: Some(serde_json::from_value(integrity).unwrap()),
        }
    }

    pub(crate) fn damage(partition: Option<u32>, found_ms: u64, repaired: bool) -> Value {
        json!({"partition": partition, "reason": "wrong checksum", "found_ms": found_ms, "repaired": repaired})
    }

    #[test]
    fn repaired_damage_is_shown_for_a_day_and_other_damage_until_its_repair() {
        let damage = [damage(Some(5), 0, false), damage(None, 0, false), damage(Some(3), 2000, true)];
        let findings = Findings(vec![report(1, &json!({"damaged": 2, "damage": damage}))]);
        let shown = findings.clone().recent(24 * 3600).paragraphs(&Platform::Processes);
        assert!(shown[0].starts_with("n1 has damaged data in the map and partition 5, found at 1970"), "{shown:?}");
        assert!(shown[1].starts_with("n1 had damaged data in partition 3, "), "{shown:?}");
        let later = findings.recent(24 * 3600 + 3);
        assert_eq!(later.paragraphs(&Platform::Processes), shown[..1]);
        assert_eq!(later.problem().unwrap(), "damage on n1 is not repaired");
    }

    #[test]
    fn a_dispute_names_its_members_and_is_a_problem() {
        let findings = Findings(Vec::from_iter((1..=2).map(|number| report(number, &json!({"disputed": [7, 2]})))));
        let shown = findings.paragraphs(&Platform::Kubernetes { selection: "demo".to_owned() }).join("\n");
        assert!(shown.starts_with("The replicas of partitions 2, 7 on n1, n2 differ"), "{shown}");
        assert!(shown.contains("`kubectl annulus backup demo`"), "{shown}");
        assert_eq!(findings.problem().unwrap(), "the replicas of partitions 2, 7 differ");
    }

    #[test]
    fn a_lost_volume_needs_a_command_unless_the_member_rejoins_by_itself() {
        let quarantine = |rejoins| json!({"folder": "q-1", "reason": "bad WAL", "found_ms": 0, "rejoins": rejoins});
        for (presence, quarantine, expected, is_problem) in [
            (Presence::Empty, Value::Null, "`annulus members add h:1`", false),
            (Presence::Empty, quarantine(false), "`annulus members add h:1`", true),
            (Presence::Empty, quarantine(true), "by itself", true),
            (Presence::Ready, quarantine(true), "q-1, and restarted with a new id. Inspect its disk", false),
        ] {
            let findings = Findings(vec![Report { presence, ..report(1, &json!({"quarantine": quarantine})) }]);
            let shown = findings.paragraphs(&Platform::Processes).join("\n");
            assert!(shown.contains(expected), "{shown}");
            assert_eq!(shown.contains("members add"), expected.contains("members add"), "{shown}");
            assert_eq!(findings.problem().is_some(), is_problem, "{shown}");
        }
    }

    #[test]
    fn the_last_check_is_the_oldest_of_the_members_with_partitions() {
        let checked = |time_ms: Option<u64>| report(1, &json!({"checked_ms": time_ms}));
        let drained = Report { has_partitions: false, ..checked(None) };
        let findings = Findings(vec![checked(Some(9000)), checked(Some(5000)), drained]);
        assert_eq!(findings.last_check().unwrap(), "last complete check: 1970-01-01T00:00:05Z");
        let findings = Findings(vec![checked(Some(9000)), checked(None)]);
        assert_eq!(findings.last_check().unwrap(), "last complete check: none yet");
        assert_eq!(Findings(vec![Report::default()]).last_check(), None);
    }
}
