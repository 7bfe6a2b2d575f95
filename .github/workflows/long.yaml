name: Long runs
on:
  schedule:
  - cron: 43 1 * * *
  workflow_dispatch:
  workflow_call:
permissions:
  contents: read
jobs:
  long:
    strategy:
      fail-fast: false
      matrix:
        # Together, these are `--all`. One job may last only six hours.
        arguments: [--all --except kind --except campaign, kind, campaign]
    runs-on: ubuntu-24.04
    timeout-minutes: 360
    steps:
    - uses: actions/checkout@v7
      with:
        # The checks compare with earlier commits.
        fetch-depth: 0
        persist-credentials: false
    - uses: ./.github/actions/checks
      with:
        arguments: ${{ matrix.arguments }}
