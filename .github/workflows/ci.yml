name: CI

on:
  pull_request:
  push:
    branches: [main]
    tags: ["v*"]

permissions:
  contents: read

jobs:
  test:
    runs-on: ubuntu-latest
    timeout-minutes: 120  # for a tag, which runs all tests
    container:
      # The tests compare with Debian 12's etcd. They also mount file systems, create namespaces
      # and listen on ::1, and fail where they cannot.
      image: python:3.14-bookworm
      options: --init --privileged --shm-size 1g --sysctl net.ipv6.conf.all.disable_ipv6=0
    steps:
      - uses: actions/checkout@v5
        with:
          persist-credentials: false
      - run: scripts/install-programs ci-packages
      # `make` installs SeaweedFS and Helm with it.
      - uses: mamba-org/setup-micromamba@v2
        with:
          init-shell: none
      # These are the targets of .ci/run. Without SKIPS=, `make test` may skip a test.
      - run: make lint system-deps test test-ci SKIPS=
      - if: github.ref_type == 'tag'
        run: make test-slow

  macos:
    runs-on: macos-latest
    timeout-minutes: 20
    steps:
      - uses: actions/checkout@v5
        with:
          persist-credentials: false
      - uses: actions/setup-python@v6
        with:
          python-version-file: .python-version
      - run: python -m venv .venv
      - run: .venv/bin/pip install -c constraints.txt -e . hypothesis pytest-asyncio pytest-timeout trustme
      - run: .venv/bin/pytest tests/release/portability/on_macos.py

  release:
    if: github.ref_type == 'tag'
    needs: test
    runs-on: ubuntu-latest
    timeout-minutes: 30
    steps:
      - uses: actions/checkout@v5
        with:
          persist-credentials: false
      - uses: actions/setup-python@v6
        with:
          python-version-file: .python-version
      - run: make check-release TAG="$GITHUB_REF_NAME"
      - run: make dist
      - run: make images
      - uses: actions/upload-artifact@v5
        with:
          name: vard-http-${{ github.ref_name }}
          path: dist/
          if-no-files-found: error
