# Runs each stage of make ci as a job of its own for every change, and each stage of make nightly every night.
# This workflow is untried: actionlint accepts it, but it has never run on GitHub.
name: Stages

on:
  push:
    branches: [main]
  pull_request:
  schedule:
    - cron: "17 2 * * *"
  workflow_dispatch:

permissions:
  contents: read

concurrency:
  group: ${{ github.workflow }}-${{ github.event_name }}-${{ github.ref }}
  cancel-in-progress: ${{ github.event_name == 'pull_request' }}

env:
  CHECK: ${{ (github.event_name == 'push' || github.event_name == 'pull_request') && 'ci' || 'nightly' }}

jobs:
  list:
    runs-on: ubuntu-24.04
    timeout-minutes: 10
    outputs:
      rotation: ${{ steps.list.outputs.rotation }}
      stages: ${{ steps.list.outputs.stages }}
    steps:
      - uses: actions/checkout@v7
        with:
          persist-credentials: false
      - uses: actions/setup-go@v7
        with:
          go-version-file: go.mod
          cache: false
      # The names of some stages depend on the rotation, so a job that is repeated on another day must keep it.
      - id: list
        shell: bash
        run: |
          rotation=$(scripts/check/check.sh rotation)
          stages=$(ROTATION=$rotation scripts/check/check.sh list "$CHECK" | jq -Rcn '[inputs]')
          printf 'rotation=%s\nstages=%s\n' "$rotation" "$stages" >>"$GITHUB_OUTPUT"

  stage:
    name: ${{ matrix.stage }}
    needs: list
    runs-on: ubuntu-24.04
    # The stages install Debian's packages, and need network namespaces, FUSE and cgroups. --init reaps the servers
    # that they kill.
    container:
      image: golang:1.27-bookworm
      options: --privileged --init --shm-size 6g
    timeout-minutes: 150 # longer than the timeout of the process tests, which prints where they hang
    strategy:
      fail-fast: false
      matrix:
        stage: ${{ fromJSON(needs.list.outputs.stages) }}
    env:
      ROTATION: ${{ needs.list.outputs.rotation }}
      STAGES: ${{ matrix.stage }}
    steps:
      - uses: actions/checkout@v7
        with:
          fetch-depth: 0 # some stages build the latest release
          persist-credentials: false
      - run: git config --global safe.directory "$PWD"
      - uses: actions/setup-node@v7
        with:
          node-version: 26
      - uses: mamba-org/setup-micromamba@v3
        with:
          init-shell: none
      - if: env.CHECK == 'ci'
        run: make ci
      - if: env.CHECK == 'nightly'
        run: make nightly
      - if: failure()
        uses: actions/upload-artifact@v7
        with:
          name: logs-${{ matrix.stage }}-${{ github.run_attempt }}
          path: bin/logs

  vulncheck:
    name: make vulncheck
    if: github.event_name == 'schedule' || github.event_name == 'workflow_dispatch'
    runs-on: ubuntu-24.04
    timeout-minutes: 15
    steps:
      - uses: actions/checkout@v7
        with:
          persist-credentials: false
      - uses: actions/setup-go@v7
        with:
          go-version-file: go.mod
      - run: make vulncheck
