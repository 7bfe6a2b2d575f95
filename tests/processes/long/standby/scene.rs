//! A primary and its standby, with the commands that connect them.

use std::fs::{File, read_dir, read_to_string};
use std::path::PathBuf;
use std::process::Stdio;

use annulus_client::{Consistency, Scan};
use annulus_harness::{ChildGuard, Dev, Etcd, Http, annulus, until};
use rustix::process::{Pid, Signal, kill_process};
use serde_json::{Value, json};

use crate::backups::scene::{Content, Storage, WAIT_LIMIT, client, content, everything, finish, read};

/// The arguments of the archive in the bucket.
pub(super) const BUCKET: &str = "URL --key-file key";
/// The same for a folder.
pub(super) const FOLDER: &str = "./archive";

/// The storage, and the arguments that name an archive in it.
pub(super) struct Archive {
    pub(super) storage: Storage,
    url: &'static str,
}

/// A command that runs until it is dropped, and the file with its output.
pub(super) struct Service {
    child: ChildGuard,
    log: PathBuf,
}

impl Archive {
    pub(super) fn new(url: &'static str) -> Self {
        Self { storage: Storage::start(), url }
    }

    pub(super) fn archiver(&self, dev: &Dev, options: &str) -> Service {
        let interval = if options.contains("--interval") { "" } else { "--interval 200ms" };
        self.service(dev, &format!("backup create {} --continuous {interval} {options}", self.url))
    }

    pub(super) fn follower(&self, dev: &Dev, options: &str) -> Service {
        self.service(dev, &format!("standby follow {} {options}", self.url))
    }

    /// Runs `annulus COMMAND URL OPTIONS`, and checks its exit code and a part of its text.
    #[track_caller]
    pub(super) fn check(&self, dev: &Dev, command: &str, options: &str, code: i32, expected: &str) -> String {
        let mut command = self.command(dev, &format!("{command} {} {options}", self.url));
        let ended = finish(&mut ChildGuard(command.stdout(Stdio::piped()).stderr(Stdio::piped()).spawn().unwrap()));
        assert!(ended.code == Some(code) && ended.text.contains(expected), "{:?}: {}", ended.code, ended.text);
        ended.text
    }

    /// Starts a follower at a store with its own writes, with the option that the first attempt names.
    #[track_caller]
    pub(super) fn discarding_follower(&self, dev: &Dev) -> (Service, String) {
        let error = self.check(dev, "standby follow", "", 1, "may have writes that the archive lacks");
        let option = error[error.find("--discard-writes").unwrap()..].split('.').next().unwrap().to_owned();
        (self.follower(dev, &option), option)
    }

    /// Hands over, and promotes.
    #[track_caller]
    pub(super) fn switch_over(&self, primary: &Dev, standby: &Dev) {
        self.check(primary, "standby hand-over", "--yes", 0, "has all writes");
        self.check(standby, "standby promote", "--planned --yes", 0, "no write is lost");
    }

    /// Returns the result that a command has written with `--result-file result`.
    pub(super) fn result(&self) -> Value {
        serde_json::from_str(&read_to_string(self.storage.folder.path().join("result")).unwrap()).unwrap()
    }

    /// Waits until the archive in the folder has a complete mark of this size.
    pub(super) async fn until_mark_has(&self, bytes: u64) -> PathBuf {
        let marks = self.storage.folder.path().join("archive/marks");
        until("a large mark is archived", WAIT_LIMIT, async || {
            let chains = read_dir(&marks).ok()?.flat_map(|chain| read_dir(chain.unwrap().path()).unwrap());
            let mut marks =
                chains.map(|mark| mark.unwrap().path()).filter(|path| path.extension().is_some_and(|it| it == "mark"));
            marks.find(|path| path.metadata().unwrap().len() >= bytes)
        })
        .await
    }

    pub(super) fn service(&self, dev: &Dev, arguments: &str) -> Service {
        let log = self.storage.folder.path().join(format!("{}.log", rand::random::<u64>()));
        let file = File::create(&log).unwrap();
        let child = self.command(dev, arguments).stdout(file.try_clone().unwrap()).stderr(file).spawn().unwrap();
        Service { child: ChildGuard(child), log }
    }

    fn command(&self, dev: &Dev, arguments: &str) -> std::process::Command {
        let (mut command, Storage { server, folder }) = (annulus(), &self.storage);
        command.env_clear().envs(server.environment()).current_dir(folder.path()).stdin(Stdio::null());
        command.env("ANNULUS_ENDPOINT", dev.addresses().join(",")).envs(dev.credentials().environment());
        command.args(arguments.replace("URL", &server.url("shop")).split_whitespace());
        command
    }
}

impl Service {
    pub(super) fn output(&self) -> String {
        read_to_string(&self.log).unwrap()
    }

    pub(super) fn signal(&self, signal: Signal) {
        kill_process(Pid::from_child(&self.child.0), signal).unwrap();
    }

    pub(super) async fn until_logged(&self, text: &str) {
        until(&format!("the command logs `{text}`"), WAIT_LIMIT, async || self.output().contains(text).then_some(()))
            .await;
    }

    /// Waits for the end, and checks the exit code and a part of the output.
    pub(super) async fn until_ended(mut self, code: i32, text: &str) {
        let status = until("the command ends", WAIT_LIMIT, async || self.child.0.try_wait().unwrap()).await;
        assert!(status.code() == Some(code) && self.output().contains(text), "{status}: {}", self.output());
    }
}

impl Drop for Service {
    fn drop(&mut self) {
        if std::thread::panicking() {
            println!("{}", self.output());
        }
    }
}

/// Returns the keys of a standby's last point.
pub(super) async fn stale_content(dev: &Dev) -> Content {
    read(client(dev).pages(Scan { consistency: Some(Consistency::Stale), limit: None, ..everything() })).await
}

/// Returns the keys of the keyspace `default`, with their revisions and leases.
pub(super) async fn rows(dev: &Dev) -> Option<Value> {
    let all = json!({"key": "AA==", "range_end": "AA==", "serializable": true});
    let etcd = Etcd::with(Http::with_credentials(dev.credentials()), &dev.address(0));
    Some(etcd.call("kv/range", all).await.ok()?["kvs"].take())
}

/// Waits until the standby has the current keys of the primary.
pub(super) async fn until_followed(primary: &Dev, standby: &Dev) {
    let (keys, keyspace) = (content(primary).await, rows(primary).await.unwrap());
    let admin = client(standby).admin().await.unwrap();
    until("the standby has the keys of the primary", WAIT_LIMIT, async || {
        admin.role::<Value>(false).await.ok()?.get("point")?;
        (rows(standby).await? == keyspace && stale_content(standby).await == keys).then_some(())
    })
    .await;
}

/// Returns the type of the problem with which a store rejects a write.
pub(super) async fn rejection(dev: &Dev) -> String {
    let response = Http::with_credentials(dev.credentials()).put(&dev.address(0), "rejected", "").await.unwrap();
    assert_eq!(response.status, 503, "{}", response.text());
    response.json()["type"].as_str().unwrap().rsplit('/').next().unwrap().to_owned()
}
