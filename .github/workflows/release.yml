# A tag becomes a release. Each job is a step of `cargo xtask release`; docs/contributing/releasing.md describes them and the
# variables and secrets. No job that makes an artifact restores a cache.
name: release

on:
  push:
    tags: ["v[0-9]*"]

permissions:
  contents: read

concurrency:
  group: release-${{ github.ref }}

env:
  TAG: ${{ github.ref_name }}

jobs:
  gate:
    uses: ./.github/workflows/ci.yml

  packages:
    strategy:
      matrix:
        runner: [ubuntu-24.04, ubuntu-24.04-arm]
    runs-on: ${{ matrix.runner }}
    # Debian 12, whose glibc is older than the runner's and is the image's.
    container:
      image: rust:1.100-bookworm
      # Reaps the processes of the training clusters.
      options: --init
    timeout-minutes: 120
    steps:
      - uses: actions/checkout@v5
        with:
          persist-credentials: false
      - run: git config --global --add safe.directory "$GITHUB_WORKSPACE"
      - run: cargo xtask release check --tag "$TAG"
      - run: rustup component add llvm-tools
      - run: cargo xtask setup --long pgo
      - run: cargo xtask test --long pgo
      - run: cargo xtask release packages --tag "$TAG" --binary target/pgo/polder
      - uses: actions/upload-artifact@v4
        with:
          name: packages-${{ matrix.runner }}
          path: target/artifacts
          if-no-files-found: error

  # Outside a container, for the runner's Docker engine.
  image:
    needs: packages
    strategy:
      matrix:
        runner: [ubuntu-24.04, ubuntu-24.04-arm]
    runs-on: ${{ matrix.runner }}
    timeout-minutes: 30
    steps:
      - uses: actions/checkout@v5
        with:
          persist-credentials: false
      - uses: actions/download-artifact@v5
        with:
          name: packages-${{ matrix.runner }}
          path: target/artifacts
      - run: cargo xtask release image --tag "$TAG"
      - uses: actions/upload-artifact@v4
        with:
          name: artifacts-${{ matrix.runner }}
          path: target/artifacts
          if-no-files-found: error

  publish:
    needs: [gate, image]
    runs-on: ubuntu-24.04
    timeout-minutes: 30
    environment: release
    permissions:
      contents: write # creates the GitHub release
      id-token: write # signs as this workflow
    env:
      RELEASE_REGISTRY: ${{ vars.RELEASE_REGISTRY }}
      RELEASE_ARCHITECTURES: x86_64,aarch64
    steps:
      - uses: actions/checkout@v5
        with:
          persist-credentials: false
      - uses: mamba-org/setup-micromamba@d7c9bd84e824b79d2af72a2d4196c7f4300d3476 # v3.0.0
        with:
          init-shell: none
      - uses: actions/download-artifact@v5
        with:
          pattern: artifacts-*
          merge-multiple: true
          path: target/artifacts
      - run: cargo xtask release chart sign --tag "$TAG" --keyless
      - if: env.RELEASE_REGISTRY != ''
        run: cargo xtask release push --tag "$TAG" --keyless
        env:
          RELEASE_REGISTRY_USER: ${{ vars.RELEASE_REGISTRY_USER }}
          RELEASE_REGISTRY_PASSWORD: ${{ secrets.RELEASE_REGISTRY_PASSWORD }}
      - run: cargo xtask release announce --tag "$TAG"
        env:
          GH_TOKEN: ${{ github.token }}
          GH_REPO: ${{ github.repository }}
