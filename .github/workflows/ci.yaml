name: Gate
on:
  push:
    branches: [main]
  pull_request:
permissions:
  contents: read
jobs:
  gate:
    runs-on: ubuntu-24.04
    timeout-minutes: 90
    steps:
    - uses: actions/checkout@v7
      with:
        # The checks compare with earlier commits.
        fetch-depth: 0
        persist-credentials: false
    - uses: ./.github/actions/checks
      with:
        arguments: --since ${{ github.event.pull_request.base.sha || github.event.before }}
        save: ${{ github.event_name == 'push' }}
