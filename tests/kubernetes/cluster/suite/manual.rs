//! Runs the commands of a page of the manual as they are written there, and compares their output with the page.
//!
//! Each block of commands must succeed. A `text` block has lines of the output of the previous block, in their order.

use std::os::unix::fs::symlink;
use std::path::Path;
use std::time::{Duration, Instant};

use annulus_harness::annulus;
use tempfile::TempDir;

use crate::cluster::WAIT_LIMIT;
use crate::command;
use crate::kubernetes::root;
use crate::scenario::Scenario;
use crate::wait::{ensure, until};

/// The suite has its own cluster and images, so it skips the lines that start like this.
const PREPARED: &str = "kind ";
/// A block that ends with one of these commands only reads. It is repeated, because the test is faster than a reader.
const REPEATED: [&str; 3] = ["kubectl logs ", "annulus locks ", "annulus scan "];
const BLOCK_TIMEOUT: Duration = Duration::from_secs(420);

/// A block of commands, and its expected output.
struct Step<'a> {
    commands: String,
    expected: &'a str,
}

/// A shell in the checkout, which keeps its variables and functions between blocks.
pub(crate) struct Shell {
    /// Has the plugin, the kubeconfig and the state.
    folder: TempDir,
}

/// Returns the text below a heading of the second level.
pub(crate) fn section<'a>(page: &'a str, heading: &str) -> &'a str {
    let mut sections = page.split("\n## ");
    sections.find_map(|text| text.strip_prefix(heading)).unwrap_or_else(|| panic!("the page has no section {heading}"))
}

fn steps(page: &str) -> Vec<Step<'_>> {
    let mut steps: Vec<Step<'_>> = Vec::new();
    for block in page.split("```").skip(1).step_by(2) {
        match block.split_once('\n') {
            Some(("sh", lines)) => {
                let lines = lines.lines().filter(|line| !line.starts_with(PREPARED));
                steps.push(Step { commands: Vec::from_iter(lines).join("\n"), expected: "" });
            }
            Some(("text", lines)) => steps.last_mut().expect("output follows a command").expected = lines,
            _ => panic!("a block has neither commands nor output: {block}"),
        }
    }
    steps.retain(|step| !step.commands.is_empty());
    assert!(!steps.is_empty(), "the text has no commands");
    steps
}

impl Shell {
    pub(crate) async fn new(scenario: &Scenario) -> Self {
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

    /// Returns the folder that commands know as `$2`.
    pub(crate) fn folder(&self) -> &Path {
        self.folder.path()
    }

    /// Runs all blocks of a text.
    pub(crate) async fn follow(&self, scenario: &Scenario, page: &str) {
        for Step { commands, expected } in steps(page) {
            let (began, last) = (Instant::now(), commands.lines().last().unwrap_or_default());
            let attempt = async || {
                let output = self.run(&commands).await?;
                ensure(has_lines(&output, expected), || format!("expected:\n{expected}\noutput:\n{output}"))
            };
            if REPEATED.iter().any(|start| last.starts_with(start)) {
                until(last, WAIT_LIMIT, attempt).await;
            } else {
                attempt().await.unwrap_or_else(|error| panic!("{commands}\n{error}"));
            }
            scenario.log_elapsed(last, began);
        }
    }

    /// Returns stdout and stderr together.
    pub(crate) async fn run(&self, commands: &str) -> Result<String, String> {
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
