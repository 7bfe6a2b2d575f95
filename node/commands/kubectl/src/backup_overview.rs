//! The last backup of a store, its last archived point and the problems of its schedules, for `kube status`.

use annulus_crds::backup::phases;
use annulus_crds::{StorageBackup, StorageBackupSchedule};
use k8s_openapi::jiff::Timestamp;
use serde::Serialize;
use serde_json::Value;

use crate::backup::{list, text};
use crate::cluster::Cluster;
use crate::connect::Server;
use crate::operator::ago;

/// The backup resources that name one store.
#[derive(Debug, Clone, Default, PartialEq, Serialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct Overview {
    last_backup: Option<LastBackup>,
    /// Time of the newest point of this store that a continuous schedule has archived. It can be a minute behind.
    #[serde(skip_serializing_if = "Option::is_none")]
    last_point: Option<String>,
    /// One sentence for each schedule that archives, or has a problem.
    schedules: Vec<String>,
}

#[derive(Debug, Clone, PartialEq, Serialize)]
struct LastBackup {
    name: String,
    time: String,
    /// The backup is of an earlier store with the same name.
    is_of_earlier_store: bool,
}

impl Overview {
    /// Returns `None` if the resources can't be listed.
    pub(crate) async fn of(server: &Server, cluster: &Cluster) -> Option<Self> {
        let store_id = cluster.status.as_ref().and_then(|status| status.cluster_id.as_deref());
        let (backups, schedules) = tokio::join!(
            list::<StorageBackup>(server, Some(&cluster.name)),
            list::<StorageBackupSchedule>(server, Some(&cluster.name))
        );
        Some(Self::new(&backups.ok()?, &schedules.ok()?, store_id))
    }

    fn new(backups: &[Value], schedules: &[Value], store_id: Option<&str>) -> Self {
        let complete = backups.iter().filter(|backup| text(backup, "/status/phase") == phases::COMPLETED);
        let last_backup =
            complete.max_by_key(|backup| text(backup, "/metadata/creationTimestamp")).map(|backup| LastBackup {
                name: text(backup, "/metadata/name").to_owned(),
                time: text(backup, "/status/time").to_owned(),
                is_of_earlier_store: store_id
                    .zip(backup["status"]["clusterId"].as_str())
                    .is_some_and(|(now, then)| now != then),
            });
        let describe = |schedule: &Value| {
            let (name, message) = (text(schedule, "/metadata/name"), text(schedule, "/status/message"));
            let mut conditions = schedule["status"]["conditions"].as_array().into_iter().flatten();
            let is_archiving = conditions.any(|it| it["type"] == "Archiving" && it["status"] == "True");
            match message {
                "" => is_archiving.then(|| format!("schedule {name} archives all changes")),
                _ => Some(format!("schedule {name}: {}", message.replace('\n', " "))),
            }
        };
        let periods = schedules.iter().flat_map(|it| it["status"]["periods"].as_array().into_iter().flatten());
        let own = periods.filter(|period| Some(text(period, "/store")) == store_id);
        let last_point =
            own.map(|period| text(period, "/to")).max_by_key(|time| time.parse::<Timestamp>().ok()).map(str::to_owned);
        Self { last_backup, last_point, schedules: schedules.iter().filter_map(describe).collect() }
    }

    pub(crate) fn lines(&self, now: Timestamp) -> Vec<String> {
        let as_of = |time: &str| format!("as of {time}{}", time.parse().map(|time| ago(time, now)).unwrap_or_default());
        let backup = match (&self.last_backup, &self.last_point) {
            (Some(LastBackup { name, time, is_of_earlier_store: false }), _) => {
                Some(format!("{name}, {}", as_of(time)))
            }
            // An archive has its own full backups, which are not resources.
            (_, Some(_)) => None,
            (Some(LastBackup { name, time, .. }), None) => {
                Some(format!("none of this store; an earlier store of this name has {name}, {}", as_of(time)))
            }
            (None, None) => Some("none known to the operator".to_owned()),
        };
        let backup = backup.map(|backup| format!("last backup: {backup}"));
        let point = self.last_point.as_deref().map(|time| format!("last archived point: {}", as_of(time)));
        backup.into_iter().chain(point).chain(self.schedules.iter().cloned()).collect()
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn the_last_complete_backup_and_the_problem_of_a_schedule_are_shown() {
        let backup = |name: &str, phase: &str, time: &str| json!({"metadata": {"name": name, "creationTimestamp": time}, "status": {"phase": phase, "time": time, "clusterId": "1"}});
        let backups = [
            backup("new", "Completed", "2026-01-02T00:00:00Z"),
            backup("failed", "Failed", "2026-01-03T00:00:00Z"),
            backup("old", "Completed", "2026-01-01T00:00:00Z"),
        ];
        let schedule = json!({"metadata": {"name": "nightly"}, "status": {"message": "the last backup failed"}});
        let now = "2026-01-03T06:00:00Z".parse().unwrap();
        assert_eq!(
            Overview::new(&backups, &[schedule], Some("1")).lines(now),
            ["last backup: new, as of 2026-01-02T00:00:00Z (30 h ago)", "schedule nightly: the last backup failed"]
        );
        assert_eq!(Overview::new(&[], &[], None).lines(now), ["last backup: none known to the operator"]);
        assert!(Overview::new(&backups, &[], Some("2")).lines(now)[0].contains("none of this store"));
    }

    #[test]
    fn an_archive_counts_as_a_backup_of_its_own_store() {
        let period = |store: &str, to: &str| json!({"store": store, "from": "2026-01-01T00:00:00Z", "to": to});
        let periods = [
            period("1", "2026-01-02T00:00:00.000Z"),
            period("1", "2026-01-02T05:00:00Z"),
            period("2", "2026-01-03T00:00:00Z"),
        ];
        let schedules = [json!({"metadata": {"name": "nightly"}, "status": {"periods": periods}})];
        let lines = |store| Overview::new(&[], &schedules, Some(store)).lines("2026-01-03T06:00:00Z".parse().unwrap());
        assert_eq!(lines("1"), ["last archived point: as of 2026-01-02T05:00:00Z (25 h ago)"]);
        assert_eq!(lines("3"), ["last backup: none known to the operator"]);
    }
}
