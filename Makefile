# `make` itself works with any Node >= 20. `make install` brings the version that runs everything else.
export PATH := $(CURDIR)/node_modules/.bin:$(PATH)
JEST = sh scripts/isolated.sh node --experimental-vm-modules --no-warnings node_modules/jest/bin/jest.js
NATIVE = dist/sidecar/app
SEEDS ?= 10000
PROVIDER ?= local
# Not `npm ci`: it deletes node_modules first.
NPM_INSTALL = npm install --no-save --no-audit --no-fund --loglevel=error

.DEFAULT_GOAL := help
.PHONY: help demo dev cluster test test-store unit integration sim damage faults outages kube e2e e2e-full all-tests bench soak scale models lint words size format samples docs install.yaml native \
  recording screenshot site site-dev install build test-tools images release kube-programs clean

# A comment `##` at a target becomes its line here, `##@` a heading.
help:
	@awk -F ':.*## ' '/^##@/ { print "\n" substr($$0, 5) } /^[a-z][a-z0-9.-]*:.*## / { printf "  make %-13s %s\n", $$1, $$2 }' Makefile

##@ Try it
demo: build ## three members on this machine: a killed primary, a switchover, a new member, an undo
	@node dist/examples/demo/main.js

dev: install ## the command line from the sources, restarted when a file is saved (ARGS="status")
	@node --experimental-import-text --watch --watch-preserve-output sidecar/src/tools/cli/main.ts $(ARGS)

cluster: build ## the quick start on a Kubernetes cluster of its own, until Ctrl-C (root, Go; NODES=3)
	@node dist/e2e/servers/main.js
	@node dist/e2e/cluster/by-hand.js

##@ Test
test: build ## every test that needs no Kubernetes; installs what it needs
	@node scripts/test.js $(SUITES)

test-store: build ## the contract tests and a failover in your own store (BUCKET=s3://bucket/prefix, ENDPOINT=, REGION=)
	@node e2e/store/main.ts

unit: install ## the tests next to the code (ARGS="path -t 'name of a test'")
	@$(JEST) --selectProjects=unit --testTimeout=120000 $(ARGS)

integration: test-tools ## the tests with real RocksDB and real object stores (ARGS as for unit)
	@$(JEST) --selectProjects=e2e --testTimeout=120000 --runInBand $(ARGS)

sim: build ## whole clusters in the simulator (SEEDS=10000; ARGS="--seed 42" repeats one)
	@node dist/sidecar/sim/main.js --seeds $(SEEDS) --parallel 2 $(ARGS)

damage: test-tools ## every damaged file with real RocksDB (three hours; CELLS="Wal .* Primary")
	@METAMASTER_CELLS="$(or $(CELLS),.)" $(JEST) --selectProjects=e2e --runInBand failover/damage

faults: test-tools ## lose machines under MariaDB and Kvrocks with `waitFor: Standby` (root, micromamba; FAULTS=100 each)
	@for server in mariadb kvrocks; do node e2e/failover/tails/main.ts --server $$server --faults $(or $(FAULTS),100) $(ARGS) || exit; done

outages: test-tools ## freeze Kvrocks, and fill, break and freeze its disk (root, micromamba; ARGS="--only=hangs")
	@node e2e/failover/outages/main.ts $(ARGS)

kube: test-tools ## the tests with a real Kubernetes API server (Go; ten minutes the first time)
	@node dist/e2e/cluster/main.js kube
	@$(JEST) --selectProjects=kube --testTimeout=120000 --runInBand $(ARGS)

e2e: test-tools ## the tests on a whole Kubernetes cluster (root on Linux, or PROVIDER=kind)
	@PROVIDER=$(PROVIDER) node dist/e2e/cluster/main.js cluster
	@node dist/e2e/scenarios/save-images.js .cache/images
	@rm -rf .cache/e2e-times
	@PROVIDER=$(PROVIDER) METAMASTER_IMAGES=.cache/images/images.tar node scripts/test.js $(or $(SUITES),kube timing cluster); status=$$?; node dist/e2e/scenarios/print-measurements.js; exit $$status

e2e-full: ## every scenario on a cluster, with Kubernetes' own timers (over an hour)
	@$(MAKE) --no-print-directory all-tests SUITES="timing cluster"

all-tests: ## `test` and `e2e`, with the slow tests that CI leaves out (over an hour; SUITES=cluster)
	@METAMASTER_ALL_TESTS=true $(MAKE) --no-print-directory e2e SUITES="$(or $(SUITES),unit e2e+sim kube+damage timing cluster)"

bench: test-tools ## measure the figures of docs/performance.md
	@node dist/bench/src/main.js $(ARGS)

soak: test-tools ## look for needless failovers under load (over four hours, root; bench/README.md)
	@node dist/bench/src/soak/main.js $(ARGS)

scale: test-tools ## Kvrocks with 10 GB through switchovers and lost machines (40 minutes, 62 GB of disk, micromamba)
	@node dist/bench/src/scale/main.js $(ARGS)

models: ## check every order of steps in the models of the successor (g++; five minutes, or ARGS=quick)
	@sh models/run.sh $(ARGS)

##@ Before you commit
lint: install words size ## types, oxlint, layers, removals, words, size, format, unused exports
	@tsc -p tsconfig.json --noEmit
	@oxlint --deny-warnings
	@node scripts/check-layout.js
	@node scripts/check-removals.js
	@oxfmt --check
	@knip

words: install ## words that this project doesn't use (cspell.json)
	@cspell --no-progress --no-summary "**/*.{ts,js,md,yaml,sh}"

size: install ## the lines of each module and of the core, settings and error codes (ARGS=--write)
	@node scripts/size.js $(ARGS)

format: install ## format code, comments and Markdown
	@oxfmt

docs: build ## generate docs/reference and the CustomResourceDefinition from the sources
	@node dist/sidecar/src/tools/docs/main.js
	@node dist/crds/src/main.js
	@node dist/operator/src/docs.js
	@node e2e/chart/write-plain-alerts.ts

samples: build ## write the samples of this version's formats, once for a release (e2e/samples/README.md)
	@sh scripts/isolated.sh node e2e/samples/main.ts $(ARGS)

install.yaml: build ## generate install.yaml from the chart (Go)
	@node dist/e2e/chart/main.js

##@ Documentation site
site: install docs/node_modules/.installed ## build it into dist/site; a broken link fails
	@node docs/node_modules/vitepress/bin/vitepress.js build docs

site-dev: install docs/node_modules/.installed ## serve it, and reload when a page is saved
	@node docs/node_modules/vitepress/bin/vitepress.js dev docs

recording: build ## record `make demo` for the README
	@node scripts/record-demo.js docs/images/demo.svg

screenshot: test-tools ## take the README's picture of `metamaster ui` (three minutes)
	@METAMASTER_SCREENSHOTS=.cache/screenshots $(JEST) --selectProjects=e2e --runInBand e2e/ui/
	@cp .cache/screenshots/light.png docs/images/ui.png

##@ Build
install: node_modules/.installed ## the packages, and the Node that runs everything

build: install native ## compile to dist, and the kubectl plugin to dist/bin/kubectl-metamaster
	@tsc -p tsconfig.json
	@node scripts/bundle.js
	@esbuild kubectl/src/main.ts --bundle --platform=node --target=node20 --log-level=warning \
	  --banner:js="#!/usr/bin/env node" --outfile=dist/bin/kubectl-metamaster --metafile=dist/bin/parts.json
	@chmod +x dist/bin/kubectl-metamaster
	@echo '{ "type": "commonjs" }' >dist/bin/package.json

# Little depends on them, so a missing compiler is no error.
native: $(addprefix $(NATIVE)/,sync-barrier.so hold hold-replies)

WITHOUT_CC = echo "Without a C compiler, \`durability: OnSync\`, \`durability: OnReply\` and \`gate: HoldProcess\` are not available. Everything else works."

HARDENED = -Wall -Wextra -fstack-protector-strong -fstack-clash-protection -Wl,-z,relro,-z,now,-z,noexecstack
# Static, because they run in the master's image.
PROGRAM_FLAGS = $(HARDENED) -O2 -U_FORTIFY_SOURCE -D_FORTIFY_SOURCE=2 -fPIE -static-pie -s
# It is linked with no libc, so that it loads with each. FORTIFY would have no calls to check.
LIBRARY_FLAGS = $(HARDENED) -O2 -U_FORTIFY_SOURCE -fPIC -shared -nostdlib -ffreestanding

$(NATIVE)/sync-barrier.so: sidecar/native/sync-barrier.c Makefile
	@mkdir -p $(@D)
	@$(CC) $(LIBRARY_FLAGS) -o $@ $< || $(WITHOUT_CC)

$(NATIVE)/hold $(NATIVE)/hold-replies: $(NATIVE)/%: sidecar/native/%.c Makefile
	@mkdir -p $(@D)
	@$(CC) $(PROGRAM_FLAGS) -o $@ $< || $(WITHOUT_CC)

images: build ## images of MetaMaster and the example master in .cache/images, without Docker
	@node dist/e2e/scenarios/save-images.js .cache/images

release: build ## the files of a release in dist/releases (Debian or Ubuntu, Go; IMAGE=repository@digest)
	@node release/main.ts --out="$(or $(OUT),dist/releases)" --image="$(IMAGE)" --homepage="$(HOMEPAGE)"

clean: ## delete what was built
	rm -rf dist .cache

node_modules/.installed: package-lock.json
	@echo "Installing the npm packages ..."
	@$(NPM_INSTALL)
	@touch $@

docs/node_modules/.installed: docs/package-lock.json
	@$(NPM_INSTALL) --prefix docs
	@touch $@

# Debian packages and object-store servers, as far as they are missing.
test-tools: build
	@node dist/e2e/tools/main.js

# Builds the Kubernetes programs in the background of other tests, at idle priority.
kube-programs: build
	@chrt --idle 0 node dist/e2e/cluster/main.js
