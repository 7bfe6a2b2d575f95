//! The `annulus` commands of the README's first session, as they are written there.

use std::io::{BufRead, BufReader};
use std::path::Path;
use std::process::{Command, Stdio};

use annulus_harness::{ChildGuard, Dev, annulus};

const README: &str = include_str!("../../../README.md");

/// Returns a shell that runs `line` with the binary under test.
fn shell(dev: &Dev, line: &str) -> Command {
    let program = annulus().get_program().to_owned();
    let folder = Path::new(&program).parent().expect("the binary is in a folder");
    let mut shell = Command::new("sh");
    shell.env("PATH", format!("{}:{}", folder.display(), std::env::var("PATH").unwrap_or_default()));
    shell.env("ANNULUS_ENDPOINT", dev.address(0)).args(["-c", &format!("exec {line}")]).stdin(Stdio::null());
    shell
}

#[tokio::test]
async fn the_first_session_works() {
    let dev = Dev::ready().await;
    let session = README.split("\n## ").find(|section| section.starts_with("A first session")).expect("a section");
    for line in session.lines().filter(|line| line.starts_with("annulus ")) {
        if line.starts_with("annulus watch ") {
            let mut watch = ChildGuard(shell(&dev, line).stdout(Stdio::piped()).spawn().unwrap());
            let mut events = BufReader::new(watch.0.stdout.take().unwrap()).lines().map_while(Result::ok);
            // The key of the README may have expired, and the watch must not wait forever.
            dev.shell().run("put session/8 alice", 0);
            assert!(events.any(|event| event.contains("alice")), "{line}");
        } else {
            let output = shell(&dev, line).output().unwrap();
            assert!(output.status.success(), "{line}: {output:?}");
        }
    }
    let values = ["alice", "bob", "report"].map(|key| dev.shell().run(&format!("get {key}"), 0).0);
    assert_eq!(values, ["-30", "30", "done"]);
}
