//! One run of the checks: builds what the steps need, turns them into jobs, and records their results.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};
use std::time::Instant;
use std::{env, fs, io};

use crate::lanes::{self, Job, JobResult, Lane};
use crate::programs::{self, Program};
use crate::progress::Progress;
use crate::report::Report;
use crate::step::{Kind, Step};
use crate::timings;

pub(crate) struct Run {
    root: PathBuf,
    /// Cargo's target folder.
    target: PathBuf,
    logs: PathBuf,
    report: Report,
    progress: Progress,
    /// Prevents a concurrent run from writing to the same logs.
    _lock: fs::File,
}

impl Run {
    pub(crate) fn new(root: &Path) -> io::Result<Self> {
        let target = root.join(env::var_os("CARGO_TARGET_DIR").unwrap_or("target".into()));
        let logs = target.join("check");
        let with_path = |error: io::Error| io::Error::new(error.kind(), format!("{}: {error}", logs.display()));
        fs::create_dir_all(&logs).map_err(with_path)?;
        let lock = fs::File::create(logs.join("lock")).map_err(with_path)?;
        if let Err(fs::TryLockError::WouldBlock) = lock.try_lock() {
            println!("waiting for another `cargo xtest` in the same target folder");
            lock.lock().map_err(with_path)?;
        }
        let progress = Progress::new(logs.join("progress"), root);
        Ok(Self { root: root.to_owned(), target, logs, report: Report::default(), progress, _lock: lock })
    }

    /// Runs these steps. Returns true if none failed.
    pub(crate) fn all(mut self, mut steps: Vec<&Step>, continues: bool) -> io::Result<bool> {
        let started = Instant::now();
        for step in steps.extract_if(.., |step| continues && self.progress.has_passed(step.name)) {
            self.report.print(&format!("earlier            {}", step.name));
        }
        let programs = self.build(&steps);
        for step in steps.extract_if(.., |step| programs.is_none() && step.kind != Kind::Check) {
            self.report.fail(step.name, "it needs the build");
        }
        let jobs: Vec<Job> = steps.iter().map(|step| self.job_of(step, programs.as_deref().unwrap_or(&[]))).collect();
        let mut recorded = Ok(());
        lanes::run(&jobs, &self.logs, |result| {
            let name = result.job.name.clone();
            recorded = self.progress.record(&name, self.report.end(result));
            recorded.is_ok() && self.report.has_reader()
        });
        recorded.map(|()| self.report.finish(started.elapsed()))
    }

    /// Builds all that `cargo test` builds, with the binaries and the examples. Returns false if that failed.
    pub(crate) fn build_tests(&mut self) -> bool {
        self.cargo("build", "cargo test --no-run --timings").is_some()
    }

    /// Builds what these steps need, and returns their test programs. Returns `None` if a build has failed.
    fn build(&mut self, steps: &[&Step]) -> Option<Vec<Program>> {
        if steps.iter().any(|step| step.kind != Kind::Check) && !self.build_tests() {
            return None;
        }
        let names: BTreeSet<&str> = steps.iter().filter_map(|step| step.program()).collect();
        if names.is_empty() {
            return Some(Vec::new());
        }
        let line = names.iter().fold(programs::BUILD.to_owned(), |line, name| line + " --test " + name);
        Some(programs::from_messages(&self.cargo("build/programs", &line)?))
    }

    /// Runs a build, and prints its slowest crates. Returns its output if it has succeeded.
    fn cargo(&mut self, name: &str, line: &str) -> Option<String> {
        self.report.print(&format!("running `{line}`"));
        let mut result: JobResult = lanes::run_one(self.job(name, line), &self.logs);
        let output = result.output.clone();
        result.output = output.lines().filter(|line| !line.starts_with('{')).flat_map(|line| [line, "\n"]).collect();
        self.report.end(result).then_some(())?;
        let page = fs::read_to_string(self.target.join("cargo-timings/cargo-timing.html")).unwrap_or_default();
        timings::slowest_crates(&page).lines().for_each(|line| self.report.print(line));
        Some(output)
    }

    fn job_of(&self, step: &Step, programs: &[Program]) -> Job {
        let mut job = Job {
            command: format!("cargo xtest {}", step.name),
            folder: self.root.join(step.folder),
            lane: step.lane,
            least_tests: step.least_tests(),
            ..self.job(step.name, step.command)
        };
        let defaults = step.environment.iter().filter(|(name, _)| env::var_os(name).is_none());
        job.environment.extend(defaults.map(|(name, value)| ((*name).to_owned(), (*value).to_owned())));
        let text = |path: &Path| path.to_string_lossy().into_owned();
        if step.kind == Kind::Client {
            let binary = text(&self.target.join("debug/annulus"));
            job.words.iter_mut().filter(|word| *word == "$ANNULUS_BIN").for_each(|word| word.clone_from(&binary));
            job.environment.push(("ANNULUS_BIN".to_owned(), binary));
        }
        if let Some(name) = step.program() {
            let program = programs.iter().find(|program| program.name == name).expect("all programs were built");
            let arguments = job.words.iter().skip_while(|word| *word != "--").skip(1).cloned();
            let timed = [text(&self.root.join(".ci/timed")), text(&program.executable)];
            job.words = timed.into_iter().chain(arguments).collect();
            // As `cargo test` runs it.
            job.folder.clone_from(&program.folder);
            job.environment.push(("CARGO_MANIFEST_DIR".to_owned(), text(&program.folder)));
        }
        job
    }

    /// Creates a job from a command line without quoting.
    fn job(&self, name: &str, line: &str) -> Job {
        Job {
            name: name.to_owned(),
            command: line.to_owned(),
            words: line.split_whitespace().map(str::to_owned).collect(),
            folder: self.root.clone(),
            environment: Vec::new(),
            lane: Lane::First,
            least_tests: 0,
        }
    }
}
