# Runs every test each night.
name: All tests
on:
  schedule:
    - cron: "17 2 * * *"
  workflow_dispatch:
permissions:
  contents: read
env:
  CI: "true"
jobs:
  tests:
    strategy:
      fail-fast: false
      matrix:
        command:
          - make all-tests SUITES="unit seeds slow"
          - make all-tests SUITES="integration"
          - make all-tests SUITES="sim damage"
          - make all-tests SUITES="kube bench"
          - make all-tests SUITES="timing cluster"
          - make damage
          - make faults
          - make outages long-outage models
    runs-on: ubuntu-24.04
    timeout-minutes: 360
    # The same container as for the system tests in ci.yml.
    container:
      image: node:24-bookworm
      options: --privileged --init --volume /dev:/dev --volume /tmp
    steps:
      - uses: actions/checkout@de0fac2e4500dabe0009e67214ff5f5447ce83dd # v6.0.2
        # The tests of an upgrade build an earlier release.
        with:
          fetch-depth: 0
      # In the container, the checkout belongs to another user.
      - run: git config --global --add safe.directory "*"
      - uses: actions/setup-go@4b73464bb391d4059bd26b0524d20df3927bd417 # v6.3.0
        with:
          go-version: "1.26"
          cache: false
      - uses: mamba-org/setup-micromamba@d7c9bd84e824b79d2af72a2d4196c7f4300d3476 # v3.0.0
        with:
          init-shell: none
      - run: ${{ matrix.command }}
