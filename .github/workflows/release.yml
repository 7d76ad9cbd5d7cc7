# Builds the packages of a version tag and attaches them to a draft release.
name: release

on:
  push:
    tags: ["v*"]

permissions:
  contents: read

jobs:
  packages:
    runs-on: ubuntu-24.04
    container:
      image: rust:1-bookworm
      # The tests create namespaces.
      options: --privileged
    steps:
      - uses: actions/checkout@v4
        with:
          persist-credentials: false
      - run: git config --global --add safe.directory "$GITHUB_WORKSPACE"
      - run: make dist
      - name: Check that the tag is the version
        run: test "$(target/x86_64-unknown-linux-gnu/optimized/oxikube --version)" = "oxikube ${GITHUB_REF_NAME#v}"
      - run: rustup target add aarch64-unknown-linux-gnu
      - run: make dist TARGET=aarch64-unknown-linux-gnu
      - run: make arm64-test
      - run: sh install.sh target/dist
      - uses: actions/upload-artifact@v4
        with:
          name: dist
          path: target/dist
          if-no-files-found: error

  publish:
    needs: packages
    runs-on: ubuntu-24.04
    permissions:
      contents: write
    steps:
      - uses: actions/download-artifact@v4
        with:
          name: dist
      - run: sha256sum --check SHA256SUMS
      - run: gh release create "$GITHUB_REF_NAME" --repo "$GITHUB_REPOSITORY" --draft --verify-tag --generate-notes ./*
        env:
          GH_TOKEN: ${{ github.token }}
