//! The plan of a store as text: pending replica moves with their source, target, progress and gate.

use std::collections::BTreeMap;

use annulus_api::plan::ChangeReason;
use annulus_client::admin::{HistoryEvent, Plan, PlannedMove};
use annulus_client::{MemberId, state_text};
use indicatif::BinaryBytes;

use crate::output;

/// Maximum number of moves in text output. JSON output has all that the store returns.
pub const LISTED: usize = 20;
/// Gate of moves that wait for a free slot.
const MOVE_SLOTS: &str = "move-slots";

/// Returns the explanation of moves that the store has started by itself. `history` starts with the newest event.
pub fn reason<'a>(plan: &Plan, history: &'a [HistoryEvent]) -> Option<&'a str> {
    let is_cause = |event: &&HistoryEvent| event.epoch <= plan.epoch && event.reason != ChangeReason::Moves.name();
    let cause = history.iter().find(is_cause).filter(|_| !plan.settled)?;
    (cause.reason == ChangeReason::Balance.name()).then_some(&cause.message)
}

/// Formats the summary, the [`reason`], the first `listed` moves, and their gates.
pub fn text(plan: &Plan, reason: Option<&str>, listed: usize) -> Vec<String> {
    let mut lines = vec![summary(plan)];
    lines.extend(reason.map(str::to_owned));
    if plan.moves.is_empty() {
        return lines;
    }
    let is_resizing =
        plan.moves.iter().any(|moving| moving.partition.is_some() && moving.from.is_some() != moving.to.is_some());
    if is_resizing && plan.replication_factor > 0 {
        lines.push(format!("each key gets {}", replicas_text(plan.replication_factor)));
    }
    let name = |id: Option<MemberId>| id.map_or_else(|| "-".to_owned(), |id| name_of(plan, id));
    let rows = plan.moves.iter().take(listed).map(|moving| {
        vec![
            moving.partition.map_or_else(|| "map".to_owned(), |partition| partition.to_string()),
            name(moving.from),
            name(moving.to),
            moving.step.name().to_owned(),
            copied(moving),
            moving.gate.as_ref().map(|gate| gate.name.clone()).unwrap_or_default(),
        ]
    });
    let head = ["partition", "from", "to", "step", "copied", "waits for"];
    lines.push(String::new());
    lines.extend(output::table(&head, &[0], &rows.collect::<Vec<_>>()));
    let hidden = plan.moves_left.saturating_sub(plan.moves.len().min(listed) as u64);
    if hidden > 0 {
        lines.push(format!("… and {hidden} more"));
    }
    let gates = gates(plan);
    if !gates.is_empty() {
        lines.push(String::new());
        lines.extend(gates);
    }
    lines
}

/// A number of replicas in words.
pub fn replicas_text(count: u32) -> String {
    if count == 1 { "1 replica".to_owned() } else { format!("{count} replicas") }
}

/// Formats the copy progress of a move.
fn copied(moving: &PlannedMove) -> String {
    match (moving.bytes_sent, moving.bytes) {
        (0, 0) => "-".to_owned(),
        (sent, bytes) => format!("{} of {}", BinaryBytes(sent), BinaryBytes(bytes)),
    }
}

/// Returns one line per gate, with the number of listed moves that it blocks.
fn gates(plan: &Plan) -> Vec<String> {
    // Sort `move-slots` last, because the other gates are the real cause.
    let mut counts: BTreeMap<(bool, &str, &str), u64> = BTreeMap::new();
    for gate in plan.moves.iter().filter_map(|moving| moving.gate.as_ref()) {
        *counts.entry((gate.name == MOVE_SLOTS, &gate.name, &gate.message)).or_default() += 1;
    }
    let words = |((_, name, message), count): ((bool, &str, &str), u64)| {
        let moves = if count == 1 { "1 move waits".to_owned() } else { format!("{count} moves wait") };
        format!("{moves}: {}", if message.is_empty() { name } else { message })
    };
    counts.into_iter().map(words).collect()
}

/// Summarizes the plan in one line.
pub fn summary(plan: &Plan) -> String {
    if plan.settled {
        return format!("settled: all replicas are in place (epoch {})", plan.epoch);
    }
    let moves = match plan.moves_left {
        1 => "1 move left".to_owned(),
        moves => format!("{moves} moves left"),
    };
    format!("{moves}, {} in progress: {} (epoch {})", plan.moves_under_way, progress_text(plan), plan.epoch)
}

/// Describes the remaining bytes and time, or the reason why nothing moves.
pub fn progress_text(plan: &Plan) -> String {
    if plan.settled {
        return "settled".to_owned();
    }
    if plan.moves_left == 0 {
        let unsettled =
            |member: &&annulus_client::admin::PlannedMember| !matches!(state_text(member.state), "active" | "draining");
        let waiting = plan.members.iter().filter(unsettled);
        let waiting: Vec<String> =
            waiting.map(|member| format!("{} is {}", name_of(plan, member.id), state_text(member.state))).collect();
        return if waiting.is_empty() { "finishing".to_owned() } else { waiting.join(", ") };
    }
    if plan.moves_under_way == 0 {
        let gates = gates(plan);
        // `move-slots` explains nothing while no move is running.
        let others = plan.moves.iter().filter_map(|moving| moving.gate.as_ref()).any(|gate| gate.name != MOVE_SLOTS);
        return match gates.into_iter().next() {
            Some(gate) if others => gate,
            Some(_) => "about to start".to_owned(),
            None => format!("{} to copy", BinaryBytes(plan.bytes_left)),
        };
    }
    let rate = match plan.bytes_per_second {
        0 => String::new(),
        rate => format!(" at {}/s", BinaryBytes(rate)),
    };
    let time = plan.seconds_left.map(|seconds| format!(", about {} left", seconds_text(seconds)));
    format!("{} to copy{rate}{}", BinaryBytes(plan.bytes_left), time.unwrap_or_default())
}

fn seconds_text(seconds: u64) -> String {
    match seconds {
        0..120 => format!("{seconds} s"),
        120..7200 => format!("{} min", seconds / 60),
        _ => format!("{} h", seconds / 3600),
    }
}

/// Returns a member's name, or its id if it has been removed. Returns both while it shares its name with a replacement.
pub fn name_of(plan: &Plan, id: MemberId) -> String {
    let Some(member) = plan.members.iter().find(|member| member.id == id) else { return id.to_string() };
    match plan.members.iter().filter(|other| other.name == member.name).count() {
        1 => member.name.clone(),
        _ => format!("{} ({id})", member.name),
    }
}

/// Returns whether there was any progress between two plans.
pub(crate) fn has_progressed(before: &Plan, now: &Plan) -> bool {
    let steps = |plan: &Plan| {
        let moves = plan.moves.iter().map(|moving| (moving.group, moving.step.name(), moving.bytes_sent));
        moves.collect::<Vec<_>>()
    };
    let states = |plan: &Plan| plan.members.iter().map(|member| (member.id, member.state)).collect::<Vec<_>>();
    before.epoch != now.epoch
        || before.moves_left != now.moves_left
        || before.bytes_left > now.bytes_left
        || steps(before) != steps(now)
        || states(before) != states(now)
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn plan(change: impl FnOnce(&mut serde_json::Value)) -> Plan {
        let member = |number: u32, state: &str| {
            json!({"id": format!("{number:016x}"), "name": format!("node-{number}"), "zone": "", "weight": 100,
                   "state": state, "replicas": 1, "leads": 1, "epoch": 13, "heard_ms": 5, "client_address": "h:1",
                   "peer_address": "h:2", "admin_address": "h:3"})
        };
        let gate = json!({"name": "move-slots", "member": null, "message": "4 moves are under way already"});
        let mut plan = json!({
            "epoch": 13, "settled": false, "moves_left": 30, "moves_under_way": 1, "bytes_left": 2048,
            "bytes_per_second": 1024, "seconds_left": 2,
            "moves": [
                {"group": 7, "partition": 6, "from": "0000000000000001", "to": "0000000000000002", "step": "copying",
                 "gate": null, "bytes": 1024, "bytes_sent": 512},
                {"group": 0, "partition": null, "from": null, "to": "0000000000000009", "step": "waiting", "gate": gate,
                 "bytes": 0, "bytes_sent": 0},
                {"group": 9, "partition": 8, "from": "0000000000000001", "to": null, "step": "waiting", "gate": gate,
                 "bytes": 0, "bytes_sent": 0},
            ],
            "members": [member(1, "leaving"), member(2, "joining")],
        });
        change(&mut plan);
        serde_json::from_value(plan).unwrap()
    }

    #[test]
    fn a_plan_shows_members_bytes_time_and_gates() {
        let lines = text(&plan(|_| {}), None, 2);
        assert_eq!(lines[0], "30 moves left, 1 in progress: 2.00 KiB to copy at 1.00 KiB/s, about 2 s left (epoch 13)");
        let words = |line: &str| line.split_whitespace().map(str::to_owned).collect::<Vec<_>>();
        assert_eq!(words(&lines[3]), ["6", "node-1", "node-2", "copying", "512", "B", "of", "1.00", "KiB"]);
        assert_eq!(words(&lines[4]), ["map", "-", "0000000000000009", "waiting", "-", "move-slots"]);
        assert_eq!(lines[5], "… and 28 more");
        assert_eq!(lines.last().unwrap(), "2 moves wait: 4 moves are under way already");
    }

    #[test]
    fn members_with_the_same_name_are_shown_with_their_ids() {
        let replaced = plan(|plan| plan["members"][1]["name"] = json!("node-1"));
        let lines = text(&replaced, None, 1);
        assert!(lines[3].contains("node-1 (0000000000000001)  node-1 (0000000000000002)"), "{}", lines[3]);
    }

    #[test]
    fn a_blocked_plan_shows_the_reason() {
        let idle = |plan: &mut serde_json::Value| plan["moves_under_way"] = json!(0);
        assert_eq!(progress_text(&plan(idle)), "about to start");
        let gated = plan(|plan| {
            idle(plan);
            plan["moves"][2]["gate"] =
                json!({"name": "no-quorum", "member": null, "message": "too few replicas respond"});
        });
        assert_eq!(progress_text(&gated), "1 move waits: too few replicas respond");
        let last = plan(|plan| (plan["moves_left"], plan["moves"]) = (json!(0), json!([])));
        assert_eq!(progress_text(&last), "node-1 is leaving, node-2 is joining");
        let settled = plan(|plan| (plan["settled"], plan["moves"]) = (json!(true), json!([])));
        assert_eq!(text(&settled, None, 9), ["settled: all replicas are in place (epoch 13)"]);
    }

    #[test]
    fn only_real_changes_count_as_progress() {
        let before = plan(|_| {});
        assert!(!has_progressed(&before, &before));
        assert!(!has_progressed(&before, &plan(|plan| plan["members"][0]["heard_ms"] = json!(900))));
        assert!(!has_progressed(&before, &plan(|plan| plan["seconds_left"] = json!(3))));
        assert!(has_progressed(&before, &plan(|plan| plan["moves"][0]["bytes_sent"] = json!(600))));
        assert!(has_progressed(&before, &plan(|plan| plan["moves"][0]["step"] = json!("switching"))));
        assert!(has_progressed(&before, &plan(|plan| plan["members"][1]["state"] = json!("active"))));
        assert!(has_progressed(&before, &plan(|plan| plan["epoch"] = json!(14))));
    }
}
