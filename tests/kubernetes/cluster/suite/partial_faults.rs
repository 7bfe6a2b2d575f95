//! Faults of one file system or one link inside the nodes of kind. Each is undone on drop.

use std::time::Duration;

use crate::command::{self, CommandError};

const COMMAND_LIMIT: Duration = Duration::from_secs(60);
/// Time after which the node thaws a file system, in case the test was killed.
const MAX_FROZEN_SECONDS: u32 = 600;

async fn run(node: &str, script: &str) -> Result<String, CommandError> {
    command::run("docker", &["exec", node, "sh", "-c", script], "", COMMAND_LIMIT).await
}

fn undo(node: &str, script: &str) {
    command::run_blocking("docker", &["exec", node, "sh", "-c", script], COMMAND_LIMIT);
}

/// A new file system on a loop device.
pub(crate) struct Disk {
    node: String,
    pub(crate) folder: String,
}

impl Disk {
    pub(crate) async fn create(node: &str) -> Result<Self, CommandError> {
        let folder = run(node, "mktemp -d /var/lib/annulus-e2e-XXXXXXXX").await?.trim().to_owned();
        let disk = Self { node: node.to_owned(), folder: folder.clone() };
        let create = format!("truncate -s 512M {folder}.img && mkfs.ext4 -q {folder}.img");
        run(node, &format!("{create} && mount -o loop {folder}.img {folder} && chmod 777 {folder}")).await?;
        Ok(disk)
    }

    /// Blocks all writes until the disk is dropped.
    pub(crate) async fn freeze(&self) -> Result<(), CommandError> {
        let later = format!("sleep {MAX_FROZEN_SECONDS}; {}", self.fsfreeze("--unfreeze"));
        command::run("docker", &["exec", "--detach", &self.node, "sh", "-c", &later], "", COMMAND_LIMIT).await?;
        run(&self.node, &self.fsfreeze("--freeze")).await.map(drop)
    }

    /// Without the mount, `fsfreeze` would act on the file system of the machine. So the script first checks the device.
    fn fsfreeze(&self, option: &str) -> String {
        let folder = &self.folder;
        format!(
            "device=$(findmnt -n -o SOURCE --mountpoint {folder}) && losetup -n -O NAME -j {folder}.img | grep -qx \"$device\" && \
             fsfreeze {option} {folder}"
        )
    }
}

impl Drop for Disk {
    fn drop(&mut self) {
        let (folder, thaw) = (&self.folder, self.fsfreeze("--unfreeze"));
        undo(&self.node, &format!("{thaw} 2>/dev/null; umount --lazy {folder}; rm -f {folder}.img; rmdir {folder}"));
    }
}

/// Firewall rules that drop all packets between two pods.
pub(crate) struct CutLink {
    node: String,
    ips: [String; 2],
}

impl CutLink {
    /// `node` runs one of the pods.
    pub(crate) async fn create(node: &str, ips: [String; 2]) -> Result<Self, CommandError> {
        let link = Self { node: node.to_owned(), ips };
        run(node, &link.rules("-I")).await?;
        Ok(link)
    }

    fn rules(&self, verb: &str) -> String {
        let [one, other] = &self.ips;
        [(one, other), (other, one)]
            .map(|(from, to)| format!("iptables -w {verb} FORWARD -s {from} -d {to} -j DROP"))
            .join(" && ")
    }
}

impl Drop for CutLink {
    fn drop(&mut self) {
        undo(&self.node, &self.rules("-D"));
    }
}
