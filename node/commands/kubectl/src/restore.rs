//! `kube restore`: creates a StorageCluster with `spec.restore`, and waits until it is available.

use annulus_command::eprintln;
use annulus_command::exit::Failure;
use annulus_crds::backup::phases;
use annulus_crds::{StorageBackup, StorageBackupSchedule, StorageCluster};
use serde_json::{Value, json};

use crate::args::Restore;
use crate::backup::{get, manifest, post, require, text, wait};
use crate::connect::Server;

/// Creates the store.
pub(crate) async fn run(server: &Server, arguments: &Restore) -> Result<(), Failure> {
    let (source, restore) = if let Some(name) = &arguments.backup {
        let backup = require::<StorageBackup>(server, name).await?;
        if text(&backup, "/status/phase") != phases::COMPLETED {
            let remedy = "`kubectl annulus backups` lists the others. Nothing was changed.";
            return Err(Failure::Refused(format!("StorageBackup `{name}` is not Completed. {remedy}")));
        }
        (backup, json!({"backup": name}))
    } else {
        let schedule =
            require::<StorageBackupSchedule>(server, arguments.schedule.as_deref().unwrap_or_default()).await?;
        let mut restore = json!({"source": schedule["spec"]["destination"]});
        if let Some(time) = &arguments.time {
            time.report();
            restore["time"] = json!(time.to_string());
        }
        if let Some(store) = &arguments.store {
            restore["store"] = json!(store);
        }
        (schedule, restore)
    };
    let original = get::<StorageCluster>(server, text(&source, "/spec/cluster")).await?;
    let spec = spec(original.map(|mut cluster| cluster["spec"].take()), restore, arguments);
    let manifest = manifest::<StorageCluster>(&json!({"name": arguments.name}), &spec);
    if arguments.dry_run {
        println!("{manifest:#}");
        return Ok(());
    }
    let name = post::<StorageCluster>(server, &manifest).await?;
    eprintln!("created StorageCluster {name}");
    if text(&spec, "/security/clients") == "Authenticated" {
        eprintln!("its clients need a StorageAccess with `cluster: {name}`");
    }
    if !arguments.wait.no_wait {
        let cluster = wait::<StorageCluster>(server, &name, arguments.wait.timeout, progress).await?;
        eprintln!("{}", text(&cluster, "/status/restore/message"));
    }
    Ok(())
}

/// Copies the spec of the original store. Without it, clients must authenticate, because the data may have been protected.
fn spec(original: Option<Value>, restore: Value, arguments: &Restore) -> Value {
    let mut spec = original.unwrap_or_else(|| json!({"security": {"clients": "Authenticated"}}));
    if let Some(fields) = spec.as_object_mut() {
        let own = ["finalBackup", "paused", "hibernate", "deletionProtection", "standby", "handOver", "alias"];
        fields.retain(|field, _| !own.contains(&field.as_str()));
    }
    spec["restore"] = restore;
    spec["volumeRetention"]["adopt"] = json!("Never");
    if let Some(replicas) = arguments.replicas {
        let largest_odd = replicas - (replicas + 1) % 2;
        spec["replicationFactor"] = json!(spec["replicationFactor"].as_u64().unwrap_or(3).min(largest_odd.into()));
        spec["replicas"] = json!(replicas);
    }
    if let Some(size) = &arguments.size {
        spec["storage"]["size"] = json!(size);
    }
    if arguments.open {
        spec["security"]["clients"] = json!("Open");
    }
    spec
}

fn progress(cluster: &Value) -> Result<Option<String>, String> {
    if cluster["spec"]["restore"].is_null() {
        return Err(
            "the API server dropped spec.restore, so the new store is empty: delete it, and upgrade the chart \
                    annulus-crds"
                .to_owned(),
        );
    }
    let mut conditions = cluster["status"]["conditions"].as_array().into_iter().flatten();
    let is_available = conditions.any(|it| it["type"] == "Available" && it["status"] == "True");
    let (message, plan) = (text(cluster, "/status/restore/message"), text(cluster, "/status/plan/message"));
    match text(cluster, "/status/restore/phase") {
        phases::COMPLETED if is_available => Ok(None),
        phases::FAILED | phases::SKIPPED => Err(message.to_owned()),
        "" => Ok(Some("waiting for the operator".to_owned())),
        phases::PENDING if !plan.is_empty() => Ok(Some(plan.to_owned())),
        phases::COMPLETED => Ok(Some("waiting until the store is available".to_owned())),
        phase => Ok(Some(format!("{phase}: {message}"))),
    }
}
