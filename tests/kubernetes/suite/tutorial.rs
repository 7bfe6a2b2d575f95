//! Runs the commands of `docs/tutorial.md` as they are written there, and compares their output with the page.
//!
//! Each block of commands must succeed. A `text` block has lines of the output of the previous block, in their order.

use std::os::unix::fs::symlink;
use std::time::{Duration, Instant};

use annulus_harness::annulus;
use tempfile::TempDir;

use crate::cluster::WAIT_LIMIT;
use crate::command;
use crate::kubernetes::root;
use crate::scenario::Scenario;
use crate::wait::{ensure, until};

const PAGE: &str = include_str!("../../../docs/tutorial.md");
/// The suite has its own cluster and images, so it skips the lines that start like this.
const PREPARED: [&str; 2] = ["kind ", "charts/images"];
/// A block that ends with one of these commands only reads. It is repeated, because the test is faster than a reader.
const REPEATED: [&str; 3] = ["kubectl logs ", "annulus locks ", "annulus scan "];
const BLOCK_TIMEOUT: Duration = Duration::from_secs(420);

/// A block of commands, and its expected output.
struct Step {
    commands: String,
    expected: &'static str,
}

/// A shell in the checkout, which keeps its variables and functions between blocks.
struct Shell {
    /// Has the plugin, the kubeconfig and the state.
    folder: TempDir,
}

#[tokio::test]
async fn the_commands_of_the_page_have_its_output() {
    let Some(scenario) = Scenario::begin("tutorial").await else { return };
    empty_the_cluster(&scenario).await;
    let shell = Shell::new(&scenario).await;
    for Step { commands, expected } in steps() {
        let (began, last) = (Instant::now(), commands.lines().last().unwrap_or_default());
        let attempt = async || {
            let output = shell.run(&commands).await?;
            ensure(has_lines(&output, expected), || format!("expected:\n{expected}\noutput:\n{output}"))
        };
        if REPEATED.iter().any(|start| last.starts_with(start)) {
            until(last, WAIT_LIMIT, attempt).await;
        } else {
            attempt().await.unwrap_or_else(|error| panic!("{commands}\n{error}"));
        }
        scenario.log_elapsed(last, began);
    }
    scenario.end().await;
}

fn steps() -> Vec<Step> {
    let mut steps: Vec<Step> = Vec::new();
    for block in PAGE.split("```").skip(1).step_by(2) {
        match block.split_once('\n') {
            Some(("sh", lines)) => {
                let lines = lines.lines().filter(|line| !PREPARED.iter().any(|start| line.starts_with(start)));
                steps.push(Step { commands: Vec::from_iter(lines).join("\n"), expected: "" });
            }
            Some(("text", lines)) => steps.last_mut().expect("output follows a command").expected = lines,
            _ => panic!("a block has neither commands nor output: {block}"),
        }
    }
    steps.retain(|step| !step.commands.is_empty());
    assert!(steps.iter().any(|step| !step.expected.is_empty()), "the page has no output to compare");
    steps
}

/// Removes Annulus, and makes the namespace like `default` in a new cluster.
async fn empty_the_cluster(Scenario { kubernetes, namespace, .. }: &Scenario) {
    kubernetes.helm(&["uninstall", "annulus-operator", "annulus-crds", "--wait"]).await;
    let definitions = kubernetes.kubectl(&["get", "customresourcedefinitions", "--output", "name"], "").await;
    let ours = definitions.lines().filter(|name| name.ends_with(".annulus.dev"));
    kubernetes.kubectl(&Vec::from_iter(["delete"].into_iter().chain(ours)), "").await;
    kubernetes.kubectl(&["label", "namespace", namespace, "pod-security.kubernetes.io/enforce-"], "").await;
}

impl Shell {
    async fn new(scenario: &Scenario) -> Self {
        let shell = Self { folder: tempfile::tempdir().unwrap() };
        let (folder, program) = (shell.folder.path(), annulus().get_program().to_owned());
        symlink(std::fs::canonicalize(program).unwrap(), folder.join("kubectl-annulus")).unwrap();
        std::fs::write(folder.join("state"), "").unwrap();
        let setup = format!(
            "kubectl config view --minify --flatten > \"$2/kubeconfig\"\n\
             KUBECONFIG=$2/kubeconfig PATH=$2:$PATH\n\
             kubectl config set-context --current --namespace {}",
            scenario.namespace
        );
        shell.run(&setup).await.unwrap();
        shell
    }

    /// Returns stdout and stderr together.
    async fn run(&self, commands: &str) -> Result<String, String> {
        let script = format!(
            "source \"$2/state\"; cd \"$1\"; set -aeo pipefail; exec 2>&1\n{commands}\n{{ export -p; declare -f; }} > \"$2/state\""
        );
        let (root, folder) = (root().display().to_string(), self.folder.path().display().to_string());
        let ended = command::run("bash", &["-c", &script, "tutorial", &root, &folder], "", BLOCK_TIMEOUT).await;
        ended.map_err(|failed| failed.text)
    }
}

/// Returns whether the output has these lines in this order. Runs of spaces and tabs are equal, and `…` matches any text.
fn has_lines(output: &str, expected: &str) -> bool {
    let words = |line: &str| Vec::from_iter(line.split_whitespace()).join(" ");
    let mut lines = output.lines().map(words);
    expected.lines().map(words).all(|pattern| lines.any(|line| is_match(&line, &pattern)))
}

fn is_match(line: &str, pattern: &str) -> bool {
    let Some((start, rest)) = pattern.split_once('…') else { return line == pattern };
    let Some(line) = line.strip_prefix(start) else { return false };
    (0..=line.len()).filter_map(|skipped| line.get(skipped..)).any(|line| is_match(line, rest))
}

#[test]
fn only_the_expected_lines_match() {
    assert!(has_lines("head\nput\ta  1\nother\nput b 2", "put a 1\nput … 2"));
    for expected in ["put a 2", "put a", "put b 2\nput a 1", "put a 1\nput a 1", "put … 3"] {
        assert!(!has_lines("put a 1\nput b 2", expected), "{expected}");
    }
}
