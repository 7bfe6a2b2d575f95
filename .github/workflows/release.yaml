name: Release
on:
  push:
    tags: ["v*"]
permissions:
  contents: read
jobs:
  checks:
    uses: ./.github/workflows/ci.yaml
  advisories:
    uses: ./.github/workflows/advisories.yaml
  release:
    needs: [checks, advisories]
    runs-on: ubuntu-latest
    timeout-minutes: 120
    permissions:
      contents: write
      packages: write
    steps:
    - uses: actions/checkout@v7
      with:
        persist-credentials: false
    - uses: ./.github/actions/tools
    - run: |
        sudo apt-get update && sudo apt-get install --yes crossbuild-essential-arm64 etcd-client strace
        rustup target add aarch64-unknown-linux-gnu
        cargo install --locked --debug mdbook --version '^0.5'
    - run: charts/release/release.py target/dist --repository "$GITHUB_REPOSITORY"
    - run: sudo env "PATH=$PATH" tests/kubernetes/release/check_release.py target/dist
    - run: charts/release/publish target/dist "$GITHUB_REPOSITORY" "$GITHUB_REF_NAME"
      env:
        GH_TOKEN: ${{ github.token }}
