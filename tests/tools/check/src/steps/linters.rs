//! The formatters, linters and type checkers. Each runs after a change of its language.

use super::defaults::{CHECK, GO, JAVASCRIPT, KSTATUS, PYTHON, WITHOUT_CGO};
use crate::step::Step;
use crate::step::When::{Changed, OwnChange};

const RUST: Step =
    Step { when: Changed(&["*.rs", "*Cargo.toml", "Cargo.lock", "*clippy.toml", "rustfmt.toml"]), ..CHECK };
const PY: Step = Step { when: Changed(&["*.py", "ruff.toml", "*pyproject.toml"]), ..CHECK };
const JS: Step = Step { when: Changed(&["*.js", "*.mjs", "*.ts", "*tsconfig.json", "*package.json"]), ..CHECK };
const GO_CLIENT: Step = Step { when: Changed(&[GO]), folder: GO, ..CHECK };

/// The comparison with etcd, and the three modules with programs for the long runs. They compile parts of etcd and Kubernetes.
const ORACLE: Step = Step {
    when: OwnChange(&["tests/clients/etcd/oracle", "tests/clients/etcd/servers", "tests/clients/etcd/speed"]),
    folder: "tests/clients/etcd",
    environment: &[WITHOUT_CGO],
    ..CHECK
};
const GO_PROGRAM: Step =
    Step { when: OwnChange(&["tests/clients/etcd/clients/go"]), folder: "tests/clients/etcd/clients/go", ..ORACLE };
const STORAGE_TESTS: Step =
    Step { when: OwnChange(&["tests/clients/etcd/kubernetes"]), folder: "tests/clients/etcd/kubernetes", ..ORACLE };
const RUST_PROGRAM: Step =
    Step { when: OwnChange(&["tests/clients/etcd/clients/rust"]), folder: "tests/clients/etcd/clients/rust", ..CHECK };

pub(super) const STEPS: &[Step] = &[
    Step { name: "fmt", command: "cargo fmt --all --check", ..RUST },
    Step {
        name: "deny",
        when: Changed(&["*Cargo.toml", "Cargo.lock", "deny.toml"]),
        // The advisories have their own workflow, because they change without any change of the code.
        command: "cargo deny check bans licenses sources",
        ..CHECK
    },
    Step {
        name: "shellcheck",
        // Scripts have no common extension.
        when: Changed(&["charts", "tests"]),
        command: "shellcheck .cargo/rustc-wrapper .ci/kind .ci/kubernetes .ci/run .ci/timed .ci/tools charts/images \
                  charts/release/debian/postinst charts/release/debian/postrm charts/release/debian/prerm \
                  charts/release/publish charts/train tests/clients/etcd/cluster tests/clients/etcd/programs \
                  tests/clients/etcd/run tests/kubernetes/release/emulated tests/processes/buckets \
                  tests/processes/slow/run tests/upgrade/released",
        ..CHECK
    },
    Step { name: "actionlint", when: Changed(&[".github"]), command: "actionlint", ..CHECK },
    Step {
        name: "helm-lint",
        when: Changed(&["charts"]),
        command: "helm lint --strict --quiet charts/annulus-crds charts/annulus-operator",
        ..CHECK
    },
    Step {
        name: "dashboards",
        when: Changed(&["charts"]),
        command: "python3 -B charts/dashboards/dashboards.py --check",
        ..CHECK
    },
    Step {
        name: "manual",
        when: Changed(&["*.md", "docs", "charts/release"]),
        command: "python3 -B charts/release/manual_site.py",
        ..CHECK
    },
    Step { name: "ruff", command: "ruff check --quiet --no-cache charts tests node/clients", ..PY },
    Step { name: "ruff/format", command: "ruff format --check --no-cache charts tests node/clients", ..PY },
    Step { name: "mypy", command: "mypy --strict --cache-dir=/dev/null --no-error-summary charts tests", ..PY },
    Step { name: "mypy/client", command: "mypy --cache-dir=/dev/null --no-error-summary", folder: PYTHON, ..PY },
    // ESLint, and the type checker of TypeScript.
    Step { name: "eslint", command: "npm run lint", folder: JAVASCRIPT, ..JS },
    Step {
        name: "eslint/console",
        command: "npm --prefix node/clients/javascript exec --no -- \
                  eslint --config node/member/console/eslint.config.mjs node/member/console",
        ..JS
    },
    Step {
        name: "eslint/console-types",
        command: "npm --prefix node/clients/javascript exec --no -- tsc --project node/member/console",
        ..JS
    },
    Step {
        name: "eslint/etcd",
        command: "npm --prefix node/clients/javascript exec --no -- \
                  eslint --config node/clients/javascript/eslint.config.js tests/clients/etcd/clients/javascript",
        ..JS
    },
    Step { name: "gofmt", when: Changed(&["*.go"]), command: "gofmt -d node/clients/go tests", ..CHECK },
    Step { name: "go-vet", command: "go vet ./...", ..GO_CLIENT },
    Step { name: "staticcheck", command: "staticcheck ./...", ..GO_CLIENT },
    Step { name: "clippy", command: "cargo clippy --workspace --all-targets -- -D warnings", ..RUST },
    // `--all-targets` leaves out the programs with `test = false`.
    Step { name: "clippy/long", command: "cargo clippy --test * -- -D warnings", ..RUST },
    Step { name: "go-vet/etcd", command: "go vet ./... annulus.dev/tests/etcd/servers/...", ..ORACLE },
    Step { name: "staticcheck/etcd", command: "staticcheck ./... annulus.dev/tests/etcd/servers/...", ..ORACLE },
    Step { name: "go-vet/program", command: "go vet ./...", ..GO_PROGRAM },
    Step { name: "staticcheck/program", command: "staticcheck ./...", ..GO_PROGRAM },
    Step { name: "go-vet/storage", command: "go vet ./...", ..STORAGE_TESTS },
    Step { name: "staticcheck/storage", command: "staticcheck ./...", ..STORAGE_TESTS },
    Step {
        name: "staticcheck/kstatus",
        when: OwnChange(&["tests/kubernetes/kstatus/kstatus_test.go"]),
        command: "staticcheck ./...",
        folder: KSTATUS,
        ..CHECK
    },
    Step { name: "etcd-crate/fmt", command: "cargo fmt --check", ..RUST_PROGRAM },
    Step { name: "etcd-crate/clippy", command: "cargo clippy --locked -- -D warnings", ..RUST_PROGRAM },
    Step {
        name: "checkstyle",
        when: OwnChange(&["tests/clients/etcd/clients/java"]),
        command: "mvn --batch-mode compiler:compile checkstyle:check",
        folder: "tests/clients/etcd/clients/java",
        ..CHECK
    },
    Step {
        name: "clang-tidy",
        when: OwnChange(&["*.c"]),
        command: "clang-tidy --quiet --checks=bugprone-*,cert-* --warnings-as-errors=* charts/name_lookup.c \
                  -- -std=c2x -Wall -Wextra",
        ..CHECK
    },
];
