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
    runs-on: ubuntu-latest
    timeout-minutes: 30
    steps:
    - uses: actions/checkout@v7
      with:
        persist-credentials: false
    - uses: ./.github/actions/tools
    - run: cargo install --locked --debug cargo-deny --version '^0.20'
    - run: cargo deny check advisories
