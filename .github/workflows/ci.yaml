name: CI
on:
  push:
    branches: [main]
  pull_request:
  workflow_call:
permissions:
  contents: read
jobs:
  checks:
    runs-on: ubuntu-latest
    timeout-minutes: 180
    steps:
    - uses: actions/checkout@v7
      with:
        # The tests build earlier releases from the history.
        fetch-depth: 0
        persist-credentials: false
    - uses: ./.github/actions/tools
    # The tests create namespaces, mounts and control groups.
    - run: sudo --preserve-env env "PATH=$PATH" "HOME=$HOME" .ci/run
