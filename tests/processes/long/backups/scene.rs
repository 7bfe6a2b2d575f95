//! Small stores, their content, and the `annulus backup` command with an S3 server.

use std::collections::BTreeMap;
use std::io::read_to_string;
use std::path::{Path, PathBuf};
use std::process::Stdio;
use std::time::Duration;

use annulus_client::{Client, Pages, Scan};
use annulus_harness::{ChildGuard, Dev, annulus};
use annulus_test_s3::Server;
use bytes::Bytes;
use futures_util::StreamExt;
use serde_json::Value;
use tempfile::TempDir;

pub(crate) const WAIT_LIMIT: Duration = Duration::from_secs(90);

/// The version and the value of each key, and whether it expires.
pub(crate) type Content = BTreeMap<Bytes, (u64, Bytes, bool)>;

/// Starts a store and waits until it is ready.
pub(crate) async fn store(members: u32, partitions: u32) -> Dev {
    store_with(members, partitions, &[]).await
}

/// Like [`store`], with variables for the members.
pub(crate) async fn store_with(members: u32, partitions: u32, environment: &[(&'static str, &'static str)]) -> Dev {
    let (mut dev, copies) = (Dev::new().await, members.min(3));
    dev.set_environment(environment);
    dev.set_file(&format!(
        "apiVersion: annulus.dev/v1alpha1\nkind: StorageCluster\nmetadata: {{name: demo}}\n\
         spec: {{replicas: {members}, replicationFactor: {copies}, partitions: {partitions}}}\n"
    ));
    dev.start();
    dev.until_ready().await;
    dev
}

pub(crate) fn client(dev: &Dev) -> Client {
    let addresses: Vec<_> = dev.members().into_iter().map(|member| member.client_address).collect();
    dev.credentials().builder(&addresses).deadline(WAIT_LIMIT).build().unwrap()
}

/// Writes keys with random values, which do not compress.
pub(crate) async fn fill(client: &Client, keys: usize, value_bytes: usize) {
    let put = |number| async move {
        let mut value = vec![0; value_bytes];
        rand::fill(&mut value[..]);
        client.put(format!("data/{number:05}"), value).await.unwrap();
    };
    futures_util::stream::iter(0..keys).for_each_concurrent(16, put).await;
}

/// A scan of all keys and values, in many pages.
pub(crate) fn everything() -> Scan {
    Scan { limit: Some(97), values: true, ..Scan::default() }
}

pub(crate) async fn read(mut pages: Pages) -> Content {
    let mut content = Content::new();
    while let Some(page) = pages.next().await.unwrap() {
        let entries = page.entries.into_iter();
        content.extend(entries.map(|it| (it.key, (it.version.0, it.value.unwrap(), it.ttl.is_some()))));
    }
    content
}

pub(crate) async fn content(dev: &Dev) -> Content {
    read(client(dev).pages(everything())).await
}

/// Returns the sum of the accounts of a [`annulus_harness::Bank`].
pub(crate) fn balance(content: &Content) -> i64 {
    let accounts = content.iter().filter(|(key, _)| key.starts_with(b"bank/") && key.len() == "bank/00".len());
    accounts.map(|(_, (_, value, _))| std::str::from_utf8(value).unwrap().parse::<i64>().unwrap()).sum()
}

/// An S3 server, and a working folder with the key file `key`.
pub(crate) struct Storage {
    pub(crate) server: Server,
    pub(crate) folder: TempDir,
}

/// The exit code of a command, and its output followed by its errors.
pub(crate) struct Ended {
    pub(crate) code: Option<i32>,
    pub(crate) text: String,
}

impl Storage {
    pub(crate) fn start() -> Self {
        let folder = tempfile::tempdir().unwrap();
        std::fs::write(folder.path().join("key"), "0123456789abcdef0123456789abcdef\n").unwrap();
        Self { server: Server::start(), folder }
    }

    /// Starts `annulus backup`. The word `URL` in the arguments is a folder of the bucket.
    pub(crate) fn spawn(&self, dev: Option<&Dev>, arguments: &str) -> ChildGuard {
        let (mut command, arguments) = (annulus(), arguments.replace("URL", &self.server.url("shop")));
        command.env_clear().envs(self.server.environment()).current_dir(self.folder.path());
        if let Some(dev) = dev {
            command.env("ANNULUS_ENDPOINT", dev.address(0)).envs(dev.credentials().environment());
        }
        command.arg("backup").args(arguments.split_whitespace());
        ChildGuard(command.stdin(Stdio::null()).stdout(Stdio::piped()).stderr(Stdio::piped()).spawn().unwrap())
    }

    /// Runs a command, and checks its exit code and a part of its text.
    #[track_caller]
    pub(crate) fn check(&self, dev: Option<&Dev>, arguments: &str, code: i32, expected: &str) -> String {
        let ended = finish(&mut self.spawn(dev, arguments));
        assert!(
            ended.code == Some(code) && ended.text.contains(expected),
            "{arguments}: {:?}: {}",
            ended.code,
            ended.text
        );
        ended.text
    }

    /// Runs a command that succeeds, and returns its result.
    #[track_caller]
    pub(crate) fn json(&self, dev: Option<&Dev>, arguments: &str) -> Value {
        let text = self.check(dev, &format!("{arguments} -o json"), 0, "{");
        serde_json::from_str(text.lines().next().unwrap()).unwrap()
    }
}

/// Waits until a command has ended.
pub(crate) fn finish(child: &mut ChildGuard) -> Ended {
    let output = read_to_string(child.0.stdout.take().unwrap()).unwrap();
    let errors = read_to_string(child.0.stderr.take().unwrap()).unwrap();
    Ended { code: child.0.wait().unwrap().code(), text: output + &errors }
}

/// Returns all files below a folder, the largest last.
pub(crate) fn files(folder: &Path) -> Vec<PathBuf> {
    let paths = std::fs::read_dir(folder).unwrap().map(|entry| entry.unwrap().path());
    let mut found: Vec<_> = paths.flat_map(|path| if path.is_dir() { files(&path) } else { vec![path] }).collect();
    found.sort_by_key(|path| path.metadata().unwrap().len());
    found
}
