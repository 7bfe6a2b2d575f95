//! Runs members under the same conditions as in pods. All settings come from the environment, the working directory is
//! read-only, and addresses are host names. Members learn their zone from the operator, and new volumes contain
//! `lost+found`.

use std::fs::{self, Permissions};
use std::os::unix::fs::PermissionsExt;
use std::path::PathBuf;
use std::process::{Child, Stdio};
use std::time::{Duration, Instant};

use annulus_harness::{Http, HttpResponse, alone, annulus, free_ports, problem, until};
use http::Method;
use rustix::process::{Pid, Signal, kill_process};
use serde_json::{Value, json};
use tempfile::TempDir;

/// Time limit for a pod to start or respond.
const WAIT_LIMIT: Duration = Duration::from_secs(30);
/// Termination grace period.
const GRACE: Duration = Duration::from_secs(60);

/// A pod and its volume.
struct Pod {
    name: String,
    /// The first of its three ports.
    port: u16,
    folder: TempDir,
    /// Value of `ANNULUS_ZONE`, if set.
    zone: Option<&'static str>,
    process: Option<Child>,
}

impl Drop for Pod {
    fn drop(&mut self) {
        if let Some(mut process) = self.process.take() {
            // Both calls fail only if the process has already exited.
            let _ = process.kill();
            let _ = process.wait();
        }
    }
}

impl Pod {
    /// Creates pods whose volumes look freshly formatted.
    fn all(count: u16) -> Vec<Self> {
        let first = free_ports(&(0..3 * count).collect::<Vec<_>>());
        let pods = (0..count).map(|number| {
            let folder = TempDir::with_prefix("annulus-pod-").expect("create a temporary directory");
            let pod =
                Self { name: format!("demo-{number}"), port: first + 3 * number, folder, zone: None, process: None };
            fs::create_dir_all(pod.data().join("lost+found")).expect("create a directory");
            fs::set_permissions(pod.data().join("lost+found"), Permissions::from_mode(0o000)).expect("set permissions");
            pod
        });
        pods.collect()
    }

    fn data(&self) -> PathBuf {
        self.folder.path().join("data")
    }

    /// `offset` is 0 for the client port, 1 for the peer port and 2 for the admin port.
    fn address(&self, offset: u16) -> String {
        format!("localhost:{}", self.port + offset)
    }

    fn start(&mut self) {
        let log = fs::File::options().append(true).create(true).open(self.folder.path().join("log"));
        let mut command = annulus();
        command.args(["node", "--exit-with-stdin"]).env_clear().current_dir("/proc").stdin(Stdio::piped());
        command.env("ANNULUS_NAME", &self.name).env("ANNULUS_DATA", self.data());
        command.env("ANNULUS_ON_DAMAGE", "quarantine").env("ANNULUS_LOG_FORMAT", "json");
        command.env("ANNULUS_STOP_DELAY", "300ms").envs(self.zone.map(|zone| ("ANNULUS_ZONE", zone)));
        for (offset, what) in (0..).zip(["CLIENT", "PEER", "ADMIN"]) {
            command.env(format!("ANNULUS_{what}_LISTEN"), format!("127.0.0.1:{}", self.port + offset));
            command.env(format!("ANNULUS_{what}_ADVERTISE"), self.address(offset));
        }
        command.stdout(Stdio::null()).stderr(log.expect("open the log file"));
        self.process = Some(command.spawn().expect("a pod can be started"));
    }

    /// Sends SIGTERM, as the kubelet does, and waits for a clean exit.
    async fn end(&mut self) {
        let mut process = self.process.take().expect("the process runs");
        kill_process(Pid::from_child(&process), Signal::TERM).expect("send SIGTERM");
        let ended = until("a pod ends", GRACE, async || process.try_wait().expect("wait for the child process")).await;
        assert!(ended.success(), "{ended}: {}", self.log());
        assert!(self.log().contains("\"signal\":\"SIGTERM\""), "the signal must be logged: {}", self.log());
    }

    fn log(&self) -> String {
        fs::read_to_string(self.folder.path().join("log")).unwrap_or_default()
    }

    async fn status(&self) -> Value {
        let http = Http::default();
        until("a pod returns its status", WAIT_LIMIT, async || {
            Some(http.get(&self.address(2), "/admin/v1/status").await.ok()?.json())
        })
        .await
    }

    async fn admin_request(&self, method: Method, path: &str, body: &Value) -> HttpResponse {
        let headers = [("content-type", "application/json")];
        let result = Http::default().send(method, &self.address(2), path, &headers, body.to_string()).await;
        result.unwrap_or_else(|failure| panic!("{}: {failure}", self.name))
    }

    async fn bootstrap(&self, cluster: &str, members: &[Value]) -> HttpResponse {
        let body =
            json!({"cluster": cluster, "partitions": 8, "replication_factor": members.len(), "members": members});
        self.admin_request(Method::POST, "/admin/v1/bootstrap", &body).await
    }

    async fn until_ready(&self) {
        let http = Http::default();
        until("a pod is ready", WAIT_LIMIT, async || http.ready(&self.address(0)).await.then_some(())).await;
    }

    /// Returns the entry that the operator would put in the member list.
    async fn member_spec(&self, zone: &str) -> Value {
        json!({
            "id": self.status().await["id"], "name": self.name, "zone": zone, "weight": 100,
            "client_address": self.address(0), "peer_address": self.address(1), "admin_address": self.address(2),
        })
    }
}

const ONE: &str = "00000000-0000-4000-8000-000000000001";
const OTHER: &str = "00000000-0000-4000-8000-000000000002";

#[tokio::test]
async fn pods_learn_their_zones_from_the_store() {
    let mut pods = Pod::all(3);
    let mut members = Vec::new();
    for (pod, zone) in pods.iter_mut().zip(["a", "b", "c"]) {
        pod.start();
        let status = pod.status().await;
        assert_eq!((&status["cluster"], &status["ready"], &status["zone"]), (&Value::Null, &false.into(), &"".into()));
        assert!(status["not_ready"][0].as_str().is_some_and(|reason| reason.contains("`annulus init`")), "{status}");
        assert!(status["version"].is_string() && status["disk_bytes_free"].as_u64() > Some(0), "{status}");
        members.push(pod.member_spec(zone).await);
    }
    pods[2].end().await;

    let (first, again) = tokio::join!(pods[0].bootstrap(ONE, &members), pods[0].bootstrap(ONE, &members));
    assert_eq!((first.status, again.status), (200, 200), "{} {}", first.text(), again.text());
    for pod in &pods[..2] {
        let refused = pod.bootstrap(OTHER, &members).await;
        assert_eq!((refused.status, &*problem(&refused)), (409, "bootstrap-conflict"), "{}", refused.text());
    }
    let mut changed = members.clone();
    changed[2]["weight"] = json!(50);
    let refused = pods[0].bootstrap(ONE, &changed).await;
    assert_eq!((refused.status, &*problem(&refused)), (409, "bootstrap-conflict"), "{}", refused.text());

    pods[2].start();
    for (pod, zone) in pods.iter().zip(["a", "b", "c"]) {
        pod.until_ready().await;
        let status = pod.status().await;
        assert_eq!((&status["cluster"], &status["zone"]), (&ONE.into(), &zone.into()), "{status}");
        let metrics = Http::default().get(&pod.address(2), "/metrics").await.expect("a response").text();
        let known = metrics.lines().find(|line| line.starts_with("annulus_member{")).unwrap_or_default();
        assert!(known.contains(&format!("zone=\"{zone}\"")), "{metrics}");
        assert!(metrics.contains("\nannulus_disk_free_bytes "), "{metrics}");
        assert!(pod.log().contains(&format!("\"zone\":\"{zone}\"")), "{}", pod.log());
    }

    let old = members[2]["id"].clone();
    pods[2].end().await;
    fs::write(pods[2].data().join("damaged"), "marked by a test").expect("a file can be written");
    pods[2].start();
    members[2] = pods[2].member_spec("c").await;
    assert_ne!(members[2]["id"], old, "the member must have a new id");
    assert!(pods[2].data().join("lost+found").exists() && pods[2].data().join("quarantine-1/identity").exists());
    let put = pods[0].admin_request(Method::PUT, "/admin/v1/members", &json!({"members": members})).await;
    assert_eq!(put.status, 200, "{}", put.text());
    pods[2].until_ready().await;
    assert_eq!(pods[2].status().await["zone"], "c");
}

#[tokio::test]
async fn unresolvable_names_do_not_block_the_bootstrap() {
    let _turn = alone().await;
    let mut pods = Pod::all(1);
    let pod = &mut pods[0];
    pod.zone = Some("a");
    pod.start();
    let mut members = vec![pod.member_spec("b").await];
    let refused = pod.bootstrap(ONE, &members).await;
    assert_eq!((refused.status, refused.json()["says"].as_str()), (422, Some("a")), "{}", refused.text());
    members[0]["zone"] = json!("a");
    for number in 2..=3 {
        let address = |port: u16| format!("demo-{number}.missing.invalid:{port}");
        members.push(json!({
            "id": format!("{number:016x}"), "name": format!("unborn-{number}"), "zone": "b", "weight": 100,
            "client_address": address(1), "peer_address": address(2), "admin_address": address(3),
        }));
    }
    let began = Instant::now();
    let begun = pod.bootstrap(ONE, &members).await;
    assert_eq!(begun.status, 200, "{}", begun.text());
    assert!(began.elapsed() < Duration::from_secs(8), "{:?}", began.elapsed());
    let status = pod.status().await;
    assert_eq!((&status["cluster"], &status["ready"]), (&ONE.into(), &false.into()), "{status}");
    let mut moved = members.clone();
    moved[1]["id"] = json!(format!("{:016x}", 9));
    moved[1]["name"] = json!("unborn-9");
    moved[1]["admin_address"] = json!("demo-9.missing.invalid:3");
    let put = pod.admin_request(Method::PUT, "/admin/v1/members", &json!({"members": moved})).await;
    assert_eq!((put.status, &*problem(&put)), (409, "member-mismatch"), "{}", put.text());
    assert!(put.text().contains("is not found"), "{}", put.text());
    pod.end().await;
}
