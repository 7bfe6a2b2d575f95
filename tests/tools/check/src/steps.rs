//! The table of checks.

use crate::inputs::Inputs;
use crate::lanes::Lane;
use crate::tools::Tool;

/// A check, with its command and requirements.
pub(crate) struct Step {
    /// The name in `cargo xtest NAME`.
    pub(crate) name: &'static str,
    /// Split at spaces, without a shell or quoting.
    pub(crate) command: &'static str,
    /// Working directory, relative to the workspace root.
    pub(crate) folder: &'static str,
    pub(crate) environment: &'static [(&'static str, &'static str)],
    pub(crate) seeds: Option<Seeds>,
    pub(crate) needs: &'static [Tool],
    pub(crate) kind: Kind,
    /// Programs that the step needs in addition to `annulus`.
    pub(crate) build: Option<Build>,
    pub(crate) lane: Lane,
    /// Only for long suites. `--changed` runs them only if these have changed.
    pub(crate) inputs: Option<Inputs>,
}

impl Step {
    /// Whether the step requires the project to compile.
    pub(crate) fn compiles(&self) -> bool {
        let is_cargo = self.command.starts_with("cargo ") && !matches!(self.needs, [Tool::Rustfmt | Tool::Deny]);
        let counts_instructions = matches!(self.needs, [.., Tool::Valgrind]);
        is_cargo || counts_instructions || self.kind == Kind::Client
    }

    /// The test program that the step needs, which is built before the lanes start.
    pub(crate) fn program(&self) -> Option<&'static str> {
        match self.kind {
            Kind::Program | Kind::Upgrade => self.command.split(' ').skip_while(|word| *word != "--test").nth(1),
            // Cargo builds the `annulus` binary with this program.
            Kind::Client => Some("smoke"),
            Kind::Check | Kind::Tests => None,
        }
    }
}

/// Determines how a step is turned into a job.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Kind {
    /// A command that runs no tests.
    Check,
    /// A command that must run at least one test.
    Tests,
    /// A test program. It runs without Cargo, so that it does not wait for a build in another lane.
    Program,
    /// A test program that also needs the released binaries.
    Upgrade,
    /// The tests of a client library in another language. They use the `annulus` binary from the test build.
    Client,
}

/// A command that runs before the lanes start. Its step does not run if it fails.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Build {
    pub(crate) name: &'static str,
    pub(crate) command: &'static str,
}

/// Number of random seeds that a simulation runs.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Seeds {
    pub(crate) default: u32,
    /// With `CI=true`.
    pub(crate) ci: u32,
}

/// Default values for the steps below.
const CHECK: Step = Step {
    name: "",
    command: "",
    folder: "",
    environment: &[],
    seeds: None,
    needs: &[],
    kind: Kind::Check,
    build: None,
    lane: Lane::Background,
    inputs: None,
};

/// Default values for the tests of client libraries.
const CLIENT: Step = Step {
    kind: Kind::Client,
    lane: Lane::Foreground,
    inputs: Some(Inputs { package: "annulus", paths: &["node/clients", "tests/upgrade"] }),
    ..CHECK
};

/// Default values for the comparisons with etcd. Go builds etcd and etcdctl for them.
const ORACLE: Step = Step {
    folder: ETCD,
    environment: WITHOUT_CGO,
    needs: &[Tool::Go],
    inputs: Some(Inputs { package: "annulus", paths: &[ETCD] }),
    ..CLIENT
};

/// Default values for the linters of the driver for Kubernetes' storage tests. They compile large parts of Kubernetes.
const GO_PROGRAM: Step = Step {
    folder: "tests/clients/etcd/clients/go",
    environment: WITHOUT_CGO,
    inputs: Some(Inputs { package: "annulus-check", paths: &["tests/clients/etcd/clients/go"] }),
    ..CHECK
};

const STORAGE_TESTS: Step = Step {
    folder: "tests/clients/etcd/kubernetes",
    environment: WITHOUT_CGO,
    inputs: Some(Inputs { package: "annulus-check", paths: &["tests/clients/etcd/kubernetes", "tests/clients/etcd/servers"] }),
    ..CHECK
};

/// All builds of etcd's packages use the same settings, so that they share Go's cache.
const WITHOUT_CGO: &[(&str, &str)] = &[("CGO_ENABLED", "0")];

const ETCD: &str = "tests/clients/etcd";
const PYTHON: &str = "node/clients/python";
const JAVASCRIPT: &str = "node/clients/javascript";
const GO: &str = "node/clients/go";
const KSTATUS: &str = "tests/kubernetes/kstatus";

const BUILD_OPERATOR: Build =
    Build { name: "build-operator", command: "cargo build --profile test --example api_server --bin annulus-operator" };

/// Builds the releases in `released/` in the target folder.
pub(crate) const BUILD_RELEASED: &str = "tests/upgrade/released binary";

/// Every check, in the order in which they start.
pub(crate) const STEPS: &[Step] = &[
    Step { name: "fmt", command: "cargo fmt --all --check", needs: &[Tool::Rustfmt], lane: Lane::First, ..CHECK },
    // The README's second command.
    Step { name: "test", command: "cargo test --no-fail-fast", kind: Kind::Tests, lane: Lane::First, ..CHECK },
    Step { name: "reuse", command: "cargo test --test reuse", kind: Kind::Tests, lane: Lane::First, ..CHECK },
    Step {
        name: "processes",
        // The harness limits the number of stores. A thread also waits while another test runs alone.
        command: "cargo test --test processes -- --test-threads 4",
        kind: Kind::Program,
        lane: Lane::WholeForeground,
        inputs: Some(Inputs { package: "annulus", paths: &["tests/processes/long"] }),
        ..CHECK
    },
    Step {
        name: "releases",
        command: "cargo test --test releases",
        needs: &[Tool::History],
        kind: Kind::Upgrade,
        lane: Lane::WholeForeground,
        inputs: Some(Inputs { package: "annulus", paths: &["tests/upgrade"] }),
        ..CHECK
    },
    Step {
        name: "slow-members",
        command: "unshare --map-root-user --net --mount --pid --fork --kill-child --mount-proc python3 -m unittest",
        folder: "tests/processes/slow",
        needs: &[Tool::Python, Tool::Strace, Tool::Namespaces],
        lane: Lane::WholeForeground,
        inputs: Some(Inputs { package: "annulus", paths: &["tests/processes/slow"] }),
        ..CLIENT
    },
    Step { name: "python", command: "python3 -m unittest", folder: PYTHON, needs: &[Tool::Python], ..CLIENT },
    Step { name: "javascript", command: "node --test", folder: JAVASCRIPT, needs: &[Tool::Node], ..CLIENT },
    // Without the result cache, because the tests depend on the stores that they start.
    Step { name: "go", command: "go test -count=1 ./...", folder: GO, needs: &[Tool::Go], ..CLIENT },
    Step {
        name: "scenarios",
        command: "python3 -m unittest",
        folder: "tests/clients/scenarios",
        needs: &[Tool::Python, Tool::Node, Tool::Go, Tool::Openssl],
        build: Some(Build { name: "build-driver", command: "cargo build --profile test --example driver" }),
        inputs: Some(Inputs { package: "annulus", paths: &["node/clients", "tests/clients/scenarios"] }),
        ..CLIENT
    },
    Step {
        name: "browser",
        // Chromium cancels its requests when a network interface changes, for example at the start of a kind cluster.
        command: "unshare --map-root-user --net python3 isolated.py",
        folder: "tests/clients/browser",
        needs: &[Tool::Python, Tool::Chromium, Tool::Nginx, Tool::Namespaces],
        inputs: Some(Inputs { package: "annulus", paths: &["tests/clients/browser", "tests/clients/scenarios"] }),
        ..CLIENT
    },
    Step {
        name: "monitoring",
        command: "unshare --map-root-user --net --mount --pid --fork --kill-child --mount-proc python3 -m unittest",
        folder: "tests/kubernetes/monitoring",
        needs: &[
            Tool::Python,
            Tool::Helm,
            Tool::Chromium,
            Tool::Openssl,
            Tool::Prometheus,
            Tool::Promtool,
            Tool::Namespaces,
        ],
        build: Some(BUILD_OPERATOR),
        inputs: Some(Inputs {
            package: "annulus",
            paths: &[
                "charts",
                "docs/metrics.md",
                "docs/monitoring.md",
                "operator",
                "tests/clients/browser",
                "tests/clients/scenarios",
                "tests/simulation/fake-kubernetes",
                "tests/kubernetes/monitoring",
            ],
        }),
        ..CLIENT
    },
    Step {
        name: "release",
        // It packs the programs of the test build. `.ci/kubernetes` builds the static ones if it has the time.
        command: "python3 tests/kubernetes/release/check_release.py",
        needs: &[
            Tool::Python,
            Tool::Node,
            Tool::Helm,
            Tool::Mdbook,
            Tool::Systemd,
            Tool::Dpkg,
            Tool::Etcdctl,
            Tool::Root,
        ],
        build: Some(BUILD_OPERATOR),
        // Nearly every file is an input.
        inputs: None,
        ..CLIENT
    },
    Step {
        name: "etcd",
        command: "go test -count=1 -timeout=1h -skip=Etcdctl ./oracle",
        seeds: Some(Seeds { default: 1, ci: 3 }),
        ..ORACLE
    },
    Step { name: "etcdctl", command: "go test -count=1 -run=Etcdctl ./oracle", ..ORACLE },
    Step {
        name: "released-python",
        command: "tests/upgrade/released client python python3 -m unittest",
        needs: &[Tool::Python, Tool::History],
        ..CLIENT
    },
    Step {
        name: "released-javascript",
        command: "tests/upgrade/released client javascript node --test",
        needs: &[Tool::Node, Tool::History],
        ..CLIENT
    },
    Step {
        name: "released-go",
        command: "tests/upgrade/released client go go test -count=1 ./...",
        needs: &[Tool::Go, Tool::History],
        ..CLIENT
    },
    Step {
        name: "clippy",
        command: "cargo clippy --workspace --all-targets -- -D warnings",
        needs: &[Tool::Clippy],
        ..CHECK
    },
    // `--all-targets` leaves out the programs with `test = false`.
    Step { name: "clippy-long", command: "cargo clippy --test * -- -D warnings", needs: &[Tool::Clippy], ..CHECK },
    Step {
        name: "client-api",
        command: "python3 tests/upgrade/public_api.py",
        needs: &[Tool::Python],
        inputs: Some(Inputs { package: "annulus-client", paths: &["tests/upgrade"] }),
        ..CHECK
    },
    Step {
        name: "client-api-tests",
        command: "python3 tests/upgrade/public_api_test.py",
        needs: &[Tool::Python],
        inputs: Some(Inputs { package: "annulus-check", paths: &["tests/upgrade"] }),
        ..CHECK
    },
    Step {
        name: "deny",
        // Advisories are checked separately: they need network access, and can change without any change to the code.
        command: "cargo deny check bans licenses sources",
        needs: &[Tool::Deny],
        ..CHECK
    },
    Step {
        name: "charts",
        command: "helm lint --strict --quiet charts/annulus-crds charts/annulus-operator",
        needs: &[Tool::Helm],
        ..CHECK
    },
    Step {
        name: "dashboards",
        command: "python3 charts/dashboards/dashboards.py --check",
        needs: &[Tool::Python],
        ..CHECK
    },
    Step { name: "chart-tests", command: "cargo test --test charts", needs: &[Tool::Helm], kind: Kind::Tests, ..CHECK },
    Step {
        name: "doc",
        command: "cargo doc --workspace --no-deps",
        environment: &[("RUSTDOCFLAGS", "-D warnings")],
        ..CHECK
    },
    Step {
        name: "shellcheck",
        command: "shellcheck .ci/kind .ci/kubernetes .ci/run charts/images charts/release/debian/postinst charts/release/debian/postrm charts/release/debian/prerm charts/release/publish charts/train tests/processes/buckets tests/campaign tests/upgrade/released tests/clients/etcd/cluster tests/clients/etcd/programs tests/clients/etcd/run tests/kubernetes/release/emulated tests/processes/slow/run",
        needs: &[Tool::Shellcheck],
        ..CHECK
    },
    Step { name: "actionlint", command: "actionlint", needs: &[Tool::Actionlint], ..CHECK },
    Step {
        name: "clang-tidy",
        command: "clang-tidy --quiet --checks=bugprone-*,cert-* --warnings-as-errors=* charts/name_lookup.c -- -std=c2x -Wall -Wextra",
        needs: &[Tool::ClangTidy],
        ..CHECK
    },
    Step {
        name: "manual",
        command: "python3 -B charts/release/manual_site.py",
        needs: &[Tool::Python, Tool::Mdbook],
        ..CHECK
    },
    Step {
        name: "ruff",
        command: "ruff check --quiet --no-cache charts tests node/clients",
        needs: &[Tool::Ruff],
        ..CHECK
    },
    Step {
        name: "ruff-format",
        command: "ruff format --check --no-cache charts node/clients tests/clients/browser tests/clients/scenarios tests/clients/etcd tests/measure/instructions tests/kubernetes/monitoring tests/kubernetes/release tests/processes/slow",
        needs: &[Tool::Ruff],
        ..CHECK
    },
    Step {
        name: "mypy",
        command: "mypy --strict --cache-dir=/dev/null --no-error-summary charts tests",
        needs: &[Tool::Mypy],
        ..CHECK
    },
    Step {
        name: "mypy-client",
        command: "mypy --cache-dir=/dev/null --no-error-summary",
        folder: PYTHON,
        needs: &[Tool::Mypy],
        ..CHECK
    },
    // ESLint, and the type checker of TypeScript.
    Step { name: "eslint", command: "npm run lint", folder: JAVASCRIPT, needs: &[Tool::Eslint], ..CHECK },
    Step {
        name: "console-eslint",
        command: "npm --prefix node/clients/javascript exec --no -- \
                  eslint --config node/member/console/eslint.config.mjs node/member/console",
        needs: &[Tool::Eslint],
        ..CHECK
    },
    Step {
        name: "console-types",
        command: "npm --prefix node/clients/javascript exec --no -- tsc --project node/member/console",
        needs: &[Tool::Eslint],
        ..CHECK
    },
    Step {
        name: "gofmt",
        command: "gofmt -d node/clients/go tests/clients/etcd tests/kubernetes/kstatus",
        needs: &[Tool::Gofmt],
        ..CHECK
    },
    Step { name: "go-vet", command: "go vet ./...", folder: GO, needs: &[Tool::Go], ..CHECK },
    Step { name: "staticcheck", command: "staticcheck ./...", folder: GO, needs: &[Tool::Staticcheck], ..CHECK },
    Step { name: "kstatus", command: "go test -count=1 -vet=all ./...", folder: KSTATUS, needs: &[Tool::Go], ..CHECK },
    Step { name: "kstatus-lint", command: "staticcheck ./...", folder: KSTATUS, needs: &[Tool::Staticcheck], ..CHECK },
    Step {
        name: "etcd-vet",
        command: "go vet ./... annulus.dev/tests/clients/etcd/servers/...",
        folder: ETCD,
        environment: WITHOUT_CGO,
        needs: &[Tool::Go],
        ..CHECK
    },
    Step {
        name: "etcd-lint",
        command: "staticcheck ./... annulus.dev/tests/clients/etcd/servers/...",
        folder: ETCD,
        environment: WITHOUT_CGO,
        needs: &[Tool::Staticcheck],
        ..CHECK
    },
    Step {
        name: "etcd-eslint",
        command: "npm --prefix node/clients/javascript exec --no -- \
                  eslint --config node/clients/javascript/eslint.config.js tests/clients/etcd/clients/javascript",
        needs: &[Tool::Eslint],
        ..CHECK
    },
    Step {
        name: "etcd-fmt",
        command: "cargo fmt --check",
        folder: "tests/clients/etcd/clients/rust",
        needs: &[Tool::Rustfmt],
        ..CHECK
    },
    Step {
        name: "etcd-clippy",
        command: "cargo clippy --locked -- -D warnings",
        folder: "tests/clients/etcd/clients/rust",
        needs: &[Tool::Clippy, Tool::Protoc],
        ..CHECK
    },
    Step {
        name: "etcd-java",
        command: "mvn --batch-mode compiler:compile checkstyle:check",
        folder: "tests/clients/etcd/clients/java",
        needs: &[Tool::Maven],
        ..CHECK
    },
    Step { name: "etcd-go-vet", command: "go vet ./...", needs: &[Tool::Go], ..GO_PROGRAM },
    Step { name: "etcd-go-lint", command: "staticcheck ./...", needs: &[Tool::Staticcheck], ..GO_PROGRAM },
    Step { name: "etcd-storage-vet", command: "go vet ./...", needs: &[Tool::Go], ..STORAGE_TESTS },
    Step { name: "etcd-storage-lint", command: "staticcheck ./...", needs: &[Tool::Staticcheck], ..STORAGE_TESTS },
    // Builds the binary that the README's first command runs.
    Step { name: "build", command: "cargo build --release --package annulus --no-default-features", ..CHECK },
    Step {
        name: "instructions",
        command: "python3 tests/measure/instructions/count.py",
        needs: &[Tool::Python, Tool::Valgrind],
        // At the lowest priority, a member under Valgrind misses its deadlines.
        lane: Lane::Foreground,
        inputs: Some(Inputs { package: "annulus", paths: &["tests/measure/instructions", "tests/simulation/simulator"] }),
        ..CHECK
    },
    Step {
        name: "sim",
        // In this profile, the seeds save more time than the separate build takes.
        command: "cargo test --profile campaign --package annulus-simulator --test seeds",
        seeds: Some(Seeds { default: 40, ci: 200 }),
        kind: Kind::Tests,
        inputs: Some(Inputs { package: "annulus-simulator", paths: &[] }),
        ..CHECK
    },
    Step {
        name: "operator-cases",
        // `cargo test` runs only a share of the cases of these tests.
        command: "cargo test --package annulus-unify --package annulus-operator -- \
                  after_any_write change_the_outcome planner_converges inject::tests::properties",
        environment: &[("ANNULUS_ALL_CASES", "1")],
        kind: Kind::Tests,
        inputs: Some(Inputs { package: "annulus-operator", paths: &[] }),
        ..CHECK
    },
    Step {
        name: "operated",
        command: "cargo test --test operated-seeds",
        seeds: Some(Seeds { default: 10, ci: 50 }),
        kind: Kind::Program,
        inputs: Some(Inputs { package: "annulus-operated", paths: &[] }),
        ..CHECK
    },
];

/// Checks that no step runs, with the commands that run them.
pub(crate) const SEPARATE_CHECKS: &[(&str, &str)] = &[
    ("the store on a Kubernetes cluster", ".ci/kubernetes"),
    ("the long campaign of faults", "tests/campaign"),
    ("backups to MinIO and SeaweedFS", "tests/processes/buckets ANNULUS"),
    ("real programs on the etcd API", "tests/clients/etcd/run ANNULUS"),
    ("the arm64 binary of a release", "tests/kubernetes/release/emulated FOLDER"),
    ("the build for macOS", "just macos"),
    ("known vulnerabilities", "cargo deny check advisories"),
];

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;

    #[test]
    fn every_step_has_a_unique_name_and_a_command() {
        let names: BTreeSet<&str> = STEPS.iter().map(|step| step.name).collect();
        assert_eq!(names.len(), STEPS.len());
        assert!(STEPS.iter().all(|step| !step.name.is_empty() && !step.command.is_empty()));
    }

    #[test]
    fn non_cargo_steps_declare_their_tool() {
        for step in STEPS.iter().filter(|step| !step.command.starts_with("cargo ")) {
            let program = step.command.split(' ').next().unwrap();
            assert!(step.needs.iter().any(|tool| tool.probe().starts_with(program)), "{}", step.name);
        }
    }

    #[test]
    fn a_step_that_calls_cargo_test_must_run_tests() {
        for step in STEPS {
            let runs_tests = !matches!(step.kind, Kind::Check | Kind::Client);
            assert_eq!(step.command.starts_with("cargo test"), runs_tests, "{}", step.name);
        }
    }

    #[test]
    fn lists_the_steps_that_need_no_build() {
        let quick: Vec<&str> = STEPS.iter().filter(|step| !step.compiles()).map(|step| step.name).collect();
        let clients = [
            "mypy-client",
            "eslint",
            "console-eslint",
            "console-types",
            "gofmt",
            "go-vet",
            "staticcheck",
            "kstatus",
            "kstatus-lint",
        ];
        assert_eq!(
            quick,
            [
                &[
                    "fmt",
                    "client-api",
                    "client-api-tests",
                    "deny",
                    "charts",
                    "dashboards",
                    "shellcheck",
                    "actionlint",
                    "clang-tidy",
                    "manual",
                    "ruff",
                    "ruff-format",
                    "mypy"
                ][..],
                &clients,
                &[
                    "etcd-vet",
                    "etcd-lint",
                    "etcd-eslint",
                    "etcd-fmt",
                    "etcd-java",
                    "etcd-go-vet",
                    "etcd-go-lint",
                    "etcd-storage-vet",
                    "etcd-storage-lint"
                ]
            ]
            .concat()
        );
    }

    #[test]
    fn every_step_of_a_program_names_it() {
        let programs = STEPS.iter().filter(|step| matches!(step.kind, Kind::Program | Kind::Upgrade));
        let names: Vec<_> = programs.map(|step| step.program().unwrap()).collect();
        assert_eq!(names, ["processes", "releases", "operated-seeds"]);
    }

    #[test]
    fn ci_runs_more_seeds() {
        assert!(STEPS.iter().filter_map(|step| step.seeds).all(|seeds| seeds.default < seeds.ci));
    }
}
