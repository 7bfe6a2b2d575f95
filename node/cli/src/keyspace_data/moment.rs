//! Finds the revision for `--revision` and `--time`.
//!
//! Members record only some revisions with their times. So a time lies between two recorded revisions:
//!
//! ```text
//!  ──────┤ earlier ├──────── --time ────────┤ later ├──────
//!                  └── revisions whose times are unknown ──┘
//! ```
//!
//! The command reads the earlier one. That is exact unless one of its keys has changed up to the later one, and it then warns.

use std::time::{SystemTime, UNIX_EPOCH};

use annulus_api::timeline::Revisions;
use annulus_command::eprintln;
use annulus_command::exit::Failure;
use annulus_command::output;
use annulus_command::time::Time;
use annulus_etcd_client::reader::{Range, Update};

use super::keyspace::Keyspace;
use crate::args::Source;

/// The state that a command reads.
pub(super) struct Moment {
    /// 0 is the current one.
    pub(super) revision: i64,
    /// With `--time`: whether the keys are known to have had this state.
    pub(super) is_exact: Option<bool>,
}

/// The revisions that can have been the newest one at a time.
#[derive(Debug, PartialEq, Eq)]
struct Candidates {
    first: u64,
    last: u64,
}

/// Chooses the revision for the keys of `range`, and reports a choice by time on stderr.
pub(super) async fn choose(keyspace: &Keyspace, source: &Source, range: &Range) -> Result<Moment, Failure> {
    let Some(time) = &source.time else { return Ok(Moment { revision: source.revision.unwrap_or(0), is_exact: None }) };
    if SystemTime::now().duration_since(UNIX_EPOCH).is_ok_and(|now| now.as_millis() < u128::from(time.unix_ms())) {
        return Err(Failure::Usage(format!("--time is {time}, which is in the future")));
    }
    time.report();
    let revisions = keyspace.revisions().await?;
    let Candidates { first, last } =
        candidates(&revisions, time.unix_ms()).ok_or_else(|| too_old(keyspace, &revisions, time))?;
    let revision = first.max(revisions.compacted_revision);
    let doubt = if revision > first {
        Some("the revisions just before it are compacted".to_owned())
    } else {
        first_change(keyspace, range, first.cast_signed(), last.cast_signed())
            .await?
            .map(|change| format!("{change} was written {}", interval(&revisions, first + 1, last)))
    };
    match &doubt {
        None => eprintln!("annulus: reading revision {revision}, which was current at {time}"),
        Some(doubt) => eprintln!(
            "annulus: warning: reading revision {revision}, but the state of {time} is not certain: {doubt}.\n  \
             `annulus get KEY --keyspace {} --history` lists the changes.",
            keyspace.name
        ),
    }
    Ok(Moment { revision: revision.cast_signed(), is_exact: Some(doubt.is_none()) })
}

/// Returns `None` if the time is before the records, or if all its candidates are compacted.
fn candidates(revisions: &Revisions, time_ms: u64) -> Option<Candidates> {
    let earlier = revisions.at(time_ms)?;
    let later = revisions.seen.iter().map(|seen| seen.revision).find(|revision| *revision > earlier.revision);
    let last = if time_ms <= earlier.last_ms { earlier.revision } else { later.unwrap_or(revisions.revision) };
    (last >= revisions.compacted_revision).then_some(Candidates { first: earlier.revision, last })
}

fn too_old(keyspace: &Keyspace, revisions: &Revisions, time: &Time) -> Failure {
    let oldest = revisions.seen.iter().find(|seen| seen.revision >= revisions.compacted_revision);
    let oldest = oldest.map(|seen| format!("; the oldest time that can be read is {}", date(seen.first_ms + 999)));
    let cause = if revisions.at(time.unix_ms()).is_some() {
        format!("the revision of {time} is compacted")
    } else {
        format!("{time} is before the first time that the members have recorded for the keyspace `{}`", keyspace.name)
    };
    keyspace.compacted(&(cause + &oldest.unwrap_or_default()))
}

/// Describes the first change of a range in the revisions after `after`, up to `last`.
async fn first_change(keyspace: &Keyspace, range: &Range, after: i64, last: i64) -> Result<Option<String>, Failure> {
    if after >= last {
        return Ok(None);
    }
    let mut changes = keyspace.explain(keyspace.reader.changes(range, Some(after)).await).await?;
    loop {
        let Update::Events { events, revision } = keyspace.explain(changes.next().await).await? else {
            return Err(keyspace.compacted("the revision is compacted"));
        };
        let first = events.into_iter().find_map(|event| event.kv).filter(|item| item.mod_revision <= last);
        if first.is_some() || revision >= last {
            return Ok(first
                .map(|item| format!("a change of `{}` in revision {}", output::name(&item.key), item.mod_revision)));
        }
    }
}

/// Describes the time in which the revisions from `first` to `last` were written.
pub(super) fn interval(revisions: &Revisions, first: u64, last: u64) -> String {
    // Both ends are rounded outwards.
    match (revisions.written(first).0.map(date), revisions.written(last).1.map(|time_ms| date(time_ms + 999))) {
        (Some(after), Some(before)) => format!("between {after} and {before}"),
        (Some(after), None) => format!("after {after}"),
        (None, Some(before)) => format!("before {before}"),
        (None, None) => "at an unknown time".to_owned(),
    }
}

fn date(time_ms: u64) -> String {
    output::date((time_ms / 1000).cast_signed())
}

#[cfg(test)]
mod tests {
    use annulus_api::timeline::SeenRevision;

    use super::*;

    fn revisions(compacted_revision: u64) -> Revisions {
        let seen = [(5, 1000, 2500), (9, 4200, 5000)];
        let seen = seen.map(|(revision, first_ms, last_ms)| SeenRevision { revision, first_ms, last_ms }).into();
        Revisions { revision: 12, compacted_revision, seen, ..Revisions::default() }
    }

    #[test]
    fn a_time_between_two_records_has_several_candidates() {
        for (compacted, time_ms, expected) in [
            (0, 999, None),
            (0, 2500, Some((5, 5))),
            (0, 2501, Some((5, 9))),
            (0, 5001, Some((9, 12))),
            (6, 2500, None),
            (9, 2501, Some((5, 9))),
            (10, 2501, None),
        ] {
            let expected = expected.map(|(first, last)| Candidates { first, last });
            assert_eq!(candidates(&revisions(compacted), time_ms), expected, "{compacted} {time_ms}");
        }
    }

    #[test]
    fn an_interval_is_never_narrower_than_the_records() {
        let texts =
            [5, 6, 10].map(|revision| interval(&revisions(0), revision, revision).replace("1970-01-01T00:00:", ""));
        assert_eq!(texts, ["before 01Z", "between 02Z and 05Z", "after 05Z"]);
    }
}
