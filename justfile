# Shortcuts for common commands. Each command also works without just.

# List the recipes.
default:
    @just --list

# Run the checks that your changes select.
gate:
    cargo xtest

# Run all checks, which takes hours. A second call continues the first.
all:
    cargo xtest --all --continue

# Check the formatting, lints, dependencies and documentation of all languages.
check:
    cargo xtest fmt clippy deny doc manual shellcheck actionlint clang-tidy ruff mypy eslint gofmt go-vet staticcheck

# Run the quick tests: of all crates, or of one with `just test annulus-core`.
test crate="":
    cargo {{ if crate == "" { "test" } else { "crate " + crate } }}

# Run the simulator. Use `just sim 1000` for more seeds.
sim seeds="200":
    ANNULUS_SEEDS={{seeds}} cargo xtest sim

# Simulate the store together with its operator. Use `just operated 500` for more seeds.
operated seeds="50":
    ANNULUS_SEEDS={{seeds}} cargo xtest operated

# Test release builds as real processes under load and faults, without Kubernetes.
e2e:
    cargo test --release -p annulus --test smoke --test processes

# Build annulus/node:TAG and annulus/operator:TAG into target/images/*.tar, without Docker.
images tag="dev":
    TAG={{tag}} charts/images

# Build all files of a release into target/dist. `just release --help` lists the options.
release *options:
    charts/release/release.py {{options}}

# Build the manual as a site into target/manual. Requires mdBook.
manual:
    charts/release/manual_site.py

# Check that the command line and the Rust client compile for macOS. Requires `pip install cargo-zigbuild ziglang`.
macos:
    rustup target add aarch64-apple-darwin
    cargo-zigbuild check --locked --target aarch64-apple-darwin --package annulus --package annulus-client --all-features

# Lint and test the Helm charts.
charts:
    cargo xtest helm-lint charts

# Run the end-to-end suite on a temporary kind cluster. Requires kind, Docker, kubectl and Helm.
kind *tests:
    .ci/kubernetes {{tests}}

# Run the end-to-end suite on the cluster in KUBECONFIG. See tests/kubernetes/cluster/suite/main.rs for requirements.
kubernetes:
    cargo test --no-run --test smoke
    ANNULUS_E2E=1 cargo test --test kubernetes -- --test-threads 1 --nocapture

# Compare Annulus with etcd. With arguments, such as `--op put`, benchmark the running store instead.
bench *arguments:
    {{ if arguments == "" { quote(just_executable()) + " compare" } else { "cargo run --release --package annulus --no-default-features -- bench " + arguments } }}

# Compare Annulus with the etcd on the PATH, and print a table. `just compare --help` lists the options.
compare *options:
    @{{ if options =~ "--no-etcd" { "true" } else { "command -v etcd" } }} >/dev/null || { echo "etcd is not on the PATH. Install it from https://etcd.io/docs/v3.5/install/ or with your package manager" >&2; exit 1; }
    cargo build --profile image --package annulus --no-default-features
    cargo run --release --package annulus-compare -- "${CARGO_TARGET_DIR:-target}/image/annulus" {{options}}

# Open the API documentation in a browser.
doc:
    cargo doc --workspace --no-deps --open

# Check dependencies against the RustSec database. Requires access to github.com.
advisories:
    cargo deny check advisories
