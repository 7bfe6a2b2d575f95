//! Prints one line per job, the output of failed jobs, and the totals.

use std::io::{Write, stdout};
use std::time::Duration;

use crate::lanes::JobResult;
use crate::timings::slowest_tests;

/// The sums of the `test result:` lines in an output.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(crate) struct Counts {
    passed: u64,
    failed: u64,
    ignored: u64,
}

impl Counts {
    /// Adds up every line like `test result: ok. 12 passed; 0 failed; 1 ignored; 0 measured; 3 filtered out; …`.
    pub(crate) fn of(output: &str) -> Self {
        let mut counts = Self::default();
        for line in output.lines().filter(|line| line.starts_with("test result: ")) {
            counts.add(Self::of_line(line));
        }
        counts
    }

    /// Number of tests that ran.
    pub(crate) fn ran(self) -> u64 {
        self.passed + self.failed
    }

    fn of_line(line: &str) -> Self {
        let count = |what: &str| -> u64 {
            let field = line.split(['.', ';']).map(str::trim).find_map(|field| field.strip_suffix(what));
            field.and_then(|number| number.trim().parse().ok()).unwrap_or(0)
        };
        Self { passed: count(" passed"), failed: count(" failed"), ignored: count(" ignored") }
    }

    fn add(&mut self, other: Self) {
        self.passed += other.passed;
        self.failed += other.failed;
        self.ignored += other.ignored;
    }
}

/// Whether a line reports skipped tests, in the words of our harness, Python's unittest or Node.js.
fn reports_a_skip(line: &str) -> bool {
    let count_of_node = line.strip_prefix("# skipped ").or_else(|| line.strip_prefix("ℹ skipped "));
    line.contains("skipped: ") || line.starts_with("OK (skipped=") || count_of_node.is_some_and(|count| count != "0")
}

/// Prints job results and accumulates the totals.
#[derive(Default)]
pub(crate) struct Report {
    totals: Counts,
    failures: Vec<String>,
    /// Whether a line could not be printed, as after `cargo xtest | head`.
    stdout_closed: bool,
}

impl Report {
    /// Prints a line.
    pub(crate) fn print(&mut self, line: &str) {
        // Only `println!` is captured in tests. Their examples of failures must not appear in the output of `cargo test`.
        if cfg!(test) {
            return println!("{line}");
        }
        self.stdout_closed |= writeln!(stdout(), "{line}").is_err();
    }

    /// Whether stdout is still open.
    pub(crate) fn has_reader(&self) -> bool {
        !self.stdout_closed
    }

    /// Prints the result of a job. Returns false if it failed.
    pub(crate) fn end(&mut self, result: JobResult) -> bool {
        let JobResult { job, success, mut output, took } = result;
        let mut counts = Counts::of(&output);
        let lacks_tests = success && counts.ran() < job.least_tests;
        if lacks_tests {
            output.push_str(&format!("the command ran {} tests, and must run {}\n", counts.ran(), job.least_tests));
        }
        let has_skipped = output.lines().any(reports_a_skip);
        if has_skipped {
            output.push_str("a step must not skip tests\n");
        }
        let passed = success && !lacks_tests && !has_skipped;
        let seconds = took.as_secs_f64();
        let tests = if counts.ran() > 0 { format!(", {} passed", counts.passed) } else { String::new() };
        if passed {
            self.print(&format!("ok      {seconds:7.1} s  {}{tests}", job.name));
            // A check without tests counts as one passed test.
            counts.passed = counts.passed.max(1);
            slowest_tests(&output).lines().for_each(|line| self.print(line));
        } else {
            self.print(&format!("FAILED  {seconds:7.1} s  {}\n{output}run it again: {}", job.name, job.command));
            // The totals must show a failure even if no test failed.
            counts.failed = counts.failed.max(1);
            self.failures.push(job.name);
        }
        self.totals.add(counts);
        passed
    }

    /// Counts a step as failed without running it.
    pub(crate) fn fail(&mut self, step: &str, reason: &str) {
        self.print(&format!("FAILED             {step}: {reason}"));
        self.totals.failed += 1;
        self.failures.push(step.to_owned());
    }

    /// Prints the totals. Returns true if nothing failed and all output was written.
    pub(crate) fn finish(mut self, took: Duration) -> bool {
        if !self.failures.is_empty() {
            self.print(&format!("failed: {}", self.failures.join(", ")));
            self.print("if a tool is missing, `eval \"$(.ci/tools)\"` installs it");
        }
        self.print(&format!("took {:.1} s", took.as_secs_f64()));
        let skipped = self.totals.ignored;
        self.print(&format!("{} passed, {} failed, {skipped} skipped", self.totals.passed, self.totals.failed));
        self.failures.is_empty() && self.has_reader()
    }
}

#[cfg(test)]
mod tests {
    use std::path::PathBuf;

    use super::*;
    use crate::lanes::{Job, Lane};

    const OUTPUT: &str = "\
running 14 tests
test a ... ok
test result: FAILED. 12 passed; 2 failed; 1 ignored; 0 measured; 3 filtered out; finished in 1.25s

   Doc-tests three
test result: ok. 3 passed; 0 failed; 0 ignored; 0 measured; 0 filtered out; finished in 0.31s
";

    fn result(success: bool, must_test: bool, output: &str) -> JobResult {
        let job = Job {
            name: "one".to_owned(),
            command: "cargo one".to_owned(),
            words: Vec::new(),
            folder: PathBuf::new(),
            environment: Vec::new(),
            lane: Lane::Foreground,
            least_tests: must_test.into(),
        };
        JobResult { job, success, output: output.to_owned(), took: Duration::ZERO }
    }

    #[test]
    fn the_counts_are_the_sums_of_the_result_lines() {
        assert_eq!(Counts::of(OUTPUT), Counts { passed: 15, failed: 2, ignored: 1 });
    }

    #[test]
    fn an_output_without_result_lines_ran_nothing() {
        assert_eq!(Counts::of("Finished\nmy test result: 3 passed\n").ran(), 0);
    }

    #[test]
    fn a_failed_job_counts_as_at_least_one_failure() {
        let mut report = Report::default();
        assert!(!report.end(result(false, false, "badly formatted")));
        assert_eq!(report.totals.failed, 1);
        assert!(!report.finish(Duration::ZERO));
    }

    #[test]
    fn a_test_job_fails_if_it_runs_no_tests() {
        let mut report = Report::default();
        assert!(report.end(result(true, false, "")));
        assert_eq!(report.totals.passed, 1);
        assert!(!report.end(result(true, true, "test result: ok. 0 passed; 0 failed\n")));
        assert!(!report.finish(Duration::ZERO));
    }

    #[test]
    fn a_skipped_test_fails_its_job() {
        for output in ["skipped: no cluster", "OK (skipped=2)", "# skipped 1", "ℹ skipped 10"] {
            assert!(!Report::default().end(result(true, false, output)));
        }
        assert!(Report::default().end(result(true, false, "ok 1 - a dead leader is skipped\n# skipped 0\nOK")));
    }
}
