//! Default values and folders for the tables of steps.

use crate::lanes::Lane;
use crate::step::{Kind, Step, When};

pub(super) const CHECK: Step = Step {
    name: "",
    when: When::Long,
    command: "",
    folder: "",
    environment: &[],
    kind: Kind::Check,
    lane: Lane::Background,
};
pub(super) const PROGRAM: Step = Step { kind: Kind::Program, ..CHECK };
pub(super) const CLIENT: Step = Step { kind: Kind::Client, lane: Lane::Foreground, ..CHECK };

/// All builds of etcd's packages use the same settings, so that they share Go's cache.
pub(super) const WITHOUT_CGO: (&str, &str) = ("CGO_ENABLED", "0");
/// Go builds etcd and etcdctl for these steps.
pub(super) const ETCD: Step = Step { folder: "tests/clients/etcd", environment: &[WITHOUT_CGO], ..CLIENT };

pub(super) const PYTHON: &str = "node/clients/python";
pub(super) const JAVASCRIPT: &str = "node/clients/javascript";
pub(super) const GO: &str = "node/clients/go";
pub(super) const KSTATUS: &str = "tests/kubernetes/kstatus";
