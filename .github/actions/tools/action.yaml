name: Tools
description: Installs the versions of the languages that the project requires, and micromamba for .ci/tools.
runs:
  using: composite
  steps:
  # The builds need more disk space than a runner has free.
  - run: sudo rm -rf /usr/local/lib/android /usr/share/dotnet /usr/local/.ghcup
    shell: bash
  - run: rustup toolchain install 1.100 --profile default && rustup default 1.100
    shell: bash
  - uses: actions/setup-python@v6
    with:
      python-version-file: .python-version
  - uses: actions/setup-node@v7
    with:
      node-version: 26
  - uses: actions/setup-go@v6
    with:
      go-version-file: node/clients/go/go.mod
      cache: false
  - uses: actions/setup-java@v5
    with:
      distribution: temurin
      java-version: 25
  - uses: mamba-org/setup-micromamba@v3
    with:
      init-shell: none
