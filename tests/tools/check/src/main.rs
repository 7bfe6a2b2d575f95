//! `cargo xtest`: runs every check that needs no cluster. The same program also runs `cargo crate`.
//!
//! ```text
//!   fmt ─▶ cargo test ─▶ build of the long suites ─▶ every other step, in parallel (`lanes`)
//! ```
//!
//! A failure stops only the steps that depend on it, so one run shows all problems. Each job logs to `check/` in
//! cargo's target folder. A step whose tool is not installed is reported as skipped, or as failed with `CI=true`.
//!
//! This program never installs anything and never changes a file outside the target folder. `cargo xtest --help` lists
//! the steps. CI runs the same program, so `steps.rs` is the only list of checks.
//!
//! # Why a Rust program
//!
//! - `cargo test` does not check formatting, lints, dependencies or documentation, and it runs test programs
//!   sequentially.
//! - nextest and just would have to be installed first.
//! - The command must distinguish a missing tool from a failing one, count tests, and detect a test step that ran none.
//!   A shell script for that would be long and untested.
//!
//! It is a separate package without dependencies, so it starts within seconds.

mod inputs;
mod lanes;
mod members;
mod one_crate;
mod process;
mod programs;
mod report;
mod selection;
mod steps;
mod tools;

use std::collections::{BTreeMap, BTreeSet};
use std::path::PathBuf;
use std::process::{ExitCode, Stdio};
use std::time::Instant;
use std::{env, fs, io};

use lanes::{Job, JobResult, Lane};
use programs::Program;
use report::Report;
use selection::Selection;
use steps::{BUILD_RELEASED, Kind, SEPARATE_CHECKS, Seeds, Step};

/// The environment variable that sets the number of seeds in simulations.
const SEEDS: &str = "ANNULUS_SEEDS";

fn main() -> ExitCode {
    let arguments: Vec<String> = env::args_os().skip(1).map(|name| name.to_string_lossy().into_owned()).collect();
    let root = workspace_root();
    if arguments.first().is_some_and(|first| first == "crate") {
        eprintln!("{}", one_crate::test(&root, &arguments[1..]));
        return ExitCode::from(2);
    }
    if arguments.iter().any(|argument| argument == "--help" || argument == "-h") {
        println!("{}", selection::help());
        return ExitCode::SUCCESS;
    }
    let selection = match Selection::of(&arguments).and_then(|selection| check_seeds().map(|()| selection)) {
        Ok(selection) => selection,
        Err(message) => {
            eprintln!("{message}");
            return ExitCode::from(2);
        }
    };
    match Run::new(root).and_then(|run| run.all(&selection)) {
        Ok(true) => ExitCode::SUCCESS,
        Ok(false) => ExitCode::FAILURE,
        Err(error) => {
            eprintln!("the checks could not be run: {error}");
            ExitCode::FAILURE
        }
    }
}

/// Rejects an invalid number of seeds before the simulations are built.
fn check_seeds() -> Result<(), String> {
    match env::var_os(SEEDS) {
        Some(seeds) if !seeds.to_str().is_some_and(|seeds| seeds.parse::<u32>().is_ok_and(|seeds| seeds > 0)) => {
            Err(format!("{SEEDS}={} is not a number of seeds, such as 200", seeds.to_string_lossy()))
        }
        _ => Ok(()),
    }
}

/// One run of the checks.
struct Run {
    root: PathBuf,
    logs: PathBuf,
    /// `CI=true`: no tool may be missing, no test may be skipped, and simulations run more seeds.
    ci: bool,
    /// The fingerprints of the long suites when the run started, by step.
    fingerprints: BTreeMap<&'static str, String>,
    report: Report,
    /// Prevents a concurrent run from writing to the same logs.
    _lock: fs::File,
}

impl Run {
    fn new(root: PathBuf) -> io::Result<Self> {
        let target = env::var_os("CARGO_TARGET_DIR").map_or_else(|| root.join("target"), |folder| root.join(folder));
        let logs = target.join("check");
        let with_path = |error: io::Error| io::Error::new(error.kind(), format!("{}: {error}", logs.display()));
        fs::create_dir_all(&logs).map_err(with_path)?;
        let lock = fs::File::create(logs.join("lock")).map_err(with_path)?;
        if let Err(fs::TryLockError::WouldBlock) = lock.try_lock() {
            println!("waiting for another `cargo xtest` in the same target folder");
            lock.lock().map_err(with_path)?;
        }
        let ci = env::var("CI").is_ok_and(|value| value == "true");
        Ok(Self { root, logs, ci, fingerprints: BTreeMap::new(), report: Report::new(ci), _lock: lock })
    }

    /// Runs the selected steps. Returns true if none failed.
    fn all(mut self, selection: &Selection) -> io::Result<bool> {
        let started = Instant::now();
        let mut steps = selection.steps.clone();
        steps.retain(|step| self.has_tools(step) && self.is_due(step, selection.only_changed));
        let (first, mut rest): (Vec<&Step>, Vec<&Step>) = steps.iter().partition(|step| step.lane == Lane::First);
        for step in first {
            self.run_alone(self.job_of(step, &[]));
        }
        let programs = self.build(&rest)?;
        let needs_release = programs.is_some() && rest.iter().any(|step| step.kind == Kind::Upgrade);
        let has_release = needs_release && self.run_alone(self.job("build-released", BUILD_RELEASED));
        // Skip the steps that need a failed build.
        rest.retain(|step| {
            let can_run = match (step.kind, step.build) {
                (Kind::Upgrade, _) => has_release,
                (_, Some(build)) => programs.is_some() && self.run_alone(self.job(build.name, build.command)),
                _ => programs.is_some() || !step.compiles(),
            };
            if !can_run {
                self.report.leave_out(step.name, format!("cargo xtest {}", step.name));
            }
            can_run
        });
        let programs = programs.unwrap_or_default();
        let jobs: Vec<Job> = rest.iter().map(|step| self.job_of(step, &programs)).collect();
        lanes::run(&jobs, &self.logs.clone(), |result| {
            self.end(result);
            self.report.has_reader()
        });
        for step in steps.iter().filter(|_| !self.ci && env::var_os(SEEDS).is_none()) {
            if let Some(Seeds { default, ci }) = step.seeds {
                let what = format!("{} more seeds of `{}`", ci - default, step.name);
                self.report.leave_out(what, format!("{SEEDS}={ci} cargo xtest {}", step.name));
            }
        }
        if selection.is_full_run {
            SEPARATE_CHECKS.iter().for_each(|(what, command)| self.report.leave_out(*what, *command));
        }
        Ok(self.report.finish(started.elapsed()))
    }

    /// Whether the tools that a step needs are installed. If not, the step is skipped, or has failed with `CI=true`.
    fn has_tools(&mut self, step: &Step) -> bool {
        let is_missing = |probe: &str| process::output(&probe.split(' ').collect::<Vec<_>>(), &self.root).is_none();
        let Some(tool) = step.needs.iter().find(|tool| is_missing(tool.probe())) else { return true };
        if self.ci {
            let reason = format!("CI=true needs every tool; install {} with `{}`", tool.name(), tool.install());
            self.report.fail(step.name, &reason);
        } else {
            self.report.skip(step.name, tool.name(), tool.install());
        }
        false
    }

    /// Whether a step must run. Takes the fingerprint of a long suite.
    fn is_due(&mut self, step: &Step, only_changed: bool) -> bool {
        let Some(files) = step.inputs.and_then(|inputs| inputs.fingerprint(&self.root)) else { return true };
        let settings = inputs::hash_of_settings(env::vars_os());
        let fingerprint = format!("seeds: {:?}\nsettings: {settings:x}\n{files}", self.seeds(step));
        let has_passed = fs::read_to_string(self.pass_file(step.name)).is_ok_and(|passed| passed == fingerprint);
        if only_changed && has_passed {
            self.report.skip_unchanged(step.name);
            return false;
        }
        self.fingerprints.insert(step.name, fingerprint);
        true
    }

    /// The file with the fingerprint of a step's last run, if that run has passed.
    fn pass_file(&self, step: &str) -> PathBuf {
        self.logs.join(format!("{step}.passed"))
    }

    /// Reports the result of a job, and records it for `--changed`. Returns false if it failed.
    fn end(&mut self, result: JobResult) -> bool {
        let name = result.job.name.clone();
        let passed = self.report.end(result);
        // If the file is missing, the suite only runs again.
        let _ = match self.fingerprints.get(name.as_str()) {
            Some(fingerprint) if passed && self.has_committed_inputs(&name, fingerprint) => {
                fs::write(self.pass_file(&name), fingerprint)
            }
            Some(_) => fs::remove_file(self.pass_file(&name)),
            None => Ok(()),
        };
        passed
    }

    /// Whether the files of a step still have this fingerprint. A user can edit them during a run.
    fn has_committed_inputs(&self, name: &str, fingerprint: &str) -> bool {
        let inputs = steps::STEPS.iter().find(|step| step.name == name).and_then(|step| step.inputs);
        inputs.and_then(|inputs| inputs.fingerprint(&self.root)).is_some_and(|files| fingerprint.ends_with(&files))
    }

    fn run_alone(&mut self, job: Job) -> bool {
        if job.name != "fmt" {
            self.report.print(&format!("running `{}`; its first build takes minutes", job.words.join(" ")));
        }
        self.end(lanes::run_one(job, &self.logs, false))
    }

    /// Builds the test programs of these steps; `None` if that failed.
    fn build(&mut self, steps: &[&Step]) -> io::Result<Option<Vec<Program>>> {
        let names: BTreeSet<&str> = steps.iter().filter_map(|step| step.program()).collect();
        if names.is_empty() {
            return Ok(Some(Vec::new()));
        }
        self.report.print("building the long suites");
        let (started, errors) = (Instant::now(), self.logs.join("build-tests.log"));
        let targets: String = names.iter().map(|name| format!(" --test {name}")).collect();
        let line = format!("{}{targets}", programs::BUILD);
        let built = process::command(&line.split(' ').collect::<Vec<_>>(), &self.root)
            .stderr(fs::File::create(&errors)?)
            .stdout(Stdio::piped())
            .output()?;
        let programs = programs::from_messages(&String::from_utf8_lossy(&built.stdout));
        let success = built.status.success() && programs.len() == names.len();
        let output = match success {
            true => String::new(),
            false => format!("{}{}, {} test programs\n", fs::read_to_string(errors)?, built.status, programs.len()),
        };
        let job = self.job("build-tests", &format!("cargo test --no-run{targets}"));
        Ok(self.end(JobResult { job, success, output, took: started.elapsed() }).then_some(programs))
    }

    /// The number of seeds of a simulation.
    fn seeds(&self, step: &Step) -> Option<String> {
        let Seeds { default, ci } = step.seeds?;
        Some(env::var(SEEDS).unwrap_or(if self.ci { ci } else { default }.to_string()))
    }

    fn job_of(&self, step: &Step, programs: &[Program]) -> Job {
        let mut job = self.job(step.name, step.command);
        job.command = format!("cargo xtest {}", step.name);
        job.folder = self.root.join(step.folder);
        job.lane = step.lane;
        job.must_test = !matches!(step.kind, Kind::Check | Kind::Client);
        job.environment.extend(step.environment.iter().map(|(name, value)| ((*name).to_owned(), (*value).to_owned())));
        if let Some(seeds) = self.seeds(step) {
            job.command = format!("{SEEDS}={seeds} {}", job.command);
            job.environment.push((SEEDS.to_owned(), seeds));
        }
        let binary = |folder| self.logs.with_file_name(folder).join("annulus").to_string_lossy().into_owned();
        match step.kind {
            Kind::Client => job.environment.push(("ANNULUS_BIN".to_owned(), binary("debug"))),
            Kind::Upgrade => job.environment.extend([
                ("ANNULUS_LAST_BIN".to_owned(), binary("released/last")),
                ("ANNULUS_EARLIER_BIN".to_owned(), binary("released/earlier")),
            ]),
            Kind::Check | Kind::Tests | Kind::Program => {}
        }
        if matches!(step.kind, Kind::Program | Kind::Upgrade) {
            let program = programs.iter().find(|program| Some(program.name.as_str()) == step.program());
            let program = program.expect("the programs of all steps were built");
            let arguments = job.words.iter().skip_while(|word| *word != "--").skip(1).cloned();
            job.words = [program.executable.to_string_lossy().into_owned()].into_iter().chain(arguments).collect();
            // As `cargo test` runs it.
            job.folder = program.folder.clone();
            job.environment.push(("CARGO_MANIFEST_DIR".to_owned(), program.folder.to_string_lossy().into_owned()));
        }
        job
    }

    /// Creates a background job from a command line without quoting.
    fn job(&self, name: &str, line: &str) -> Job {
        Job {
            name: name.to_owned(),
            command: line.to_owned(),
            words: line.split_whitespace().map(str::to_owned).collect(),
            folder: self.root.clone(),
            environment: Vec::new(),
            lane: Lane::Background,
            must_test: false,
        }
    }
}

/// The folder of the workspace's Cargo.toml, two levels above this package.
fn workspace_root() -> PathBuf {
    let package =
        env::var_os("CARGO_MANIFEST_DIR").map_or_else(|| PathBuf::from(env!("CARGO_MANIFEST_DIR")), PathBuf::from);
    package.ancestors().nth(2).expect("tests/tools/check is two levels below the root").to_path_buf()
}
