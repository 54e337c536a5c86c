name: Nightly

# CI leaves out the slow tests and repeats fixed seeds, and a release runs the random checks only
# briefly. A random check that fails here prints the seed or the input that reproduces it.
on:
  schedule:
    - cron: "17 2 * * *"
  workflow_dispatch:

permissions:
  contents: read

jobs:
  test-all:
    runs-on: ubuntu-latest
    timeout-minutes: 120
    container:
      # ci.yml explains the image and its options.
      image: python:3.14-bookworm
      options: --init --privileged --shm-size 1g --sysctl net.ipv6.conf.all.disable_ipv6=0
    steps:
      - uses: actions/checkout@v5
        with:
          persist-credentials: false
      - run: scripts/install-programs ci-packages
      - uses: mamba-org/setup-micromamba@v2
        with:
          init-shell: none
      - run: make test-all

  simulate:
    runs-on: ubuntu-latest
    timeout-minutes: 120
    strategy:
      fail-fast: false
      matrix:
        flags:
          - --seconds 300
          - --seconds 3600 --profile members
          - --seconds 3600 --profile liveness
          - --profile liveness:enumerated
          - --seconds 1800 --profile client
          - --seconds 900 --profile members:calm=1
          - --seconds 900 --profile members:size=3,mixed_releases=1
          - --seconds 900 --profile members:size=3,wipe_disk,return_old_disk,start_duplicate,kill,kill_all
    steps:
      - uses: actions/checkout@v5
        with:
          persist-credentials: false
      - uses: actions/setup-python@v6
        with:
          python-version-file: .python-version
      - run: make simulate FLAGS="$SIMULATE --no-shrink"
        env:
          SIMULATE: ${{ matrix.flags }}

  long-runs:
    runs-on: ubuntu-latest
    timeout-minutes: 120
    strategy:
      fail-fast: false
      matrix:
        include:
          - target: faults
            flags: --nodes 5 --seconds 600
          - target: fuzz
            flags: --seconds 180
          - target: fuzz-guided
            flags: --seconds 600
          - target: kubernetes
            flags: --soak 60
    container:
      image: python:3.14-bookworm
      options: --init --privileged --shm-size 1g
    steps:
      - uses: actions/checkout@v5
        with:
          persist-credentials: false
      - run: scripts/install-programs ci-packages
      - uses: mamba-org/setup-micromamba@v2
        with:
          init-shell: none
      - run: make "$TARGET" FLAGS="$OPTIONS"
        env:
          TARGET: ${{ matrix.target }}
          OPTIONS: ${{ matrix.flags }}
