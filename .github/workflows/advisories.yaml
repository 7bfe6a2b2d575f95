name: Advisories
on:
  # An advisory can appear without any change of the code.
  schedule:
  - cron: 17 5 * * *
  pull_request:
    paths: [Cargo.lock, deny.toml]
  workflow_call:
permissions:
  contents: read
jobs:
  advisories:
    runs-on: ubuntu-24.04
    timeout-minutes: 30
    steps:
    - uses: actions/checkout@v7
      with:
        persist-credentials: false
    - uses: ./.github/actions/tools
    - run: micromamba create --yes --name deny --channel conda-forge 'cargo-deny>=0.19'
    - run: micromamba run --name deny cargo deny check advisories
