//! Simulates system suspend for a process.
//!
//! A preloaded `clock_gettime` stops CLOCK_MONOTONIC while the process is paused. The standard library and Tokio then
//! see the same times as on a suspended laptop. CLOCK_BOOTTIME keeps running.

use std::fs::{self, File};
use std::os::unix::fs::FileExt;
use std::path::PathBuf;
use std::process::Command;
use std::time::{Duration, Instant};

use rustix::process::{Pid, Signal, kill_process};
use tempfile::TempDir;

const CLOCK: &str = r#"
#define _GNU_SOURCE
#include <dlfcn.h>
#include <fcntl.h>
#include <stdlib.h>
#include <sys/mman.h>
#include <time.h>
static int (*real)(clockid_t, struct timespec *);
static volatile long *suspended; /* nanoseconds, written by the test */
__attribute__((constructor)) static void start(void) {
  suspended = mmap(0, sizeof *suspended, PROT_READ, MAP_SHARED, open(getenv("SUSPENDED"), O_RDONLY), 0);
  real = dlsym(RTLD_NEXT, "clock_gettime");
}
int clock_gettime(clockid_t id, struct timespec *time) {
  if (!real) start();
  int result = real(id, time);
  if (id == CLOCK_MONOTONIC || id == CLOCK_MONOTONIC_RAW || id == CLOCK_MONOTONIC_COARSE) {
    long now = time->tv_sec * 1000000000L + time->tv_nsec - *suspended;
    time->tv_sec = now / 1000000000L;
    time->tv_nsec = now % 1000000000L;
  }
  return result;
}
"#;

/// A machine that can be suspended. Processes run on it if they get its [`Machine::environment`].
pub struct Machine {
    folder: TempDir,
    suspended: Duration,
}

impl Machine {
    /// Compiles the preloaded library. Requires a C compiler, as the build does.
    pub fn new() -> Self {
        let folder = TempDir::with_prefix("annulus-machine-").expect("create a temporary directory");
        let machine = Self { folder, suspended: Duration::ZERO };
        let source = machine.folder.path().join("clock.c");
        fs::write(&source, CLOCK).expect("a file can be written");
        fs::write(machine.file(), [0; 8]).expect("a file can be written");
        let mut compiler = Command::new("cc");
        compiler.args(["-shared", "-fPIC", "-o"]).arg(machine.library()).arg(source).arg("-ldl");
        assert!(compiler.status().expect("there is a C compiler").success(), "the clock is compiled");
        machine
    }

    /// Variables that make a process run on this machine.
    pub fn environment(&self) -> [(&'static str, PathBuf); 2] {
        [("LD_PRELOAD", self.library()), ("SUSPENDED", self.file())]
    }

    /// Suspends the process until `during` completes.
    pub async fn suspend<T>(&mut self, process: Pid, during: impl Future<Output = T>) -> T {
        kill_process(process, Signal::STOP).expect("a child can be stopped");
        let began = Instant::now();
        let output = during.await;
        self.suspended += began.elapsed();
        let nanoseconds = i64::try_from(self.suspended.as_nanos()).expect("a short time");
        let file = File::options().write(true).open(self.file()).expect("the file exists");
        file.write_all_at(&nanoseconds.to_ne_bytes(), 0).expect("the file can be written");
        kill_process(process, Signal::CONT).expect("send SIGCONT");
        output
    }

    fn library(&self) -> PathBuf {
        self.folder.path().join("clock.so")
    }

    fn file(&self) -> PathBuf {
        self.folder.path().join("suspended")
    }
}

impl Default for Machine {
    fn default() -> Self {
        Self::new()
    }
}
