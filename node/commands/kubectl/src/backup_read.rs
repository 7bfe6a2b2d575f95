//! `kube backup get` and `kube backup scan`: run `annulus backup get` or `scan` in a temporary pod.
//!
//! ```text
//! StorageBackup or schedule ─▶ create a pod that waits ─▶ exec: stdout, stderr, exit code ─▶ delete the pod
//! ```
//!
//! # Why a pod, and why exec
//!
//! The backups may be on a volume, or need Secrets or a cloud identity that only pods have. The log of a pod would cut long
//! output, and would copy the values to the cluster's log storage.

use std::ffi::OsStr;
use std::io::{self, IsTerminal, Write};
use std::time::Duration;

use annulus_command::exit::Failure;
use annulus_command::output::{self, Format, escape_line, span};
use annulus_command::{eprintln, input};
use annulus_crds::backup::phases;
use annulus_crds::{StorageBackup, StorageBackupSchedule, StorageCluster};
use k8s_openapi::api::core::v1::Pod;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::Status;
use kube::api::{Api, AttachParams, DeleteParams};
use serde_json::{Value, json};
use tokio::io::{AsyncRead, AsyncReadExt};
use tokio::signal::unix::{SignalKind, signal};
use tokio::time::{Instant, sleep};

use crate::args::Backup;
use crate::backup::{get, list, post, require, text};
use crate::backup_args::{ReadCommand, ReadOptions};
use crate::backup_pod::{self, CONTAINER, PROGRAM};
use crate::connect::{ApiError, Server, with_timeout};

const POLL_INTERVAL: Duration = Duration::from_millis(200);
/// After this time, the reason why the pod has not started is printed.
const QUIET_START: Duration = Duration::from_secs(10);
const START_TIMEOUT: Duration = Duration::from_secs(300);
/// Exit code of a command that was interrupted by a signal.
const INTERRUPTED: u8 = 130;
/// Exit code of an `annulus` that does not know a command.
const USAGE: i32 = 2;

/// Runs the command in a new pod, and deletes that pod. `outer` has the arguments before the subcommand.
pub(crate) async fn run(server: &Server, outer: &Backup, command: &ReadCommand) -> Result<(), Failure> {
    // clap could check this, but would then reject `--namespace` before the subcommand too.
    if outer.wait.no_wait
        || [&outer.selection.cluster, &outer.name, &outer.schedule, &outer.to].iter().any(|it| it.is_some())
    {
        let remedy = "write the options after it, and name a store with --cluster";
        return Err(Failure::Usage(format!(
            "the arguments before `get` or `scan` are those of a new backup: {remedy}."
        )));
    }
    let (ReadCommand::Get { options, .. } | ReadCommand::Scan { options, .. }) = command;
    if matches!(command, ReadCommand::Scan { prefix: None, .. }) {
        reject_store_named_scan(server).await?;
    }
    if let Some(time) = &options.time {
        time.report();
    }
    let source = source(server, options).await?;
    let manifest = backup_pod::manifest(&source, &store(server, &source, options).await?, options.timeout);
    let listen = |kind| signal(kind).map_err(|error| Failure::system("signal handlers can't be installed", &error));
    let (mut interrupt, mut terminate) = (listen(SignalKind::interrupt())?, listen(SignalKind::terminate())?);
    let name = post::<Pod>(server, &manifest).await?;
    let pods = Api::<Pod>::namespaced(server.client.clone(), &server.namespace);
    let read = async {
        until_running(server, &pods, &name).await?;
        let is_raw = matches!(command, ReadCommand::Get { .. }) && options.output == Format::Text;
        execute(server, &pods, &name, arguments(command, options, &source), is_raw).await
    };
    let result = tokio::select! {
        result = Box::pin(read) => result,
        () = sleep(options.timeout) => {
            Err(Failure::Unavailable(format!("not finished after {}; raise --timeout", span(options.timeout))))
        }
        _ = interrupt.recv() => Err(Failure::Code(INTERRUPTED)),
        _ = terminate.recv() => Err(Failure::Code(INTERRUPTED)),
    };
    if let Err(error) = with_timeout(pods.delete(&name, &DeleteParams::default())).await
        && !matches!(&error, ApiError::Failed(kube::Error::Api(status)) if status.code == 404)
    {
        eprintln!(
            "annulus: warning: the pod {name} was not deleted: {error}; delete it with `kubectl delete pod {name}`"
        );
    }
    result
}

/// In earlier releases, `backup scan` made a backup of the store `scan`. A script must not lose its backups silently.
async fn reject_store_named_scan(server: &Server) -> Result<(), Failure> {
    match get::<StorageCluster>(server, "scan").await {
        Ok(Some(_)) => Err(Failure::Usage(
            "a StorageCluster has the name `scan`: write `backup -- scan` to back it up, or `backup scan \"\"` to list all \
             keys of a backup. Nothing was changed."
                .to_owned(),
        )),
        _ => Ok(()),
    }
}

/// Returns the StorageBackup or the schedule whose destination is read.
async fn source(server: &Server, options: &ReadOptions) -> Result<Value, Failure> {
    if let Some(name) = &options.backup {
        let backup = require::<StorageBackup>(server, name).await?;
        if text(&backup, "/status/phase") != phases::COMPLETED {
            let remedy = "`kubectl annulus backups` lists the others.";
            return Err(Failure::Refused(format!("StorageBackup `{name}` is not Completed. {remedy}")));
        }
        return Ok(backup);
    }
    if let Some(name) = &options.schedule {
        return require::<StorageBackupSchedule>(server, name).await;
    }
    let schedules = list::<StorageBackupSchedule>(server, options.cluster.as_deref()).await?;
    let problem = match <[Value; 1]>::try_from(schedules) {
        Ok([schedule]) => return Ok(schedule),
        Err(schedules) if schedules.is_empty() => {
            "no StorageBackupSchedule: name a StorageBackup with --backup".to_owned()
        }
        Err(schedules) => {
            let names = Vec::from_iter(schedules.iter().map(|schedule| text(schedule, "/metadata/name"))).join(", ");
            format!("several schedules ({names}): choose one with --schedule")
        }
    };
    let owner = options.cluster.as_ref().map(|name| format!("StorageCluster {name}"));
    Err(Failure::Usage(format!("{} has {problem}.", owner.unwrap_or(format!("namespace `{}`", server.namespace)))))
}

/// Returns the spec of the source's store, with the image for the pod. The backups of a deleted store record its image.
async fn store(server: &Server, source: &Value, options: &ReadOptions) -> Result<Value, Failure> {
    let name = text(source, "/spec/cluster");
    let mut spec = json!({});
    if let Some(mut cluster) = get::<StorageCluster>(server, name).await? {
        spec = cluster["spec"].take();
        spec["image"] = cluster["status"]["image"].take();
    }
    if spec["image"].is_null() {
        let backups = list::<StorageBackup>(server, Some(name)).await?;
        let with_image = backups.iter().filter(|backup| backup["status"]["image"].is_string());
        if let Some(newest) = with_image.max_by_key(|backup| text(backup, "/metadata/creationTimestamp")) {
            spec["image"] = newest["status"]["image"].clone();
            spec["podTemplate"]["imagePullSecrets"] = newest["status"]["imagePullSecrets"].clone();
        }
    }
    if let Some(image) = &options.image {
        (spec["image"], spec["imagePullPolicy"]) = (json!(image), Value::Null);
    }
    if spec["image"].is_null() {
        let problem = format!("neither the StorageCluster {name} nor a StorageBackup of it has an image");
        return Err(Failure::Usage(format!("{problem}: name an image of Annulus with --image.")));
    }
    Ok(spec)
}

/// Returns the command line for the pod. Keys are percent-encoded, because an argument must be text.
fn arguments(command: &ReadCommand, options: &ReadOptions, source: &Value) -> Vec<String> {
    let encoded = |argument: &OsStr| output::name(&input::name(argument));
    let (verb, key, mut flags) = match command {
        ReadCommand::Get { key, verbose, .. } => ("get", encoded(key), vec![verbose.then(|| "--verbose".to_owned())]),
        ReadCommand::Scan { prefix, values, start, limit, .. } => {
            let start = start.as_deref().map(|start| format!("--start={}", encoded(start)));
            let flags = vec![values.then(|| "--values".to_owned()), start, limit.map(|it| format!("--limit={it}"))];
            ("scan", prefix.as_deref().map(encoded).unwrap_or_default(), flags)
        }
    };
    let (url, key_file) = backup_pod::storage_arguments(&source["spec"]["destination"]);
    flags.extend([
        key_file,
        options.backup.as_ref().map(|_| format!("--name={}", text(source, "/status/backupName"))),
        options.time.as_ref().map(|time| format!("--time={time}")),
        options.store.as_ref().map(|store| format!("--store={store}")),
        options.keyspace.as_ref().map(|keyspace| format!("--keyspace={keyspace}")),
        (options.output == Format::Json).then(|| "--output=json".to_owned()),
    ]);
    let words = [PROGRAM, "backup", verb].map(str::to_owned).into_iter();
    words.chain(flags.into_iter().flatten()).chain(["--".to_owned(), url, key]).collect()
}

/// Waits until the container runs. Fails as soon as it can't start without a change.
async fn until_running(server: &Server, pods: &Api<Pod>, name: &str) -> Result<(), Failure> {
    let (began, mut shown) = (Instant::now(), String::new());
    loop {
        let pod = json!(server.read("read the pod", pods.get(name)).await?);
        let state = container_state(&pod);
        if state.get("running").is_some() {
            return Ok(());
        }
        if let Some(failure) = start_failure(&pod) {
            return Err(failure);
        }
        let conditions = pod["status"]["conditions"].as_array().into_iter().flatten();
        let unscheduled = conditions.filter(|it| it["type"] == "PodScheduled").find_map(|it| it["message"].as_str());
        let reason = escape_line(unscheduled.or(state["waiting"]["reason"].as_str()).unwrap_or("Pending").as_bytes());
        if began.elapsed() >= START_TIMEOUT {
            return Err(Failure::Unavailable(format!(
                "the pod {name} has not started within {}: {reason}.\n  `kubectl events --for pod/{name}` shows the cause.",
                span(START_TIMEOUT)
            )));
        }
        if began.elapsed() >= QUIET_START && reason != shown {
            eprintln!("annulus: waiting for the pod {name}: {reason}; `kubectl events --for pod/{name}` has details");
            shown = reason;
        }
        sleep(POLL_INTERVAL).await;
    }
}

fn container_state(pod: &Value) -> &Value {
    let mut statuses = pod["status"]["containerStatuses"].as_array().into_iter().flatten();
    statuses.find(|status| status["name"] == CONTAINER).map_or(&Value::Null, |status| &status["state"])
}

fn start_failure(pod: &Value) -> Option<Failure> {
    let (state, image) = (container_state(pod), text(pod, "/spec/containers/0/image"));
    if state["terminated"]["exitCode"] == USAGE {
        return Some(too_old(image));
    }
    let permanent = ["ImagePullBackOff", "ErrImageNeverPull", "InvalidImageName", "CreateContainerConfigError"];
    let cause = match state.get("terminated") {
        Some(terminated) => terminated,
        None if permanent.contains(&text(state, "/waiting/reason")) => &state["waiting"],
        None if pod["status"]["phase"] == "Failed" => &pod["status"],
        None => return None,
    };
    let cause = escape_line(format!("{} {}", text(cause, "/reason"), text(cause, "/message")).trim().as_bytes());
    Some(Failure::Refused(format!(
        "the pod that reads the backup can't start: {cause}.\n  Check the Secrets of the destination, and the image {image}. \
         --image selects another one."
    )))
}

fn too_old(image: &str) -> Failure {
    Failure::Refused(format!("the image {image} can't read keys of a backup: name a newer one with --image."))
}

/// Runs the command in the pod, and returns its result. With `is_raw`, a terminal gets a missing final newline.
async fn execute(
    server: &Server,
    pods: &Api<Pod>,
    name: &str,
    command: Vec<String>,
    is_raw: bool,
) -> Result<(), Failure> {
    let parameters = AttachParams::default().container(CONTAINER);
    let attached = with_timeout(pods.exec(name, command, &parameters)).await;
    let result = match attached {
        Ok(mut process) => {
            let (stdout, stderr) = process.stdout().zip(process.stderr()).expect("both streams are requested");
            let status = process.take_status().expect("the status is taken once");
            // After a broken connection, the two streams never end.
            let status = async { status.await.ok_or_else(|| broken("the connection to the pod has ended")) };
            let copied = tokio::try_join!(copy(stdout, io::stdout()), copy(stderr, io::stderr()), status);
            copied.and_then(|(last_byte, _, status)| {
                outcome(&status)?;
                let needs_newline = is_raw && last_byte != Some(b'\n') && io::stdout().is_terminal();
                if needs_newline { Ok(writeln!(io::stdout())?) } else { Ok(()) }
            })
        }
        Err(error) => Err(Failure::Refused(format!(
            "the command can't be started in the pod {name}: {error}.\n  It needs the permission to get and create pods/exec \
             in namespace `{}`.",
            server.namespace
        ))),
    };
    // The container of an older image can appear to run for a moment.
    if result.is_err()
        && let Ok(pod) = with_timeout(pods.get(name)).await
        && let Some(failure) = start_failure(&json!(pod))
    {
        return Err(failure);
    }
    result
}

/// Copies a stream to its end, and returns its last byte.
async fn copy(mut from: impl AsyncRead + Unpin, mut to: impl Write) -> Result<Option<u8>, Failure> {
    let (mut buffer, mut last_byte) = (vec![0; 64 * 1024], None);
    loop {
        let bytes = from.read(&mut buffer).await.map_err(|error| broken(&error.to_string()))?;
        let Some(last) = buffer[..bytes].last() else { return Ok(last_byte) };
        last_byte = Some(*last);
        to.write_all(&buffer[..bytes])?;
        to.flush()?;
    }
}

/// Returns the exit code of the command, which has printed its own error.
fn outcome(status: &Status) -> Result<(), Failure> {
    if status.status.as_deref() == Some("Success") {
        return Ok(());
    }
    let mut causes = status.details.iter().flat_map(|details| details.causes.iter().flatten());
    let code = causes.find(|cause| cause.reason.as_deref() == Some("ExitCode"));
    match code.and_then(|cause| cause.message.as_deref()?.parse::<u8>().ok()) {
        Some(code @ 1..=6) => Err(Failure::Code(code)),
        Some(code) => {
            Err(broken(&format!("the command in the pod has ended with code {code}, for example at its memory limit")))
        }
        None => Err(broken(&escape_line(status.message.as_deref().unwrap_or_default().as_bytes()))),
    }
}

fn broken(reason: &str) -> Failure {
    Failure::Unavailable(format!("the output is incomplete: {reason}.\n  Nothing was changed. Try again."))
}

#[cfg(test)]
mod tests {
    use clap::Parser;

    use super::*;

    #[derive(Parser)]
    struct Line {
        #[command(subcommand)]
        command: ReadCommand,
    }

    fn remote(line: &str, destination: &Value) -> String {
        let command = Line::parse_from(line.split(' ')).command;
        let (ReadCommand::Get { options, .. } | ReadCommand::Scan { options, .. }) = &command;
        let source = json!({"spec": {"destination": destination}, "status": {"backupName": "first-1a"}});
        arguments(&command, options, &source).join(" ")
    }

    #[test]
    fn the_pod_gets_the_options_and_the_encoded_key() {
        assert_eq!(
            remote("backup get a%00\n --backup first -o json", &json!({"volume": {"claimName": "disk"}})),
            "/annulus backup get --name=first-1a --output=json -- /backups/annulus a%2500%0A"
        );
        assert_eq!(
            remote(
                "backup scan %FF --values --limit 2 --time 2026-12-01T11:00:00+01:00 --keyspace a",
                &json!({"url": "s3://b/p", "encryptionSecret": "key"})
            ),
            "/annulus backup scan --values --limit=2 --key-file=/etc/annulus/encryption/key \
             --time=2026-12-01T10:00:00Z --keyspace=a -- s3://b/p %FF"
        );
    }

    #[test]
    fn only_an_exit_code_of_annulus_is_passed_on() {
        let ended = |code: &str| {
            let status = json!({"status": "Failure", "details": {"causes": [{"reason": "ExitCode", "message": code}]}});
            outcome(&serde_json::from_value(status).unwrap()).unwrap_err()
        };
        assert!(matches!([ended("1"), ended("6")], [Failure::Code(1), Failure::Code(6)]));
        assert!(matches!([ended("137"), ended("")], [Failure::Unavailable(_), Failure::Unavailable(_)]));
    }
}
