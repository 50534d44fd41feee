# The long tests. The jobs come from xtask's table of parts, so a new part needs no change here.
name: nightly

on:
  schedule:
    - cron: "17 2 * * *"
  workflow_dispatch:

permissions:
  contents: read

concurrency:
  group: nightly-${{ github.ref }}

jobs:
  plan:
    runs-on: ubuntu-24.04
    container: rust:1.100-bookworm
    timeout-minutes: 15
    outputs:
      jobs: ${{ steps.plan.outputs.jobs }}
    steps:
      - uses: actions/checkout@v5
        with:
          persist-credentials: false
      - id: plan
        run: |
          jobs=$(cargo xtask nightly-jobs)
          echo "jobs=$jobs" >> "$GITHUB_OUTPUT"

  test:
    name: ${{ matrix.parts }}
    needs: plan
    strategy:
      fail-fast: false
      matrix:
        include: ${{ fromJSON(needs.plan.outputs.jobs) }}
    runs-on: ubuntu-24.04
    container:
      image: rust:1.100-bookworm
      # Only parts that mount file systems, or create namespaces or control groups, get a privileged container.
      options: --init --ulimit nofile=65536 ${{ matrix.privileged && '--privileged --cgroupns host' || '' }}
      # A Docker engine inside the container cannot keep its layers on an overlay file system.
      volumes:
        - /tmp
    timeout-minutes: 300
    env:
      PARTS: ${{ matrix.parts }}
    steps:
      - uses: actions/checkout@v5
        with:
          # The upgrade tests build each release.
          fetch-depth: 0
          persist-credentials: false
      - uses: ./.github/actions/prepare
      - if: matrix.llvm_tools
        run: rustup component add llvm-tools
      - if: matrix.cargo_fuzz
        run: cargo install --locked cargo-fuzz
      - run: echo "$PARTS" | xargs cargo xtask setup --long
      - run: echo "$PARTS" | xargs cargo xtask test --long
