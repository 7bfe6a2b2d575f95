name: Checks
description: Runs .ci/run as root, with the tools and builds of an earlier run.
inputs:
  arguments:
    description: The arguments of .ci/run.
    required: true
  save:
    description: Whether later runs get the builds of this one.
    default: "false"
runs:
  using: composite
  steps:
  - uses: ./.github/actions/tools
  - id: cache
    uses: actions/cache/restore@v6
    with:
      path: |
        ~/.cache/annulus-ci-*
        ~/.cache/go-build
        ~/.cargo/registry
        ~/go/pkg/mod
      key: checks-${{ hashFiles('.ci/tools', '.github/actions/tools/*') }}-${{ github.sha }}
      restore-keys: checks-${{ hashFiles('.ci/tools', '.github/actions/tools/*') }}-
  # The tests create namespaces, mounts and control groups. sudo-rs ignores --preserve-env, so each variable is named.
  - run: |
      sudo chown --recursive root: ~/.cache/annulus-ci-* 2>/dev/null || true
      sudo env CI=true "PATH=$PATH" "HOME=$HOME" .ci/run $ARGUMENTS
    shell: bash
    env:
      ARGUMENTS: ${{ inputs.arguments }}
  - if: inputs.save == 'true' && steps.cache.outputs.cache-hit != 'true'
    run: sudo chown --recursive "$USER:" ~/.cache ~/.cargo ~/go
    shell: bash
  - if: inputs.save == 'true' && steps.cache.outputs.cache-hit != 'true'
    uses: actions/cache/save@v6
    with:
      path: |
        ~/.cache/annulus-ci-*
        ~/.cache/go-build
        ~/.cargo/registry
        ~/go/pkg/mod
      key: ${{ steps.cache.outputs.cache-primary-key }}
