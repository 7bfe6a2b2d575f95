name: Release
on:
  push:
    tags: ["v*"]
permissions:
  contents: read
jobs:
  checks:
    uses: ./.github/workflows/long.yaml
  advisories:
    uses: ./.github/workflows/advisories.yaml
  release:
    needs: [checks, advisories]
    runs-on: ubuntu-24.04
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
        sudo apt-get update && sudo apt-get install --yes crossbuild-essential-arm64
        rustup target add aarch64-unknown-linux-gnu
        sudo env "PATH=$PATH" "HOME=$HOME" .ci/tools release
        sudo chown --recursive "$USER:" ~/.cache .
        echo ~/.cache/annulus-ci-tools/bin >>"$GITHUB_PATH"
    - run: charts/release/release.py target/dist --repository "$GITHUB_REPOSITORY"
    - run: sudo env "PATH=$PATH" tests/kubernetes/release/check_release.py target/dist
    - run: charts/release/publish target/dist "$GITHUB_REPOSITORY" "$GITHUB_REF_NAME"
      env:
        GH_TOKEN: ${{ github.token }}
