# SPDX-License-Identifier: Apache-2.0
# Runs the stages of .ci/run on GitHub. This file passes actionlint, but has not run there yet.
name: CI

on:
  push:
    branches: [main]
  pull_request:
  workflow_dispatch:

permissions:
  contents: read

concurrency:
  group: ${{ github.workflow }}-${{ github.ref }}
  cancel-in-progress: true

jobs:
  stages:
    name: ${{ matrix.stages }} (${{ matrix.system }}, ${{ matrix.architecture }})
    strategy:
      fail-fast: false
      matrix:
        system: ["debian:12", "debian:13"]
        architecture: [amd64, arm64]
        stages: [quick suites]
        include:
          - { system: "debian:12", architecture: amd64, stages: style analyze docs packages }
          - { system: "debian:12", architecture: amd64, stages: slow }
          - { system: "debian:12", architecture: amd64, stages: asan asan-slow }
          - { system: "debian:12", architecture: amd64, stages: tsan }

    runs-on: ${{ matrix.architecture == 'arm64' && 'ubuntu-24.04-arm' || 'ubuntu-24.04' }}
    timeout-minutes: 90

    # The tests create namespaces and mounts, and leave orphans that an init process must reap.
    container:
      image: ${{ matrix.system }}
      options: --privileged --init --shm-size 8g

    env:
      # Compilers and third-party clients are pinned only on this system. Elsewhere, a warning or a
      # skipped case is reported, but is no failure.
      SHMBUS_CHECK: ${{ matrix.system == 'debian:12' && matrix.architecture == 'amd64' && 'whole' || 'partial' }}

    steps:
      - name: Install git
        run: |
          apt-get update
          apt-get install --yes --no-install-recommends ca-certificates git
          git config --system --add safe.directory "$GITHUB_WORKSPACE"

      - uses: actions/checkout@v4
        with:
          fetch-depth: 0 # tests/lint/analyze.sh compares the tree with a release

      - name: Install micromamba, for a current librdkafka
        uses: mamba-org/setup-micromamba@v2
        with:
          init-shell: none

      - name: Run the stages
        run: .ci/run ${{ matrix.stages }}

      - name: Keep the logs
        if: failure()
        uses: actions/upload-artifact@v4
        with:
          name: logs-${{ strategy.job-index }}
          path: build/**/*.log
