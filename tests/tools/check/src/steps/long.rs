//! The steps that only `cargo xtest --all` has. Steps of several hours are split, because `--continue` repeats a whole step.

use super::defaults::{CHECK, CLIENT, ETCD, PROGRAM, WITHOUT_CGO};
use crate::lanes::Lane;
use crate::step::{Kind, Step};

/// In this profile, the seeds save more time than the separate build takes.
const SIMULATOR: Step = Step {
    command: "cargo test --profile campaign --package annulus-simulator --test seeds",
    kind: Kind::Tests,
    ..CHECK
};
const IN_NAMESPACES: &str =
    "unshare --map-root-user --net --mount --pid --fork --kill-child --mount-proc python3 -m unittest";
const LAST: Step = Step { lane: Lane::Last, ..CLIENT };

pub(super) const STEPS: &[Step] = &[
    Step { name: "reuse", command: "cargo test --test reuse", kind: Kind::Tests, lane: Lane::First, ..CHECK },
    Step {
        name: "processes",
        // The harness limits the number of stores. A thread also waits while another test runs alone.
        command: "cargo test --test processes -- --test-threads 4",
        lane: Lane::WholeForeground,
        ..PROGRAM
    },
    Step {
        name: "slow-members",
        command: IN_NAMESPACES,
        folder: "tests/processes/slow",
        lane: Lane::WholeForeground,
        ..CLIENT
    },
    Step {
        name: "browser",
        command: "unshare --map-root-user --net python3 isolated.py",
        folder: "tests/clients/browser",
        ..CLIENT
    },
    Step { name: "monitoring", command: IN_NAMESPACES, folder: "tests/kubernetes/monitoring", ..CLIENT },
    Step { name: "packages", command: "python3 tests/kubernetes/release/check_release.py", ..CLIENT },
    Step {
        name: "oracle",
        command: "go test -count=1 -timeout=1h ./oracle",
        environment: &[WITHOUT_CGO, ("ANNULUS_SEEDS", "3")],
        ..ETCD
    },
    Step { name: "buckets", command: "tests/processes/buckets $ANNULUS_BIN", ..CLIENT },
    // At the lowest priority, a member under Valgrind misses its deadlines.
    Step { name: "instructions", command: "python3 tests/measure/instructions/count.py", lane: Lane::Last, ..CHECK },
    Step {
        name: "doc",
        command: "cargo doc --workspace --no-deps",
        environment: &[("RUSTDOCFLAGS", "-D warnings")],
        ..CHECK
    },
    Step {
        name: "operator-cases",
        // `cargo test` runs only a share of the cases of these tests.
        command: "cargo test --package annulus-unify --package annulus-operator -- \
                  after_any_write change_the_outcome planner_converges inject::tests::properties",
        environment: &[("ANNULUS_ALL_CASES", "1")],
        kind: Kind::Tests,
        ..CHECK
    },
    Step {
        name: "operated",
        command: "cargo test --test operated-seeds",
        environment: &[("ANNULUS_SEEDS", "50")],
        ..PROGRAM
    },
    Step { name: "sim", environment: &[("ANNULUS_SEEDS", "200")], ..SIMULATOR },
    Step { name: "upgrade", command: "cargo test --test releases", lane: Lane::Last, ..PROGRAM },
    Step {
        name: "etcd-programs",
        command: "tests/clients/etcd/run $ANNULUS_BIN etcdctl traefik vault patroni kubernetes import snapshot \
                  jetcd npm crate etcd3gw go old_go storage",
        ..LAST
    },
    Step { name: "release", command: "python3 tests/kubernetes/release/check_release.py --static", ..LAST },
    Step { name: "kind/1", command: ".ci/kubernetes part 1 3", ..LAST },
    Step { name: "kind/2", command: ".ci/kubernetes part 2 3", ..LAST },
    Step { name: "kind/3", command: ".ci/kubernetes part 3 3", ..LAST },
    Step {
        name: "campaign/seeds-1",
        environment: &[("ANNULUS_FIRST_SEED", "300"), ("ANNULUS_SEEDS", "450")],
        ..SIMULATOR
    },
    Step {
        name: "campaign/seeds-2",
        environment: &[("ANNULUS_FIRST_SEED", "800"), ("ANNULUS_SEEDS", "450")],
        ..SIMULATOR
    },
    Step {
        name: "campaign/model",
        command: "cargo test --test simulator -- keyspace_model",
        environment: &[("ANNULUS_MODEL_SEEDS", "50")],
        ..PROGRAM
    },
    Step {
        name: "campaign/processes",
        command: "cargo test --test processes -- damage::campaign",
        environment: &[("ANNULUS_FAULT_MINUTES", "60")],
        lane: Lane::Foreground,
        ..PROGRAM
    },
];
