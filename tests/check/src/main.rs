//! `cargo xtest`: runs every check that needs no cluster. It requires only Rust and a C compiler.
//!
//! ```text
//!   fmt ─▶ build of all tests ─▶ test programs, and every other step in parallel (`lanes`)
//! ```
//!
//! A failure stops only the steps that depend on it, so one run shows all problems. Each job logs to `check/` in
//! cargo's target folder. A step whose tool is not installed is reported as skipped, or as failed with `CI=true`.
//!
//! This program never installs anything and never changes a file outside the target folder. `cargo xtest --help` lists
//! the steps. CI runs the same command, so `steps.rs` is the only list of checks.
//!
//! # Why a Rust program
//!
//! - `cargo test` does not check formatting, lints, dependencies or documentation, and it runs test programs
//!   sequentially.
//! - nextest and just would have to be installed first.
//! - The command must distinguish a missing tool from a failing one, count tests, and detect a test step that ran none.
//!   A shell script for that would be long and untested.
//!
//! It is a separate package without dependencies, so it starts within seconds. As a binary of `annulus-tests`, it would
//! print nothing until the whole store was compiled.

mod lanes;
mod programs;
mod report;
mod selection;
mod steps;

use std::path::{Path, PathBuf};
use std::process::{Command, ExitCode, Stdio};
use std::time::Instant;
use std::{env, fs, io};

use lanes::{Job, Lane};
use programs::Program;
use report::Report;
use selection::Selection;
use steps::{Kind, LONGEST_FIRST, SEPARATE_CHECKS, STEPS, Seeds, Step};

/// The environment variable that sets the number of seeds in simulations.
const SEEDS: &str = "ANNULUS_SEEDS";

fn main() -> ExitCode {
    let arguments: Vec<String> = env::args_os().skip(1).map(|name| name.to_string_lossy().into_owned()).collect();
    if arguments.iter().any(|argument| argument == "--help" || argument == "-h") {
        println!("{}", selection::help());
        return ExitCode::SUCCESS;
    }
    let root = workspace_root();
    let selection = match Selection::of(&arguments, &root).and_then(|selection| check_seeds().map(|()| selection)) {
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
    /// `CI=true`: nothing may be skipped, and simulations run more seeds.
    ci: bool,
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
        Ok(Self { root, logs, ci, report: Report::default(), _lock: lock })
    }

    /// Runs the selected steps. Returns true if none failed.
    fn all(mut self, selection: &Selection) -> io::Result<bool> {
        let started = Instant::now();
        let is_full_run = selection.steps.len() == STEPS.len();
        let steps: Vec<&Step> = selection.steps.iter().copied().filter(|step| self.has_tool(step)).collect();
        let (first, rest): (Vec<&Step>, Vec<&Step>) = steps.iter().partition(|step| step.name == "fmt");
        for step in first {
            self.report.end(lanes::run_one(self.job_of(step), &self.logs, false));
        }
        let needs_programs = |step: &&Step| matches!(step.kind, Kind::Programs | Kind::Simulation(_) | Kind::Client);
        let programs = if rest.iter().any(needs_programs) { self.build()? } else { Some(Vec::new()) };
        // If the build failed, skip the steps that compile the same code.
        let (runs, fails): (Vec<&Step>, Vec<&Step>) =
            rest.iter().partition(|step| programs.is_some() || !step.compiles());
        fails.iter().for_each(|step| self.report.leave_out(step.name, format!("cargo xtest {}", step.name)));
        let programs = self.select(programs.unwrap_or_default(), selection);
        let jobs: Vec<Job> = runs.iter().flat_map(|step| self.jobs_of(step, &programs)).collect();
        lanes::run(&jobs, &self.logs, |result| {
            self.report.end(result);
            self.report.has_reader()
        });
        for step in steps.iter().filter(|_| !self.ci && env::var_os(SEEDS).is_none()) {
            if let Some(Seeds { default, ci }) = step.seeds {
                let what = format!("{} more seeds of `{}`", ci - default, step.name);
                self.report.leave_out(what, format!("{SEEDS}={ci} cargo xtest {}", step.name));
            }
        }
        if is_full_run {
            SEPARATE_CHECKS.iter().for_each(|(what, command)| self.report.leave_out(*what, *command));
        }
        Ok(self.report.finish(started.elapsed()))
    }

    /// Whether the tool that a step needs is installed. If not, the step is skipped, or has failed with `CI=true`.
    fn has_tool(&mut self, step: &Step) -> bool {
        let Some(tool) = step.needs else { return true };
        let found = lanes::succeeds(&tool.probe().split_whitespace().collect::<Vec<&str>>());
        if !found && self.ci {
            let reason = format!("CI=true skips nothing; install {} with `{}`", tool.name(), tool.install());
            self.report.fail(step.name, &reason);
        } else if !found {
            self.report.skip(step.name, tool.name(), tool.install());
        }
        found
    }

    /// Keeps only the selected programs and the simulations, if any programs were selected.
    fn select(&mut self, mut programs: Vec<Program>, selection: &Selection) -> Vec<Program> {
        if !selection.programs.is_empty() && !programs.is_empty() {
            programs.retain(|program| is_simulation(program) || selection.programs.contains(&program.source));
            for name in
                selection.programs.iter().filter(|name| !programs.iter().any(|program| program.source == **name))
            {
                self.report.fail(name, "not a test program; the output of `cargo xtest test` lists all of them");
            }
        }
        programs
    }

    /// Builds all test programs; `None` if that failed.
    fn build(&mut self) -> io::Result<Option<Vec<Program>>> {
        self.report.print("building all tests; on a new machine this takes minutes");
        let started = Instant::now();
        let errors = self.logs.join("build-tests.log");
        let built = command(programs::BUILD, &self.root)
            .stdin(Stdio::null())
            .stderr(fs::File::create(&errors)?)
            .stdout(Stdio::piped())
            .output()?;
        let programs = programs::from_messages(&String::from_utf8_lossy(&built.stdout), &self.root);
        let command = "cargo test --workspace --no-run".to_owned();
        let job = Job { name: "build-tests".to_owned(), command, ..self.job(programs::BUILD) };
        let success = built.status.success() && !programs.is_empty();
        let output = match success {
            true => String::new(),
            false => format!("{}{}, {} test programs\n", fs::read_to_string(errors)?, built.status, programs.len()),
        };
        let passed = self.report.end(lanes::JobResult { job, success, output, took: started.elapsed() });
        Ok(passed.then_some(programs))
    }

    /// The jobs of a step: one, or one for each test program.
    fn jobs_of(&self, step: &Step, programs: &[Program]) -> Vec<Job> {
        match step.kind {
            Kind::Check | Kind::Tests => vec![self.job_of(step)],
            Kind::Client => {
                let mut job = self.job_of(step);
                job.lane = Lane::Foreground;
                job.environment.push(("ANNULUS_BIN".to_owned(), self.binary().to_string_lossy().into_owned()));
                vec![job]
            }
            Kind::Simulation(source) => {
                let program = programs.iter().find(|program| program.source == source);
                let program = program.unwrap_or_else(|| panic!("{source} was not built"));
                let Job { name, command, environment, .. } = self.job_of(step);
                let mut job =
                    Job { name, command, lane: Lane::Background, must_test: true, ..self.program_job(program) };
                job.environment.extend(environment);
                vec![job]
            }
            Kind::Programs => {
                let rank = |program: &&Program| {
                    LONGEST_FIRST.iter().position(|source| *source == program.source).unwrap_or(LONGEST_FIRST.len())
                };
                let mut programs: Vec<&Program> = programs.iter().filter(|program| !is_simulation(program)).collect();
                programs.sort_by_key(rank);
                programs.into_iter().map(|program| self.program_job(program)).collect()
            }
        }
    }

    /// Returns the path of the `annulus` binary from the test build.
    fn binary(&self) -> PathBuf {
        let name = format!("annulus{}", env::consts::EXE_SUFFIX);
        self.logs.with_file_name("debug").join(name)
    }

    fn program_job(&self, program: &Program) -> Job {
        let folder = program.folder.to_string_lossy().into_owned();
        Job {
            name: program.source.clone(),
            command: format!("cargo xtest {}", program.source),
            words: vec![program.executable.to_string_lossy().into_owned()],
            folder: program.folder.clone(),
            // As `cargo test` sets it.
            environment: vec![("CARGO_MANIFEST_DIR".to_owned(), folder)],
            lane: Lane::Foreground,
            must_test: false,
        }
    }

    fn job_of(&self, step: &Step) -> Job {
        let must_test = step.kind == Kind::Tests;
        let command = format!("cargo xtest {}", step.name);
        let folder = self.root.join(step.folder);
        let mut job = Job { name: step.name.to_owned(), command, folder, must_test, ..self.job(step.command) };
        let environment = step.environment.iter().map(|(name, value)| ((*name).to_owned(), (*value).to_owned()));
        job.environment.extend(environment);
        if let Some(seeds) = step.seeds
            && env::var_os(SEEDS).is_none()
        {
            let seeds = if self.ci { seeds.ci } else { seeds.default };
            job.command = format!("{SEEDS}={seeds} {}", job.command);
            job.environment.push((SEEDS.to_owned(), seeds.to_string()));
        }
        job
    }

    /// Creates a background job from a command line without quoting.
    fn job(&self, line: &str) -> Job {
        Job {
            name: String::new(),
            command: line.to_owned(),
            words: line.split_whitespace().map(str::to_owned).collect(),
            folder: self.root.clone(),
            environment: Vec::new(),
            lane: Lane::Background,
            must_test: false,
        }
    }
}

/// Whether the program is a simulation, which has a separate step.
fn is_simulation(program: &Program) -> bool {
    STEPS.iter().any(|step| matches!(step.kind, Kind::Simulation(source) if source == program.source))
}

/// Splits `line` at white space into a command that runs in `folder`.
fn command(line: &str, folder: &Path) -> Command {
    let mut words = line.split_whitespace();
    let mut command = Command::new(words.next().expect("a line has a command"));
    command.args(words).current_dir(folder).env("CARGO_TERM_COLOR", "never");
    command
}

/// The folder of the workspace's Cargo.toml, two levels above this package.
fn workspace_root() -> PathBuf {
    let package =
        env::var_os("CARGO_MANIFEST_DIR").map_or_else(|| PathBuf::from(env!("CARGO_MANIFEST_DIR")), PathBuf::from);
    package.ancestors().nth(2).expect("tests/check is two levels below the root").to_path_buf()
}
