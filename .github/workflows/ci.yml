name: CI

on:
  push:
    branches: [main]
  pull_request:
  workflow_dispatch:
  # Runs the stages outside of the gate, and finds new advisories for unchanged dependencies.
  schedule:
    - cron: "17 5 * * 1"

permissions:
  contents: read

env:
  # The `rust-version` of Cargo.toml. The expected compiler messages depend on it.
  RUSTUP_TOOLCHAIN: 1.95.0

jobs:
  stages:
    runs-on: ubuntu-latest
    timeout-minutes: 5
    outputs:
      list: ${{ steps.select.outputs.list }}
    steps:
      - uses: actions/checkout@v5
      - id: select
        run: |
          case $GITHUB_EVENT_NAME in
          schedule | workflow_dispatch) list=$(bash .ci/run --list-long | jq --raw-input . | jq --slurp --compact-output .) ;;
          *) list='["gate"]' ;;
          esac
          echo "list=$list" >>"$GITHUB_OUTPUT"

  verify:
    needs: stages
    strategy:
      fail-fast: false
      matrix:
        stage: ${{ fromJSON(needs.stages.outputs.list) }}
    runs-on: ubuntu-latest
    timeout-minutes: ${{ matrix.stage == 'gate' && 90 || 360 }}
    container:
      # The checks use Debian packages, and create network namespaces.
      image: rust:1.95.0-bookworm
      options: --privileged --init
    steps:
      - uses: actions/checkout@v5
        with:
          # The compatibility checks build the last release.
          fetch-depth: 0
      # Debian's Python 3.11.2 lacks the filters of `tarfile`.
      - uses: mamba-org/setup-micromamba@v2
        with:
          environment-name: ci
          create-args: python=3.11
      - run: |
          git config --global --add safe.directory "$GITHUB_WORKSPACE"
          rustup component add clippy rustfmt
      - run: micromamba run --name ci bash .ci/run ${{ matrix.stage }}

  advisories:
    runs-on: ubuntu-latest
    timeout-minutes: 20
    steps:
      - uses: actions/checkout@v5
      - run: rustup toolchain install "$RUSTUP_TOOLCHAIN" --profile minimal
      - run: bash .ci/run advisories

  test:
    strategy:
      fail-fast: false
      matrix:
        os: [macos-latest, windows-latest]
    runs-on: ${{ matrix.os }}
    timeout-minutes: 90
    defaults:
      run:
        shell: bash
    steps:
      - uses: actions/checkout@v5
      - run: rustup toolchain install "$RUSTUP_TOOLCHAIN" --profile minimal
      - run: cargo build --locked --workspace --all-targets
      - run: |
          if [[ $RUNNER_OS == macOS ]]; then ulimit -n 4096; fi
          cargo test --locked --workspace --no-fail-fast
