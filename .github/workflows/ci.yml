# Lint, the tests, and the laptop's quick start on kind. The scenarios on the local cluster take
# too long for each push, so all-tests.yml runs them.
name: CI
on:
  push:
    branches: [main]
  pull_request:
  workflow_call:
permissions:
  contents: read
concurrency:
  group: ${{ github.workflow }}-${{ github.ref }}
  cancel-in-progress: ${{ github.event_name == 'pull_request' }}
env:
  CI: "true"
jobs:
  test:
    runs-on: ubuntu-24.04
    timeout-minutes: 20
    steps:
      - uses: actions/checkout@de0fac2e4500dabe0009e67214ff5f5447ce83dd # v6.0.2
        # The number of commits selects the turn of the rotation.
        with:
          fetch-depth: 0
      - uses: actions/setup-node@53b83947a5a98c8d113130e565377fae1a50d02f # v6.3.0
        with:
          node-version: 24
      - run: make lint
      - run: make test
  system:
    runs-on: ubuntu-24.04
    timeout-minutes: 120
    # We test on Debian 12. Ubuntu has another RocksDB, Chromium as a snap, and limits on user
    # namespaces.
    container:
      image: node:24-bookworm
      # The tests create namespaces, cgroups and loop devices, and need a /tmp that is no overlay.
      options: --privileged --init --volume /dev:/dev --volume /tmp
    steps:
      - uses: actions/checkout@de0fac2e4500dabe0009e67214ff5f5447ce83dd # v6.0.2
        # The number of commits selects the turn of the rotation.
        with:
          fetch-depth: 0
      # In the container, the checkout belongs to another user.
      - run: git config --global --add safe.directory "*"
      - uses: actions/setup-go@4b73464bb391d4059bd26b0524d20df3927bd417 # v6.3.0
        with:
          go-version: "1.26"
          cache: false
      # The tests install Kvrocks with micromamba.
      - uses: mamba-org/setup-micromamba@d7c9bd84e824b79d2af72a2d4196c7f4300d3476 # v3.0.0
        with:
          init-shell: none
      - run: make test-system SUITES="slow integration+sim kube+damage"
  # The runner has Docker, Go, kubectl and Helm. Its kind may be too old for the node image.
  quick-start:
    runs-on: ubuntu-24.04
    timeout-minutes: 30
    steps:
      - uses: actions/checkout@de0fac2e4500dabe0009e67214ff5f5447ce83dd # v6.0.2
      - run: |
          go install sigs.k8s.io/kind@v0.33.0
          echo "$(go env GOPATH)/bin" >> "$GITHUB_PATH"
      - run: examples/quick-start/up.sh
      - run: examples/quick-start/check.sh .cache/kubeconfig
      - if: failure()
        run: |
          kind export logs --name metamaster kind-logs
          kubectl --kubeconfig .cache/kubeconfig describe pods,mmc
      - uses: actions/upload-artifact@330a01c490aca151604b8cf639adc76d48f6c5d4 # v5.0.0
        if: failure()
        with:
          name: kind-logs
          path: kind-logs
          if-no-files-found: ignore
  image:
    strategy:
      matrix:
        runner: [ubuntu-24.04, ubuntu-24.04-arm]
    runs-on: ${{ matrix.runner }}
    timeout-minutes: 30
    steps:
      - uses: actions/checkout@de0fac2e4500dabe0009e67214ff5f5447ce83dd # v6.0.2
      - run: docker build --tag metamaster:ci .
      # As in a pod: no root, nothing to write to.
      - run:
          docker run --rm --read-only --cap-drop=ALL --security-opt=no-new-privileges metamaster:ci
          --version
