//! Chooses the backups of a schedule that have expired. Pure.
//!
//! # Why each store id is counted separately
//!
//! A store that was deleted and created again can be empty. Its backups must not displace those of the earlier store.

use std::collections::BTreeMap;

use annulus_crds::StorageBackup;
use annulus_crds::storage_backup_schedule::Retention;

use super::backup::is_deleting;
use super::report::seconds;

/// Number of failed backups that are kept until a backup succeeds.
const MAX_FAILED: usize = 3;

/// Parses `maxAge`. An invalid value is no limit.
fn max_age_s(retention: &Retention) -> Option<i64> {
    let text = retention.max_age.as_deref()?;
    let (number, unit_s) = text.strip_suffix('h').zip(Some(3600)).or(text.strip_suffix('d').zip(Some(86_400)))?;
    number.parse::<i64>().ok().filter(|number| *number > 0)?.checked_mul(unit_s)
}

/// Returns the time of a complete backup's content, or the time of a failure.
///
/// The API server dates the creation, the Job the content, and the operator the end. The one in the middle is right even if
/// one of these clocks was wrong.
pub(super) fn time_s(backup: &StorageBackup) -> Option<i64> {
    let status = backup.status.as_ref()?;
    let (content_s, finished_s) = (seconds(status.time.as_deref()), seconds(status.finished_at.as_deref()));
    let created_s = backup.metadata.creation_timestamp.as_ref().map(|time| time.0.as_second());
    let (Some(content_s), Some(finished_s), Some(created_s)) = (content_s, finished_s, created_s) else {
        return content_s.or(finished_s);
    };
    Some(content_s.clamp(created_s.min(finished_s), created_s.max(finished_s)))
}

/// Returns the expired backups, the oldest first.
pub(super) fn expired<'a>(retention: &Retention, backups: &[&'a StorageBackup], now_s: i64) -> Vec<&'a StorageBackup> {
    let remaining = backups.iter().filter(|backup| !is_deleting(backup));
    let mut finished: Vec<_> = remaining
        .filter_map(|backup| backup.status.as_ref().and_then(|status| Some((time_s(backup)?, status, *backup))))
        .collect();
    finished.sort_by_key(|(time_s, _, backup)| std::cmp::Reverse((*time_s, &backup.metadata.name)));
    let max_count = retention.count.and_then(|count| usize::try_from(count).ok()).unwrap_or(usize::MAX);
    let (mut complete, mut failed, mut expired) = (BTreeMap::new(), 0, Vec::new());
    for (time_s, status, backup) in finished {
        let is_expired = if status.is_complete() {
            let count: &mut usize = complete.entry(&status.cluster_id).or_default();
            *count += 1;
            *count > 1 && (*count > max_count || max_age_s(retention).is_some_and(|max_s| now_s - time_s > max_s))
        } else {
            failed += 1;
            failed > MAX_FAILED || !complete.is_empty()
        };
        if is_expired {
            expired.push(backup);
        }
    }
    expired.reverse();
    expired
}

#[cfg(test)]
mod tests {
    use kube::ResourceExt;
    use serde_json::{Value, json};

    use super::*;
    use crate::backups::report::time;

    /// Each letter is the backup of one day, and names its store. `-` is a failed backup. Returns the expired days.
    fn expired_days(retention: Value, history: &str) -> String {
        let backup = |(day, store): (i64, char)| {
            let complete = json!({
                "type": "Complete", "status": if store == '-' { "False" } else { "True" },
                "reason": "", "message": "", "lastTransitionTime": time(0),
            });
            let status = json!({"finishedAt": time(day * 86_400), "clusterId": store, "conditions": [complete]});
            let status = Some(serde_json::from_value(status).unwrap());
            StorageBackup { status, ..StorageBackup::new(&day.to_string(), Default::default()) }
        };
        let backups: Vec<StorageBackup> = (0..).zip(history.chars()).map(backup).collect();
        let now_s = i64::try_from(backups.len()).unwrap() * 86_400;
        let expired = expired(&serde_json::from_value(retention).unwrap(), &Vec::from_iter(&backups), now_s);
        expired.iter().map(|backup| backup.name_any()).collect()
    }

    #[test]
    fn one_wrong_clock_does_not_change_the_age_of_a_backup() {
        let (now, year) = (1_900_000_000, 365 * 86_400);
        for [created, content, finished] in [[0, year, 0], [0, -year, 0], [year, 0, 0], [0, 0, -year], [0, 0, year]] {
            let backup = json!({
                "metadata": {"creationTimestamp": time(now + created)}, "spec": {"cluster": "a", "destination": {}},
                "status": {"time": time(now + content), "finishedAt": time(now + finished)},
            });
            assert_eq!(time_s(&serde_json::from_value(backup).unwrap()), Some(now));
        }
    }

    #[test]
    fn a_backup_expires_by_number_or_by_age() {
        assert_eq!(expired_days(json!({"count": 3}), "aaaaa"), "01");
        assert_eq!(expired_days(json!({"count": 3, "maxAge": "2d"}), "aaaaa"), "012");
        assert_eq!(expired_days(json!({"count": 5, "maxAge": "120h"}), "aaaaa"), "");
    }

    #[test]
    fn the_newest_complete_backup_of_each_store_never_expires() {
        assert_eq!(expired_days(json!({"maxAge": "1h"}), "aabb-"), "02");
    }

    #[test]
    fn backups_of_a_new_store_do_not_displace_those_of_the_earlier_one() {
        assert_eq!(expired_days(json!({"count": 2}), "aabbbb"), "23");
    }

    #[test]
    fn failed_backups_expire_after_a_success_or_three_more_failures() {
        assert_eq!(expired_days(json!({"count": 1}), "-a-"), "0");
        assert_eq!(expired_days(json!({"count": 1}), "a----"), "1");
    }
}
