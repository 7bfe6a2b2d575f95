//! The faults of members and links, as both status commands report them.

use annulus_client::{Fault, MemberId, Ring};

use crate::troubleshooting;

/// Returns a line for each fault, and a link to the remedies. Empty without faults.
pub fn lines(faults: &[Fault]) -> Vec<String> {
    let line = |fault: &Fault| {
        let ended = if fault.probation_ms.is_some() { " (ended)" } else { "" };
        format!("{}{ended}: {}", fault.cause, fault.message)
    };
    let link = (!faults.is_empty()).then(|| troubleshooting::link(troubleshooting::FAULTS));
    let warning = faults
        .iter()
        .any(Fault::is_hung_disk)
        .then(|| "A member with a hung disk counts as failed. Keep all other members running.".to_owned());
    faults.iter().map(line).chain(warning).chain(link).collect()
}

/// Describes the partitions that need a hung disk for their majority. They can have a leader, but commit nothing.
pub fn blocked_writes(ring: &Ring, faults: &[Fault], down: &[MemberId]) -> Option<String> {
    let hung: Vec<&Fault> = faults.iter().filter(|fault| fault.is_hung_disk()).collect();
    let is_hung = |id: &MemberId| hung.iter().any(|fault| fault.member == *id);
    let is_blocked = |replicas: &[MemberId]| {
        let working = replicas.iter().filter(|id| !is_hung(id) && !down.contains(id)).count();
        replicas.iter().any(is_hung) && 2 * working <= replicas.len()
    };
    let partitions = match ring.assignments().iter().filter(|it| is_blocked(&it.replicas)).count() {
        0 => return None,
        1 => "1 partition has".to_owned(),
        count => format!("{count} partitions have"),
    };
    let names = Vec::from_iter(hung.iter().map(|fault| fault.name.as_str())).join(", ");
    Some(format!(
        "{partitions} no majority with working disks, so keys there can't be written now. Hung disks: {names}"
    ))
}
