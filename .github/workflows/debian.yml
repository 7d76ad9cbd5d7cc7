# Runs one command as root on Debian, which the tests take their peers from.
name: debian

on:
  workflow_call:
    inputs:
      command:
        type: string
        required: true

permissions:
  contents: read

jobs:
  run:
    runs-on: ubuntu-24.04
    timeout-minutes: 300
    container:
      image: rust:1-bookworm
      # The tests run containerd: it needs the root cgroup, a /tmp that is not an overlay, and an init that reaps its shims.
      options: --privileged --cgroupns=host --init --volume /tmp
    steps:
      - uses: actions/checkout@v4
        with:
          # The upgrade tests build earlier releases.
          fetch-depth: 0
          persist-credentials: false
      - run: git config --global --add safe.directory "$GITHUB_WORKSPACE"
      - run: mount --make-rshared /
      - run: bash -ec "$COMMAND"
        env:
          COMMAND: ${{ inputs.command }}
