# The suites that are too slow for a pull request, and new advisories for unchanged dependencies.
name: scheduled

on:
  schedule:
    - cron: "17 3 * * 1,4"
  workflow_dispatch:

permissions:
  contents: read

jobs:
  suites:
    strategy:
      fail-fast: false
      matrix:
        command:
          - cargo install --locked cargo-deny && cargo deny check advisories
          - make sim
          - make sim-cluster
          - make upgrade-test
          - make careless SEEDS=100 PREVIOUS=91e820a
          - apt-get update && make vm-test
          - rustup target add aarch64-unknown-linux-gnu && make arm64-test
          - rustup toolchain install nightly && cargo install --locked cargo-fuzz && make fuzz
          - make dist
    uses: ./.github/workflows/debian.yml
    with:
      command: ${{ matrix.command }}
