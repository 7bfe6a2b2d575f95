//! Harness for tests with real processes: stores, fault injection, workloads and their checkers.
//!
//! ```text
//!  Dev ─ starts, kills, pauses, stops ─▶ annulus dev ─▶ members
//!  Store ─ controls each member directly ───────────────▶ ▲ │
//!  Load ─ continuous puts and gets ───────────────────────┘ │
//!   └─▶ History ◀── requests, responses and their times ────┘
//!          └─▶ check: is every key linearizable?
//!  Sidecar ─ a sidecar process ─▶ members
//!  load_server ─ runs a Load and a Dataset in a pod, controlled over HTTP
//!  Counter ─ an application that counts under a lock ─▶ its sidecar
//!  Machine ─ suspends the processes that run on it
//!  Cgroup ─ limits the memory and the disk of a member
//!  Bank, Contest ─ transaction and lock workloads with their own checks ─▶ members
//! ```
//!
//! The harness waits for conditions instead of sleeping wherever possible. Every wait has a timeout. No process
//! outlives its test, even if the test fails.

mod bank;
mod cgroup;
mod child;
mod counter;
mod credentials;
mod dataset;
mod dev;
mod disk_faults;
mod etcd;
mod events;
mod history;
mod http;
mod load;
mod load_server;
mod locks;
mod machine;
mod note;
mod ports;
mod shell;
mod sidecar;
mod store;
mod turn;
mod wait;

pub use self::http::{Failure, Http, HttpResponse};
pub use bank::Bank;
pub use cgroup::Cgroup;
pub use child::{ChildGuard, annulus};
pub use counter::{Count, Counter};
pub use credentials::Credentials;
pub use dataset::Dataset;
pub use dev::{Dev, Member};
pub use disk_faults::{SmallDisk, flip_bits_in_use};
pub use etcd::Etcd;
pub use events::{Event, Events};
pub use history::{History, Outcome, Seen, Violation};
pub use load::{Calls, Load, LoadConfig};
pub use load_server::{LoadServerConfig, Phase, Progress, Verdict, serve, serve_with_credentials};
pub use locks::Contest;
pub use machine::Machine;
pub use note::{print_note, skip};
pub use ports::free_ports;
pub use shell::Shell;
pub use sidecar::Sidecar;
pub use store::{Store, problem};
pub use turn::{Turn, alone};
pub use wait::until;
