# The gate: on every push and pull request, and before a release.
name: ci

on:
  push:
    branches: ["**"]
  pull_request:
  workflow_call:

permissions:
  contents: read

concurrency:
  group: ci-${{ github.ref }}
  cancel-in-progress: true

jobs:
  test:
    runs-on: ubuntu-24.04
    container:
      # Debian 12: the packages that the tests compare with are Debian's.
      image: rust:1.100-bookworm
      # The tests kill supervisors, whose children need a parent that reaps them.
      options: --init
    timeout-minutes: 90
    steps:
      - uses: actions/checkout@v5
        with:
          persist-credentials: false
      - uses: ./.github/actions/prepare
      - uses: actions/cache@v4
        with:
          path: |
            /usr/local/cargo/registry
            .cache
            target
          key: ci-${{ hashFiles('Cargo.lock', 'tests/requirements*.txt') }}
          restore-keys: ci-
      - run: .ci/run
