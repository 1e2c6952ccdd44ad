# `make` itself works with any Node >= 20. `make deps` brings the version that runs everything else.
export PATH := $(CURDIR)/node_modules/.bin:$(PATH)
# The variable also reaches the processes that a test starts. A leaked file then fails the test.
JEST = NODE_OPTIONS="--throw-deprecation $$NODE_OPTIONS" sh scripts/isolated.sh node --experimental-vm-modules --experimental-import-text --no-warnings node_modules/jest/bin/jest.js
NATIVE = dist/sidecar/app
NEEDS = sh scripts/needs.sh $(firstword $(MAKECMDGOALS))
SEEDS ?= 10000
# Not `npm ci`: it deletes node_modules first.
NPM_INSTALL = METAMASTER_DEPS_ONLY=true npm install --include=dev --no-save --no-audit --no-fund --loglevel=error

.DEFAULT_GOAL := help
.PHONY: help help-all deps demo dev cluster test test-system test-store test-kind unit integration sim damage faults outages long-outage kube e2e e2e-full all-tests bench soak scale models lint format samples docs install.yaml native \
  recording screenshot site site-dev system-notice install build test-tools release kube-programs clean

# A target checks the machine before it builds.
.NOTPARALLEL:

# A comment `##` at a target becomes its line here, `###` only in help-all, and `##@` a heading.
HELP = awk -F ':[^\#]*\#\#$(1) ' '/^\#\#@/ { heading = "\n" substr($$0, 5) "\n" } \
  /^[a-z][a-z0-9.-]*:/ && NF > 1 { printf "%s  make %-13s %s\n", heading, $$1, $$2; heading = "" }' Makefile
help:
	@$(call HELP,)
	@printf '\n`make help-all` shows the other targets.\n'

help-all:
	@$(call HELP,+)

needs-%:
	@$(NEEDS) $(subst +, ,$*)

##@ Try it
demo: needs-linux build needs-rocksdb ## three members on this machine: a killed primary, a switchover, a new member, an undo
	@node dist/examples/demo/main.js

dev: deps ### the command line from the sources, restarted when a file is saved (ARGS="status")
	@node --experimental-import-text --watch --watch-preserve-output sidecar/src/tools/cli/main.ts $(ARGS)

cluster: needs-linux+root+go build ### the quick start on a Kubernetes cluster of its own, until Ctrl-C (root, Go; NODES=3)
	@node dist/e2e/cluster/main.js local
	@node dist/e2e/servers/main.js
	@node dist/e2e/cluster/by-hand.js

##@ Test
test: needs-linux build needs-rocksdb ## unit tests, some seeds, and real processes (five minutes, no root)
	@node scripts/test.js unit seeds

unit: needs-linux deps ## some of the tests next to the code (ARGS="path -t 'name of a test'")
	@$(JEST) $(ARGS) --selectProjects unit $(if $(ARGS),slow)

# This order keeps two CPUs busy. `timing` measures failovers, so nothing runs beside it.
SYSTEM_SUITES = $(or $(SUITES),slow integration+sim kube bench+damage timing cluster)
WITH_CLUSTER = $(filter timing cluster,$(subst +, ,$(SYSTEM_SUITES)))
WITH_KUBE = $(filter kube bench,$(subst +, ,$(SYSTEM_SUITES)))

test-system: system-notice build ## the other tests: real stores, databases and Kubernetes (an hour; root, Debian, Go)
	@node scripts/test.js --check $(SYSTEM_SUITES)
	@node dist/e2e/tools/main.js $(if $(WITH_CLUSTER),--cluster)
	@$(MAKE) --silent native
ifeq ($(WITH_CLUSTER),)
	@$(if $(WITH_KUBE),node dist/e2e/cluster/main.js kube)
	@node scripts/test.js $(SYSTEM_SUITES)
else
	@node dist/e2e/cluster/main.js cluster
	@node dist/e2e/scenarios/save-images.js .cache/images
	@rm -rf .cache/e2e-times
	@METAMASTER_IMAGES=.cache/images/images.tar node scripts/test.js $(SYSTEM_SUITES); status=$$?; node dist/e2e/scenarios/print-measurements.js; exit $$status
endif

system-notice: needs-linux+amd64+debian+root+go+micromamba
	@echo "Suites: $(SYSTEM_SUITES)"
	@echo "The default ones take up to an hour on two cores. The first run installs tools for 20 minutes more."

test-store: build ### the contract tests and a failover in your own store (BUCKET=s3://bucket/prefix, ENDPOINT=, REGION=)
	@node e2e/store/main.ts

test-kind: needs-linux+amd64+debian+root+go+micromamba deps ### the quick start on Docker and kind, which it installs (20 minutes, root, cgroup v1; e2e/kind/README.md)
	@$(JEST) --selectProjects=kind --runInBand $(ARGS)

integration: test-tools ### the tests with real RocksDB and real object stores (ARGS as for unit)
	@$(JEST) --selectProjects=integration --runInBand $(ARGS)

sim: build ### whole clusters in the simulator (SEEDS=10000; ARGS="--seed 42" repeats one)
	@node dist/sidecar/sim/main.js --seeds $(SEEDS) --parallel 2 $(ARGS)

damage: test-tools ### every damaged file with real RocksDB (three hours; CELLS="Wal .* Primary")
	@METAMASTER_CELLS="$(or $(CELLS),.)" $(JEST) --selectProjects=integration --runInBand failover/damage

faults: test-tools ### lose machines under MariaDB and Kvrocks with `waitFor: Standby` (root, micromamba; FAULTS=100 each)
	@for server in mariadb kvrocks; do node e2e/failover/tails/main.ts --server $$server --faults $(or $(FAULTS),100) $(ARGS) || exit; done

outages: test-tools ### freeze Kvrocks, and fill, break and freeze its disk (root, micromamba; ARGS="--only=hangs")
	@node e2e/failover/outages/main.ts $(ARGS)

long-outage: test-tools ### take the bucket from MariaDB and Kvrocks, and check a restored copy (root, micromamba; MINUTES=30 each)
	@for server in mariadb kvrocks; do node e2e/failover/outages/long-outage.ts --server $$server --minutes $(or $(MINUTES),30) || exit; done

kube: test-tools ### the tests with a real Kubernetes API server (Go; ten minutes the first time)
	@node dist/e2e/cluster/main.js kube
	@$(JEST) --selectProjects=kube --runInBand $(ARGS)

e2e: ### the part of test-system that needs Kubernetes
	@$(MAKE) --no-print-directory test-system SUITES="$(or $(SUITES),kube timing cluster)"

e2e-full: ### every scenario on a cluster, with Kubernetes' own timers (two hours)
	@$(MAKE) --no-print-directory all-tests SUITES="timing cluster"

all-tests: ### `test` and `test-system`, in full; continues where it stopped (eight hours; SUITES=cluster FILES=undo SINCE=commit)
	@METAMASTER_ALL_TESTS=true METAMASTER_BUILT_COMMIT=$$(git rev-parse HEAD) $(MAKE) --no-print-directory test-system SUITES="$(or $(SUITES),unit seeds slow integration+sim kube bench+damage timing cluster)"

bench: test-tools ### measure the figures of docs/performance.md
	@node dist/bench/src/main.js $(ARGS)

bench-charts: deps ### draw the charts of the documentation (ARGS=bench/results/FILE for new samples)
	@node bench/src/chart/main.ts $(ARGS)
	@oxfmt bench/*-samples.json docs/performance.md

soak: test-tools ### look for needless failovers under load (over four hours, root; bench/README.md)
	@node dist/bench/src/soak/main.js $(ARGS)

scale: test-tools ### Kvrocks with 10 GB through switchovers and lost machines (40 minutes, 62 GB of disk, micromamba)
	@node dist/bench/src/scale/main.js $(ARGS)

models: ### check every order of steps in the models of the successor (g++; five minutes, or ARGS=quick)
	@$(NEEDS) g++
	@sh models/run.sh $(ARGS)

##@ Before you commit
lint: deps ## types, oxlint, layers, removals, format, unused exports
	@tsc -p tsconfig.json --noEmit --tsBuildInfoFile .cache/lint.tsbuildinfo
	@oxlint --deny-warnings
	@node scripts/check-layout.js
	@node scripts/check-removals.js
	@oxfmt --check
	@knip

format: deps ## format code, comments and Markdown
	@oxfmt

docs: build ## generate docs/reference and the CustomResourceDefinition from the sources
	@node dist/sidecar/src/tools/docs/main.js
	@node dist/crds/src/main.js
	@node dist/operator/src/docs.js
	@node e2e/chart/write-plain-alerts.ts

samples: build ### write the samples of this version's formats, once for a release (e2e/samples/README.md)
	@sh scripts/isolated.sh node e2e/samples/main.ts $(ARGS)

install.yaml: needs-go build ### generate install.yaml from the chart (Go)
	@node dist/e2e/chart/main.js

##@ Documentation site
site: deps docs/node_modules/.installed ### build it into dist/site; a broken link fails
	@node docs/node_modules/vitepress/bin/vitepress.js build docs

site-dev: deps docs/node_modules/.installed ### serve it, and reload when a page is saved
	@node docs/node_modules/vitepress/bin/vitepress.js dev docs

recording: build ### record `make demo` for the README
	@node scripts/record-demo.js docs/images/demo.svg

screenshot: test-tools ### take the README's picture of `metamaster ui` (three minutes)
	@METAMASTER_SCREENSHOTS=.cache/screenshots $(JEST) --selectProjects=integration --runInBand e2e/ui/ -t 'mass deletion'
	@cp .cache/screenshots/light.png docs/images/ui.png

##@ Build
deps: node_modules/.installed ### the packages, and the Node that runs everything

# `make lint` checks the types.
build: deps native ## compile to dist, with `metamaster` and the kubectl plugin in dist/bin
	@tsc -p tsconfig.json --noCheck
	@node scripts/bundle.js
	@esbuild kubectl/src/main.ts --bundle --platform=node --target=node20 --log-level=warning \
	  --banner:js="#!/usr/bin/env node" --outfile=dist/bin/kubectl-metamaster --metafile=dist/bin/parts.json
	@chmod +x dist/bin/kubectl-metamaster
	@echo '{ "type": "commonjs" }' >dist/bin/package.json
	@cp scripts/launcher.sh dist/bin/metamaster

install: needs-linux build ## install both commands for this user (PREFIX=~/.local)
	@node release/install.ts "$(PREFIX)"

WITHOUT_CC = echo "Built without \`OnSync\`, \`OnReply\` and \`HoldProcess\`: for those, install gcc and a static libc, and build again."

# `make demo` and `make test` work without them, so a missing compiler is no error.
ifeq ($(shell command -v $(firstword $(CC))),)
native:
	@$(WITHOUT_CC)
else
native: $(addprefix $(NATIVE)/,sync-barrier.so hold hold-replies cut-network)
endif

HARDENED = -Wall -Wextra -fstack-protector-strong -fstack-clash-protection -Wl,-z,relro,-z,now,-z,noexecstack
# Static, because they run in the master's image.
PROGRAM_FLAGS = $(HARDENED) -O2 -U_FORTIFY_SOURCE -D_FORTIFY_SOURCE=2 -fPIE -static-pie -s
# It is linked with no libc, so that it loads with each. FORTIFY would have no calls to check.
LIBRARY_FLAGS = $(HARDENED) -O2 -U_FORTIFY_SOURCE -fPIC -shared -nostdlib -ffreestanding

$(NATIVE)/sync-barrier.so: sidecar/native/sync-barrier.c Makefile
	@mkdir -p $(@D)
	@$(CC) $(LIBRARY_FLAGS) -o $@ $< || $(WITHOUT_CC)

$(NATIVE)/hold $(NATIVE)/hold-replies $(NATIVE)/cut-network: $(NATIVE)/%: sidecar/native/%.c Makefile
	@mkdir -p $(@D)
	@$(CC) $(PROGRAM_FLAGS) -o $@ $< || $(WITHOUT_CC)

$(NATIVE)/hold-replies: $(wildcard sidecar/native/proxy/*.h)

release: needs-linux+debian+go build ### the files of a release in dist/releases (Debian or Ubuntu, Go; IMAGE=repository@digest)
	@node release/main.ts --out="$(or $(OUT),dist/releases)" --image="$(IMAGE)" --homepage="$(HOMEPAGE)"

clean: ### delete what was built
	rm -rf dist .cache

node_modules/.installed: package-lock.json
	@$(NEEDS) node
	@echo "Installing the npm packages ..."
	@$(NPM_INSTALL)
	@touch $@

# scripts/test.js asks for it.
.ci/newest-node/node_modules/.installed: .ci/newest-node/package-lock.json
	@cd .ci/newest-node && $(NPM_INSTALL)
	@touch $@

docs/node_modules/.installed: docs/package-lock.json
	@$(NPM_INSTALL) --prefix docs
	@touch $@

# Debian packages and object-store servers, as far as they are missing.
test-tools: needs-linux+debian+go build
	@node dist/e2e/tools/main.js

# Builds the Kubernetes programs in the background of other tests, at idle priority.
kube-programs: build
	@chrt --idle 0 node dist/e2e/cluster/main.js
