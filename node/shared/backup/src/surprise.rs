//! Finds the ways in which a restore may differ from the result that the user expects. This module does no I/O.

use std::fmt;

use jiff::SignedDuration;

use crate::error::Error;
use crate::model::{Listing, Point, Started, Target};
use crate::time::format_time;

/// A point may be this much older than the requested time, and a requested time this much ahead of the clock.
const TOLERANCE_MS: u64 = 30_000;

/// A fact that the user must know about a restore. Times are Unix times.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Surprise {
    /// No point is close to the requested time.
    Gap { requested_ms: u64, point_ms: u64, next_ms: Option<u64> },
    /// The requested time has not come yet.
    Future { requested_ms: u64, point_ms: u64 },
    /// An earlier state of the store has a later time than the point.
    LaterTime { latest_ms: u64 },
    /// A later backup fits the target, but is incomplete.
    Incomplete { name: String, time_ms: u64 },
    /// The restore could not read or write the record of its versions.
    NotRecorded(Error),
}

impl Listing {
    /// Returns the surprises of the point that was chosen for a target. `is_store_chosen`: the user has named a store.
    pub fn surprises(&self, target: &Target, is_store_chosen: bool, point: &Point, now_ms: u64) -> Vec<Surprise> {
        let (store, point_ms) = (&point.backup.moment.store, point.time_ms);
        let backups = self.complete.iter().map(|backup| (&backup.moment.store, backup.moment.time_ms));
        let chains = self.chains.iter().map(|it| (&it.store, it.last_time_ms));
        let own = backups.clone().chain(chains).filter(|(of, _)| *of == store);
        let latest_ms = own.map(|(_, time_ms)| time_ms).max().unwrap_or_default();
        let latest_ms = if *target == Target::Latest { latest_ms } else { self.latest_time_before(point) };
        let of_order = (latest_ms > point_ms + TOLERANCE_MS).then_some(Surprise::LaterTime { latest_ms });
        let of_time = match *target {
            Target::Name(_) => return Vec::new(),
            Target::Latest => None,
            Target::Time(requested_ms) if requested_ms > now_ms + TOLERANCE_MS => {
                Some(Surprise::Future { requested_ms, point_ms })
            }
            Target::Time(requested_ms) => (requested_ms > point_ms + TOLERANCE_MS).then(|| {
                let later = backups.filter(|(of, time_ms)| *of == store && *time_ms > requested_ms);
                Surprise::Gap { requested_ms, point_ms, next_ms: later.map(|(_, time_ms)| time_ms).min() }
            }),
        };
        let limit_ms = if let Target::Time(requested_ms) = *target { requested_ms } else { u64::MAX };
        let skipped = self.incomplete.iter().rfind(|Started { moment, .. }| {
            (moment.store == *store || !is_store_chosen) && moment.time_ms > point_ms && moment.time_ms <= limit_ms
        });
        of_time
            .into_iter()
            .chain(of_order)
            .chain(skipped.map(|it| Surprise::Incomplete { name: it.name.clone(), time_ms: it.moment.time_ms }))
            .collect()
    }

    /// Returns the latest time among the backups of the point's store that have lower versions.
    fn latest_time_before(&self, point: &Point) -> u64 {
        let (chosen, moments) = (&point.backup.moment, self.complete.iter().map(|backup| &backup.moment));
        let earlier = moments.filter(|moment| moment.store == chosen.store && moment.order() < chosen.order());
        earlier.map(|moment| moment.time_ms).max().unwrap_or_default()
    }
}

impl fmt::Display for Surprise {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Gap { requested_ms, point_ms, next_ms } => {
                let missing = SignedDuration::from_secs(((requested_ms - point_ms) / 1000).cast_signed());
                let [requested, point] = [*requested_ms, *point_ms].map(format_time);
                write!(
                    f,
                    "no point is close to {requested}: the chosen one lacks the writes of the {missing:#} after {point}"
                )?;
                next_ms.iter().try_for_each(|next_ms| write!(f, "; the next backup is at {}", format_time(*next_ms)))
            }
            Self::Future { requested_ms, point_ms } => {
                let [requested, point] = [*requested_ms, *point_ms].map(format_time);
                write!(
                    f,
                    "{requested} is in the future, so the state of {point} is used; check the date and the time zone"
                )
            }
            Self::LaterTime { latest_ms } => write!(
                f,
                "a point with lower versions has the later time {}, so a clock was wrong, or the store was reset to older \
                 volumes; list the backups, and choose one by its name",
                format_time(*latest_ms)
            ),
            Self::Incomplete { name, time_ms } => write!(
                f,
                "the later backup `{name}` of {} is incomplete, and is not used; it is still running, was interrupted, or has \
                 lost its manifest",
                format_time(*time_ms)
            ),
            Self::NotRecorded(error) => write!(
                f,
                "the restore is not recorded, so a later restore with a wrong clock could repeat its versions: {error}"
            ),
        }
    }
}
