//! `kube backup` and `kube backups`: create a StorageBackup and wait for it, and list backups and schedules.
//!
//! Resources are read as JSON, so that this program also works with those of a newer version.

use std::time::Duration;

use annulus_command::eprintln;
use annulus_command::exit::Failure;
use annulus_command::output::{self, Format};
use annulus_crds::backup::phases;
use annulus_crds::{StorageBackup, StorageBackupSchedule};
use k8s_openapi::jiff::Timestamp;
use kube::Resource;
use kube::api::{Api, ListParams, PostParams};
use kube::core::{ApiResource, DynamicObject};
use serde_json::{Value, json};
use tokio::time::{Instant, sleep};

use crate::args::{Backup, Backups};
use crate::connect::{self, ApiError, MANAGER, Server};

const POLL_INTERVAL: Duration = Duration::from_millis(500);

/// Creates a backup, and prints its name when it is complete.
pub(crate) async fn create(server: &Server, arguments: &Backup) -> Result<(), Failure> {
    let cluster = server.cluster(arguments.selection.cluster.as_deref()).await?.name;
    let destination = match &arguments.to {
        Some(url) => json!({
            "url": url, "credentialsSecret": arguments.credentials_secret, "encryptionSecret": arguments.encryption_secret,
        }),
        None => {
            let schedules = list::<StorageBackupSchedule>(server, Some(&cluster)).await?;
            choose_schedule(schedules, arguments.schedule.as_deref(), &cluster)?["spec"]["destination"].take()
        }
    };
    let metadata = match &arguments.name {
        Some(name) => json!({"name": name}),
        None => json!({"generateName": format!("{cluster}-")}),
    };
    let spec = json!({"cluster": cluster, "destination": destination});
    let name = post::<StorageBackup>(server, &manifest::<StorageBackup>(&metadata, &spec)).await?;
    eprintln!("created StorageBackup {name}");
    if !arguments.wait.no_wait {
        let progress = |backup: &Value| match text(backup, "/status/phase") {
            phases::COMPLETED => Ok(None),
            phases::FAILED | phases::DELETING => Err(format!("the backup failed: {}", text(backup, "/status/message"))),
            "" => Ok(Some("waiting for the operator".to_owned())),
            phase => Ok(Some(format!("{phase}: {}", text(backup, "/status/message")))),
        };
        let status = &wait::<StorageBackup>(server, &name, arguments.wait.timeout, progress).await?["status"];
        eprintln!(
            "complete: {} keys, {}, as of {}",
            cell(&status["keys"]),
            cell(&status["size"]),
            cell(&status["time"])
        );
    }
    println!("{name}");
    Ok(())
}

fn choose_schedule(mut schedules: Vec<Value>, name: Option<&str>, cluster: &str) -> Result<Value, Failure> {
    schedules.retain(|schedule| name.is_none_or(|name| text(schedule, "/metadata/name") == name));
    let names = Vec::from_iter(schedules.iter().map(|schedule| text(schedule, "/metadata/name"))).join(", ");
    let problem = match (schedules.pop(), schedules.is_empty()) {
        (Some(schedule), true) => return Ok(schedule),
        (Some(_), false) => format!("several schedules ({names}): choose one with --schedule"),
        (None, _) => {
            let name = name.map(|name| format!(" `{name}`")).unwrap_or_default();
            format!("no StorageBackupSchedule{name}: set the destination with --to")
        }
    };
    Err(Failure::Usage(format!("StorageCluster {cluster} has {problem}. Nothing was changed.")))
}

/// Lists the backups, the oldest first, and then the schedules and their periods.
pub(crate) async fn show(server: &Server, arguments: &Backups) -> Result<(), Failure> {
    let cluster = arguments.cluster.as_deref();
    let mut backups = list::<StorageBackup>(server, cluster).await?;
    let schedules = list::<StorageBackupSchedule>(server, cluster).await?;
    backups.sort_by_key(|backup| text(backup, "/metadata/creationTimestamp").to_owned());
    if arguments.output == Format::Json {
        println!("{}", json!({"backups": backups, "schedules": schedules}));
        return Ok(());
    }
    if backups.is_empty() {
        eprintln!("there is no StorageBackup in namespace `{}`", server.namespace);
    }
    let backups =
        table(&backups, "BACKUP", [("STATUS", "phase"), ("TIME", "time"), ("KEYS", "keys"), ("SIZE", "size")]);
    let periods = periods(&schedules);
    let columns = [("LAST SUCCESS", "lastSuccessAt"), ("NEXT", "nextBackupAt"), ("SKIPPED", "skippedRuns")];
    let schedules = table(&schedules, "SCHEDULE", columns);
    print!("{}", Vec::from_iter(backups.into_iter().chain(schedules).chain(periods)).join("\n"));
    Ok(())
}

/// Formats the periods that can be restored to any time, each with the gap since the previous one of its store.
fn periods(schedules: &[Value]) -> Option<String> {
    let time = |period: &Value, pointer| text(period, pointer).parse::<Timestamp>().ok();
    let mut rows = Vec::new();
    for schedule in schedules {
        let periods = schedule["status"]["periods"].as_array().map_or(&[][..], Vec::as_slice);
        for (place, period) in periods.iter().enumerate() {
            let earlier = periods[..place].iter().filter(|it| it["store"] == period["store"]);
            let gap = earlier.filter_map(|it| time(it, "/to")).max().zip(time(period, "/from"));
            let gap = gap.and_then(|(end, start)| Duration::try_from(start.duration_since(end)).ok());
            let store = output::escape_line(format!("{:.8}", text(period, "/store")).as_bytes());
            let (from, to, gap) =
                (cell(&period["from"]), cell(&period["to"]), gap.map_or("-".to_owned(), output::span));
            rows.push(vec![cell(&schedule["metadata"]["name"]), store, from, to, gap]);
        }
    }
    let lines = output::table(&["ARCHIVE", "STORE", "RESTORABLE FROM", "TO", "GAP BEFORE"], &[], &rows);
    (!rows.is_empty()).then(|| lines.join("\n") + "\n")
}

/// Formats the name, the store, these fields of the status, and the message of each resource.
fn table<const N: usize>(resources: &[Value], kind: &str, columns: [(&str, &str); N]) -> Option<String> {
    let head = [kind, "CLUSTER"].into_iter().chain(columns.map(|(title, _)| title)).chain(["MESSAGE"]);
    let row = |resource: &Value| {
        let names = [&resource["metadata"]["name"], &resource["spec"]["cluster"]];
        let cells = names.into_iter().chain(columns.map(|(_, field)| &resource["status"][field])).map(cell);
        cells.chain([text(resource, "/status/message").replace('\n', " ")]).collect()
    };
    let lines = output::table(&Vec::from_iter(head), &[], &Vec::from_iter(resources.iter().map(row)));
    (!resources.is_empty()).then(|| lines.join("\n") + "\n")
}

fn cell(value: &Value) -> String {
    match value {
        Value::Null => "-".to_owned(),
        Value::String(text) => text.clone(),
        other => other.to_string(),
    }
}

/// Returns the string at a JSON pointer, or an empty string.
pub(crate) fn text<'a>(value: &'a Value, pointer: &str) -> &'a str {
    value.pointer(pointer).and_then(Value::as_str).unwrap_or_default()
}

fn api<K: Resource<DynamicType = ()>>(server: &Server) -> Api<DynamicObject> {
    Api::namespaced_with(server.client.clone(), &server.namespace, &ApiResource::erase::<K>(&()))
}

/// Lists the resources of one store, or of all.
pub(crate) async fn list<K: Resource<DynamicType = ()>>(
    server: &Server,
    cluster: Option<&str>,
) -> Result<Vec<Value>, Failure> {
    let listed = connect::list(api::<K>(server), &ListParams::default()).await.map_err(|error| match error {
        ApiError::Failed(kube::Error::Api(status)) if status.code == 404 => Failure::Refused(format!(
            "the custom resource {} is not installed in this cluster: upgrade the chart annulus-crds.",
            K::kind(&())
        )),
        error => server.failure(&format!("list {}", K::plural(&())), error),
    })?;
    let resources = listed.iter().map(|resource| json!(resource));
    Ok(resources.filter(|resource| cluster.is_none_or(|name| text(resource, "/spec/cluster") == name)).collect())
}

/// Reads a resource that may not exist.
pub(crate) async fn get<K: Resource<DynamicType = ()>>(server: &Server, name: &str) -> Result<Option<Value>, Failure> {
    let read = server.read(&format!("read the {}", K::kind(&())), connect::find(api::<K>(server), name)).await?;
    Ok(read.map(|resource| json!(resource)))
}

/// Reads a resource that must exist.
pub(crate) async fn require<K: Resource<DynamicType = ()>>(server: &Server, name: &str) -> Result<Value, Failure> {
    let missing = || format!("there is no {} `{name}` in namespace `{}`.", K::kind(&()), server.namespace);
    get::<K>(server, name).await?.ok_or_else(|| Failure::Refused(missing()))
}

pub(crate) fn manifest<K: Resource<DynamicType = ()>>(metadata: &Value, spec: &Value) -> Value {
    json!({"apiVersion": K::api_version(&()), "kind": K::kind(&()), "metadata": metadata, "spec": spec})
}

/// Creates a resource, and returns its name.
pub(crate) async fn post<K: Resource<DynamicType = ()>>(server: &Server, manifest: &Value) -> Result<String, Failure> {
    let (api, kind) = (api::<K>(server), K::kind(&()));
    let object: DynamicObject = serde_json::from_value(manifest.clone()).expect("a manifest is an object");
    let parameters = PostParams { field_manager: Some(MANAGER.to_owned()), ..PostParams::default() };
    let request = async {
        match api.create(&parameters, &object).await {
            Err(kube::Error::Api(status)) if status.is_already_exists() => Ok(None),
            created => created.map(|created| created.metadata.name),
        }
    };
    server.write(&format!("create the {kind}"), request).await?.ok_or_else(|| {
        let name = text(manifest, "/metadata/name");
        Failure::Refused(format!("{kind} `{name}` already exists: choose another name. Nothing was changed."))
    })
}

/// Polls a resource until `progress` returns `None` or an error. Prints each new progress text.
pub(crate) async fn wait<K: Resource<DynamicType = ()>>(
    server: &Server,
    name: &str,
    timeout: Duration,
    progress: impl Fn(&Value) -> Result<Option<String>, String>,
) -> Result<Value, Failure> {
    let (began, mut shown) = (Instant::now(), String::new());
    loop {
        let now = match require::<K>(server, name).await {
            Ok(resource) => match progress(&resource).map_err(Failure::Refused)? {
                Some(text) => text,
                None => return Ok(resource),
            },
            // Keep polling: the API server may recover.
            Err(Failure::Unavailable(reason)) => reason,
            Err(failure) => return Err(failure),
        };
        if began.elapsed() >= timeout {
            return Err(Failure::Unavailable(format!(
                "not finished after {} s: {now}.\n  The operator continues: see `kubectl describe {} {name}`.",
                timeout.as_secs(),
                K::kind(&()).to_lowercase()
            )));
        }
        if now != shown {
            eprintln!("{now}");
            shown = now;
        }
        sleep(POLL_INTERVAL).await;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_period_has_the_gap_since_the_previous_one_of_its_store() {
        let period = |store: &str, from: &str, to: &str| json!({"store": store, "from": format!("2026-01-01T{from}:00Z"), "to": format!("2026-01-01T{to}:00Z")});
        let listed = [period("a", "01:00", "02:00"), period("a", "02:04", "03:00"), period("b", "04:00", "05:00")];
        let table = periods(&[json!({"metadata": {"name": "nightly"}, "status": {"periods": listed}})]).unwrap();
        let gaps = Vec::from_iter(table.lines().skip(1).filter_map(|line| line.rsplit("  ").next()));
        assert_eq!(gaps, ["-", "4 min", "-"], "{table}");
    }
}
