//! Parses the Rust files once for all tests, because parsing takes most of tidy's time.
//!
//! A syntax tree can't move between threads. So one thread owns the trees, and the tests send functions to it.

use std::cell::LazyCell;
use std::collections::BTreeMap;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::path::{Path, PathBuf};
use std::sync::LazyLock;
use std::sync::mpsc::{SyncSender, sync_channel};
use std::thread;

use crate::repository::{files_with_extension, text};

/// The syntax of every Rust file of the repository.
pub(crate) type Trees = BTreeMap<PathBuf, syn::File>;
type Job = Box<dyn FnOnce(&LazyCell<Trees>) + Send>;

static JOBS: LazyLock<SyncSender<Job>> = LazyLock::new(|| {
    let (sender, jobs) = sync_channel::<Job>(0);
    thread::spawn(move || {
        let trees: LazyCell<Trees> = LazyCell::new(parse_all);
        for job in jobs {
            // A panic fails only the test that sent the job.
            let _ = catch_unwind(AssertUnwindSafe(|| job(&trees)));
        }
    });
    sender
});

/// Calls `inspect` with the trees, and returns its result.
pub(crate) fn with_trees<T: Send + 'static>(inspect: impl FnOnce(&Trees) -> T + Send + 'static) -> T {
    let (sender, result) = sync_channel(1);
    let job: Job = Box::new(move |trees| sender.send(inspect(trees)).expect("the test waits"));
    JOBS.send(job).expect("the thread never ends");
    result.recv().expect("the inspection panicked; the output of one of the failed tests has the cause")
}

fn parse_all() -> Trees {
    files_with_extension("rs").into_iter().map(|file| (file.clone(), parse(&file))).collect()
}

fn parse(file: &Path) -> syn::File {
    let text = text(file).expect("a Rust file is text");
    syn::parse_file(&text).unwrap_or_else(|error| panic!("{}:{}: {error}", file.display(), error.span().start().line))
}
