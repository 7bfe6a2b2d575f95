//! Runs jobs in parallel, to use the CPU while tests wait for timers.
//!
//! ```text
//!   first ─┬▶ foreground  features ─┬▶ scenarios ─▶ …  ─┬▶ last     tests with real stores mostly wait for timers
//!          │                        └▶ python ─▶ …     ─┤
//!          └▶ background  linters ─▶ … ─▶ simulations  ─┘           one at a time, with the lowest priority
//! ```
//!
//! Each job writes its output to a file instead of a pipe. A process that outlives the job therefore cannot block this
//! program, and the output can be read while the job runs.
//!
//! # Why jobs run in parallel
//!
//! Suites with real processes wait for leases, elections and timeouts, and leave half of the CPU idle. The linters
//! and the simulations use that time. They have the lowest priority, so that they do not affect the
//! suites' measurements. The cost is that a load-sensitive test is more likely to fail here than when it runs alone.

use std::collections::{BTreeSet, VecDeque};
use std::path::{Path, PathBuf};
use std::sync::mpsc::{self, RecvTimeoutError};
use std::sync::{Mutex, MutexGuard, PoisonError, RwLock};
use std::time::{Duration, Instant};
use std::{fs, io, thread};

use crate::process::command;

/// The time and the priority of a job.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Lane {
    /// Alone, before all other jobs.
    First,
    /// Without another job in the foreground, because it asserts times.
    WholeForeground,
    Foreground,
    Background,
    /// Alone, after all other jobs. Priorities have no effect between a container and its host.
    Last,
}

/// The lane of each worker. Real stores compete for CPU and disk, so only two suites run at a time.
const WORKERS: [Lane; 3] = [Lane::Foreground, Lane::Foreground, Lane::Background];

/// If no job finishes for this long, the running jobs are printed.
const PROGRESS_INTERVAL: Duration = Duration::from_mins(5);

/// A command with its folder, environment and priority.
#[derive(Debug, Clone)]
pub(crate) struct Job {
    pub(crate) name: String,
    /// The command that reruns only this job.
    pub(crate) command: String,
    pub(crate) words: Vec<String>,
    pub(crate) folder: PathBuf,
    pub(crate) environment: Vec<(String, String)>,
    pub(crate) lane: Lane,
    /// The job fails if it runs fewer tests.
    pub(crate) least_tests: u64,
}

/// The result of a finished job.
pub(crate) struct JobResult {
    pub(crate) job: Job,
    pub(crate) success: bool,
    pub(crate) output: String,
    pub(crate) took: Duration,
}

/// Runs all jobs and passes each result to `report`. A failed job does not stop the others. No new job starts after
/// `report` returns false.
pub(crate) fn run(jobs: &[Job], logs: &Path, mut report: impl FnMut(JobResult) -> bool) {
    let in_lanes = |lanes: &[Lane]| jobs.iter().filter(|job| lanes.contains(&job.lane)).cloned().collect();
    let phases: [(&[Lane], &[Lane]); 3] = [
        (&[], &[Lane::First]),
        (&[Lane::WholeForeground, Lane::Foreground], &[Lane::Background]),
        (&[], &[Lane::Last]),
    ];
    for (parallel, serial) in phases {
        if !run_phase(in_lanes(parallel), in_lanes(serial), logs, &mut report) {
            return;
        }
    }
}

/// Runs two jobs of `foreground` and one of `background` at a time. Returns false if `report` has.
fn run_phase(
    foreground: VecDeque<Job>,
    background: VecDeque<Job>,
    logs: &Path,
    report: &mut impl FnMut(JobResult) -> bool,
) -> bool {
    let (foreground, background) = (Mutex::new(foreground), Mutex::new(background));
    let (running, whole_foreground) = (Mutex::new(BTreeSet::new()), RwLock::new(()));
    thread::scope(|scope| {
        // One slot lets a worker start its next job while the previous one is reported. Dropping the receiver stops the
        // workers.
        let (sender, results) = mpsc::sync_channel(1);
        for lane in WORKERS {
            let queue = if lane == Lane::Foreground { &foreground } else { &background };
            let (sender, running, whole_foreground) = (sender.clone(), &running, &whole_foreground);
            scope.spawn(move || {
                // The queue stays locked until the job can start, so that no later job overtakes it.
                let next = || {
                    let mut queue = lock(queue);
                    let job = queue.pop_front()?;
                    let alone = (job.lane == Lane::WholeForeground).then(|| whole_foreground.write());
                    let shared = (job.lane == Lane::Foreground).then(|| whole_foreground.read());
                    Some((job, (alone, shared)))
                };
                while let Some((job, _turn)) = next() {
                    let name = job.name.clone();
                    lock(running).insert(name.clone());
                    let result = run_one(job, logs);
                    lock(running).remove(&name);
                    if sender.send(result).is_err() {
                        break;
                    }
                }
            });
        }
        drop(sender);
        loop {
            match results.recv_timeout(PROGRESS_INTERVAL) {
                Ok(result) => {
                    if !report(result) {
                        break false;
                    }
                }
                Err(RecvTimeoutError::Disconnected) => break true,
                Err(RecvTimeoutError::Timeout) => {
                    let running: Vec<String> = lock(&running).iter().cloned().collect();
                    eprintln!("still running: {}", running.join(", "));
                }
            }
        }
    })
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

/// Runs one job to completion and captures its output.
pub(crate) fn run_one(job: Job, logs: &Path) -> JobResult {
    let started = Instant::now();
    let log = logs.join(format!("{}.log", job.name.replace('/', "-")));
    let (success, output) = match try_run(&job, &log) {
        Ok(result) => result,
        Err(error) => (false, format!("`{}` could not be run: {error}\n", job.words.join(" "))),
    };
    JobResult { job, success, output, took: started.elapsed() }
}

fn try_run(job: &Job, log: &Path) -> io::Result<(bool, String)> {
    let with_path = |error: io::Error| io::Error::new(error.kind(), format!("log file {}: {error}", log.display()));
    let output = fs::File::create(log).map_err(with_path)?;
    let lowest = ["nice", "-n", "19"].iter().take(if job.lane == Lane::Background { 3 } else { 0 });
    let words: Vec<&str> = lowest.copied().chain(job.words.iter().map(String::as_str)).collect();
    let status = command(&words, &job.folder)
        .envs(job.environment.iter().map(|(name, value)| (name, value)))
        .stdout(output.try_clone()?)
        .stderr(output)
        .status()?;
    let mut text = String::from_utf8_lossy(&fs::read(log).map_err(with_path)?).into_owned();
    // Test output must not colour or clear the terminal.
    text.retain(|letter| !letter.is_control() || letter == '\n' || letter == '\t');
    if !status.success() {
        text.push_str(&format!("{}: {status}\n", job.name));
    }
    Ok((status.success(), text))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn job(name: &str, words: &[&str], lane: Lane) -> Job {
        Job {
            name: name.to_owned(),
            command: words.join(" "),
            words: words.iter().map(|word| (*word).to_owned()).collect(),
            folder: PathBuf::from("."),
            environment: Vec::new(),
            lane,
            least_tests: 0,
        }
    }

    /// A folder for the logs of one test.
    fn logs(name: &str) -> PathBuf {
        let folder = std::env::temp_dir().join(format!("annulus-check-{}-{name}", std::process::id()));
        fs::create_dir_all(&folder).unwrap();
        folder
    }

    #[test]
    fn a_failed_job_does_not_stop_the_others() {
        let logs = logs("fails");
        let jobs = vec![
            job("fails", &["cargo", "--no-such-option"], Lane::Foreground),
            job("missing", &["annulus-no-such-program"], Lane::Foreground),
            job("next", &["cargo", "--version"], Lane::Foreground),
            job("beside", &["cargo", "--version"], Lane::Background),
        ];
        let mut result = Vec::new();
        run(&jobs, &logs, |job| {
            result.push((job.job.name, job.success, job.output));
            true
        });
        result.sort();
        let success: Vec<(&str, bool)> = result.iter().map(|(name, success, _)| (name.as_str(), *success)).collect();
        assert_eq!(success, [("beside", true), ("fails", false), ("missing", false), ("next", true)]);
        assert!(result[1].2.contains("--no-such-option"), "{}", result[1].2);
        assert!(result[2].2.contains("`annulus-no-such-program` could not be run"), "{}", result[2].2);
        fs::remove_dir_all(logs).unwrap();
    }

    #[test]
    fn first_and_last_jobs_run_before_and_after_all_others() {
        let (logs, mut names) = (logs("order"), Vec::new());
        let lanes = [("c", Lane::Last), ("b", Lane::Background), ("a", Lane::First)];
        run(&lanes.map(|(name, lane)| job(name, &["true"], lane)), &logs, |result| {
            names.push(result.job.name);
            true
        });
        assert_eq!(names, ["a", "b", "c"]);
        fs::remove_dir_all(logs).unwrap();
    }

    #[test]
    fn no_job_starts_after_the_output_is_closed() {
        let logs = logs("unread");
        let jobs: Vec<Job> = (0..20).map(|_| job("one", &["cargo", "--version"], Lane::Foreground)).collect();
        let mut count = 0;
        run(&jobs, &logs, |_| {
            count += 1;
            false
        });
        assert_eq!(count, 1);
        fs::remove_dir_all(logs).unwrap();
    }
}
