# RaftKV's everyday commands; `make` alone lists them.
#
# The commands that run, test and lint share cargo's dev profile. They build the whole workspace at once, so that cargo
# resolves the same features each time and compiles each dependency once.
# The simulator is built apart: cargo would give its features to the node as well. Chosen as a program
# of the whole workspace it shares all that others wrote; only our own crates below it are compiled again.
# `make build` uses the profile release. `make dist`, `make bench` and `make compare` use dist, with RocksDB compiled from source.

CARGO ?= cargo
# More for cargo, for example --locked.
CARGO_FLAGS ?=
TARGET_DIR := $(or $(CARGO_TARGET_DIR),target)
TOOLS := $(abspath $(TARGET_DIR))/tools
LAST_RELEASE ?= f71c7aaa

# The commands that run and test use the profile dev, or with PROFILE=release the optimised one.
# Other tools have an environment variable of this name.
ifneq ($(and $(filter command line,$(origin PROFILE)),$(filter-out dev release dist,$(PROFILE))),)
$(error PROFILE has to be dev, release or dist)
endif
CHOSEN := $(filter dev release,$(PROFILE:dist=release))
EVERYDAY := $(or $(CHOSEN),dev)
PROGRAMS := $(abspath $(TARGET_DIR))/$(EVERYDAY:dev=debug)
WORKSPACE := --workspace --exclude raft-lite-sim $(CARGO_FLAGS)
# Not --profile, which means something else to nextest.
PROFILE_FLAG := $(if $(filter release,$(EVERYDAY)),--release)
OPTIONS := $(PROFILE_FLAG) $(WORKSPACE)
OPTIMISED := $(if $(filter dev,$(CHOSEN)),,--release) $(WORKSPACE)
SIMULATOR := $(PROFILE_FLAG) --workspace --bin raft-lite-sim $(CARGO_FLAGS)
LINTS := -D warnings
# With the profile test, clippy checks a program's tests.
LINT_SIMULATOR := for profile in dev test; do \
	$(CARGO) clippy --profile $$profile --workspace --bin raft-lite-sim $(CARGO_FLAGS) -- $(LINTS) || exit; done
# The tests' nodes compile each module once. tests/src/compiled.rs prunes this folder.
ARTIFACTS := $(PROGRAMS)/artifacts
TEST_ENV := RAFTKV_SHARED_ARTIFACTS='$(ARTIFACTS)' CARGO='$(CARGO)' CARGO_OPTIONS='$(OPTIONS)' RAFTKV_TEST_BINARIES='$(PROGRAMS)'
RUN_TESTS := $(TEST_ENV) scripts/run-tests.sh
COMMIT_SEED := $$(bash -c '. scripts/helpers.sh && commit_seed')

# What `make run` starts.
NODE_ID ?= node1
DATA_DIR ?= ./data/$(NODE_ID)
PORT ?= 5001

# Where RocksDB comes from: auto, prebuilt or source. The choice holds for later commands (scripts/rocksdb.sh).
ROCKSDB ?= auto

.DEFAULT_GOAL := help
.PHONY: help deps programs run cluster build check lint sim balancer-scale hostile fuzz fmt bench benchmarks bench-plugin bench-keyspaces compare measure profile plugins console dist clean-data
.PHONY: test test-unit test-integration test-doc test-sim test-long test-tools test-clients test-console test-etcd upgrade-test check-api check-packages lint-scripts lint-typescript
.PHONY: nodejs node-deps test-deps all-programs measurable testable test-programs sim-commit quick test-suites test-large test-release test-dist manual reference lint-chart left-out
# Cargo uses all cores, and some tests measure.
.NOTPARALLEL:

help: ## List these commands
	@awk -F ':.*## ' '/^[a-z-]+:.*## / { printf "make %-16s %s\n", $$1, $$2 }' $(MAKEFILE_LIST)

# It may compile for minutes, so missing packages are installed before it.
FIND_ROCKSDB = $(PROFILE_ENV) scripts/rocksdb.sh '$(ROCKSDB)'

node-deps:
	@scripts/install-deps.sh run
	@$(FIND_ROCKSDB)

# The first prerequisite of a command that needs Node.js, so that it fails before it compiles anything.
nodejs:
	@scripts/install-deps.sh node

deps: ## Install what plain cargo commands need, and find, fetch or compile RocksDB; takes ROCKSDB=prebuilt or source
	@scripts/install-deps.sh build
	@$(FIND_ROCKSDB)

programs: node-deps ## Build the node and the command lines into target/debug; takes PROFILE=release
	$(CARGO) build $(OPTIONS) --bin raft-kv --bin raft-kv-client --bin raft-kv-plugin --bin raft-kv-benchmark
	@printf '\nTo use the command line, in another terminal:\n    export PATH="%s:$$PATH"\n\n' '$(PROGRAMS)'

run: programs ## Build the node and the command line, and start one node on port 5001, its data in ./data/node1; takes PORT, DATA_DIR, and PROFILE=release for a fast node
	exec '$(PROGRAMS)/raft-kv' --node-id '$(NODE_ID)' --data-dir '$(DATA_DIR)' --port '$(PORT)'

cluster: programs ## Build and start three nodes on ports 5001 to 5003, their data in ./data/cluster; takes CLUSTER_PORT, CLUSTER_DIR and PROFILE=release
	exec scripts/run-cluster.sh '$(PROGRAMS)/raft-kv'

build: node-deps ## Build all libraries and programs, optimised, into target/release
	$(CARGO) build $(OPTIMISED)

check: deps ## Check without starting nodes: format, lints, unit tests, 100 seeds of the simulator
	$(CARGO) fmt --all --check
	$(CARGO) clippy $(OPTIONS) --all-targets -- $(LINTS)
	$(LINT_SIMULATOR)
	$(CARGO) test $(OPTIONS) --lib --bins
	@$(MAKE) --no-print-directory sim SIM_SEEDS=100

all-programs: node-deps
	$(CARGO) build $(OPTIONS) --bins
	@mkdir -p '$(ARTIFACTS)'

test-deps:
	@CARGO_TARGET_DIR='$(TARGET_DIR)' scripts/install-deps.sh test

testable: test-deps all-programs

quick: $(if $(TESTS),test-suites,programs) ## Build the programs for development, and run TESTS='SUITE [FILTER...]' on them, such as TESTS='functional scan::'
	@$(if $(TESTS),,echo "No test ran. To run some: make quick TESTS='functional scan::'")

test: test-deps ## Run the next four stages, also after one has failed; or only TESTS='SUITE [FILTER...]'
	@$(MAKE) --no-print-directory --keep-going test-suites $(if $(TESTS),,test-doc test-sim)

test-programs: testable
	$(CARGO) test $(OPTIONS) --no-run --quiet

test-suites: testable
	@$(RUN_TESTS) $(if $(TESTS),some $(foreach word,$(TESTS),'$(subst ',,$(word))'),all)

test-unit: testable ## Run the tests inside libraries and programs
	@$(RUN_TESTS) unit

test-integration: testable ## Run the crates' test suites, which includes all tests on real processes
	@$(RUN_TESTS) integration

test-doc: testable ## Run the examples in rustdoc
	@$(RUN_TESTS) doc

test-sim: node-deps ## Run the simulator's own tests
	RAFTKV_TEST_SEED=$${RAFTKV_TEST_SEED:-$(COMMIT_SEED)} $(CARGO) test $(SIMULATOR) --no-fail-fast

test-long: testable ## Run the long forms of the random tests, or those in TESTS: chaos, keyspaces, watch, hostile, majority, faults
	@$(RUN_TESTS) long $(TESTS)

test-large: testable ## Run the tests with much data or many simulated nodes
	@scripts/install-deps.sh plugins
	@$(RUN_TESTS) large

left-out:
	@$(RUN_TESTS) left-out

# With CHART=no, the tests of the packages leave out the Helm chart.
CHART ?= yes
test-tools: export PYTEST_ADDOPTS += $(if $(filter no,$(CHART)),--ignore-glob=*/test_helm.py)
test-tools: nodejs testable ## Run the tests that need other tools: Python, Node.js, Prometheus, network namespaces; TESTS filters them
	@scripts/install-deps.sh plugins
	@CARGO_TARGET_DIR='$(TARGET_DIR)' scripts/install-deps.sh tools
	@$(if $(if $(TESTS),$(filter go::,$(firstword $(TESTS))),all),CARGO_TARGET_DIR='$(TARGET_DIR)' scripts/typescript.sh go)
	@$(if $(if $(TESTS),$(filter templates::% packages::%,$(firstword $(TESTS))),all),scripts/install-deps.sh browser)
	@$(if $(if $(TESTS),$(filter packages::%,$(firstword $(TESTS))),all),[ '$(CHART)' = no ] || CARGO_TARGET_DIR='$(TARGET_DIR)' scripts/install-deps.sh helm)
	PATH='$(TOOLS)/bin:$(TOOLS)/venv/bin:$(TOOLS)/node_modules/.bin':"$$PATH":/usr/sbin \
		CARGO_TARGET_DIR='$(abspath $(TARGET_DIR))' NODE_PATH='$(TOOLS)/node_modules' $(RUN_TESTS) ignored tools $(TESTS)

test-clients: nodejs all-programs ## Lint and pack the Python and TypeScript clients, and test the packages against three nodes
	@CARGO_TARGET_DIR='$(TARGET_DIR)' scripts/install-deps.sh tools
	@scripts/install-deps.sh browser
	export CARGO_TARGET_DIR='$(abspath $(TARGET_DIR))' $(TEST_ENV); for language in python typescript; do \
		client/$$language/check.sh lint '$(TOOLS)'/client-$$language && \
		client/$$language/check.sh test '$(TOOLS)'/client-$$language '$(PROGRAMS)' || exit; \
	done

test-console: nodejs all-programs ## Drive the web console with Chromium against three nodes
	@scripts/install-deps.sh plugins
	@CARGO_TARGET_DIR='$(TARGET_DIR)' scripts/install-deps.sh tools
	CARGO_TARGET_DIR='$(abspath $(TARGET_DIR))' host/console/check.sh test '$(TOOLS)' '$(PROGRAMS)'

test-etcd: testable ## Run etcd, its clients, Kubernetes and Patroni against etcd's API; TESTS filters them; requires micromamba
	CARGO_TARGET_DIR='$(abspath $(TARGET_DIR))' $(TEST_ENV) scripts/test-etcd.sh $(TESTS)

FROM ?= $(LAST_RELEASE)
upgrade-test: testable ## Roll three nodes from the last release, or the commit FROM, to this build, back and forward again, under load
	$(PROFILE_ENV) scripts/build-base.sh '$(FROM)' '$(abspath $(TARGET_DIR))' dev
	RAFTKV_TEST_PREVIOUS='$(abspath $(TARGET_DIR))/base/bin' $(RUN_TESTS) ignored cluster --test-threads 1 upgrade::rolling::

test-release: nodejs all-programs ## Run the last release's clients against this node, and build its plugins with these SDKs
	@scripts/install-deps.sh plugins
	@CARGO_TARGET_DIR='$(TARGET_DIR)' scripts/install-deps.sh tools
	$(TEST_ENV) scripts/test-release.sh '$(FROM)' clients
	$(TEST_ENV) scripts/test-release.sh '$(FROM)' plugins

lint: deps ## Check format, lints, documentation, and the crates depended on
	@scripts/install-deps.sh lint
	$(CARGO) fmt --all --check
	$(LINT_SIMULATOR)
	$(CARGO) clippy $(OPTIONS) --all-targets -- $(LINTS)
	@# Not an attribute in the SDK: the committed plugin carries the hash of the SDK's sources.
	$(CARGO) clippy $(PROFILE_FLAG) -p raft-kv-sdk --features decimal,jiff,objects,prost $(CARGO_FLAGS) -- -D missing_docs
	RUSTDOCFLAGS='-D warnings' $(CARGO) doc $(OPTIONS) --no-deps
	@PATH="$$PATH":'$(TOOLS)/bin' scripts/check-dependencies.sh

check-api: ## Check the API of the Python and TypeScript packages against the commit LAST_RELEASE
	@CARGO_TARGET_DIR='$(TARGET_DIR)' scripts/install-deps.sh tools
	CARGO_TARGET_DIR='$(TARGET_DIR)' scripts/check-package-api.sh --test
	CARGO_TARGET_DIR='$(TARGET_DIR)' scripts/check-package-api.sh '$(LAST_RELEASE)'

check-packages: ## Check that the SDK and the client pass `cargo package`
	CARGO='$(CARGO)' scripts/check-packages.sh

lint-scripts: ## Run ShellCheck, ruff and mypy on the scripts that were added after commit 0d2f02e8
	scripts/lint-scripts.sh

lint-typescript: ## Run the linters and the type checker on the console, and on the parts of plugins in TypeScript
	@CARGO_TARGET_DIR='$(TARGET_DIR)' scripts/install-deps.sh tools
	host/console/check.sh lint '$(TOOLS)'
	CARGO_TARGET_DIR='$(TARGET_DIR)' scripts/typescript.sh lint

CHART_PATH ?= packaging/helm/raft-kv
lint-chart: ## Run `helm lint` on the chart, and render it
	@CARGO_TARGET_DIR='$(TARGET_DIR)' scripts/install-deps.sh helm
	export PATH='$(TOOLS)/bin':"$$PATH"; helm lint --strict $(CHART_PATH) && helm template raft-kv $(CHART_PATH) >/dev/null

SIM_SEEDS ?= 2000
SIM_FROM ?= 0
sim: ## Run the simulator from SIM_SEEDS seeds, from SIM_FROM on
	$(CARGO) build $(SIMULATOR)
	'$(PROGRAMS)/raft-lite-sim' --seeds $(SIM_SEEDS) --from $(SIM_FROM)

sim-commit:
	@$(MAKE) --no-print-directory sim SIM_FROM=$(COMMIT_SEED)0000

SCALE_NODES ?= 100
SCALE_SHARDS ?= 100000
balancer-scale: ## Run the controller on SCALE_NODES simulated nodes with SCALE_SHARDS shards, lose a node, and print figures
	@scripts/install-deps.sh run
	RAFTKV_TEST_NODES=$(SCALE_NODES) RAFTKV_TEST_SHARDS=$(SCALE_SHARDS) \
		$(CARGO) test --release -p raft-kv-controller $(CARGO_FLAGS) --lib -- --ignored --nocapture tests::scale

MINUTES ?= 30
hostile: deps ## Run a hostile client beside honest ones on three nodes, for MINUTES minutes
	RAFTKV_TEST_HOSTILE_SECONDS=$$(($(MINUTES) * 60)) \
		$(CARGO) test $(OPTIMISED) --test hostile -- --nocapture

TARGET ?= all
SECONDS ?= 60
FEATURES ?=
fuzz: node-deps ## Fuzz the decoder TARGET, or all, for SECONDS seconds each; FEATURES=wasmtime or node adds targets
	CARGO='$(CARGO)' scripts/fuzz.sh '$(abspath $(TARGET_DIR))/fuzz' '$(TARGET)' '$(SECONDS)' '$(FEATURES)'

fmt: ## Format the code
	$(CARGO) fmt --all

# The build profile of the commands that pack and measure: dist or release.
PROFILE ?= dist
PROFILE_ENV := CARGO='$(CARGO)' CARGO_FLAGS='$(CARGO_FLAGS)'
PROFILE_CARGO := $(PROFILE_ENV) scripts/cargo-profile.sh '$(PROFILE)'
MEASURED := $(TARGET_DIR)/$(PROFILE)
DRIVER := $(PROFILE_ENV) COMPARE_RESULTS="$${COMPARE_RESULTS:-$(TARGET_DIR)/results}" python3 benches/driver --programs '$(MEASURED)' \
	--profile '$(PROFILE)$(if $(filter yes,$(PGO)), PGO=yes)'

# With PGO=yes, `make dist` and `make compare` build the node with profile-guided optimisation.
PGO ?= no
WITH_PGO := $(filter yes,$(PGO))
ifneq ($(filter-out yes no,$(PGO)),)
$(error PGO has to be yes or no)
endif
ifneq ($(and $(WITH_PGO),$(BASE)$(filter-out dist,$(PROFILE))),)
$(error PGO=yes works only with the profile dist, and without BASE)
endif
BUILD_WITH_PGO := $(PROFILE_ENV) scripts/pgo.sh '$(TARGET_DIR)'

STATIC ?= yes
STATIC_LINK := $(if $(filter yes,$(STATIC)),--config 'build.rustc-workspace-wrapper="$(CURDIR)/scripts/link-static.sh"')
dist: export ROCKSDB_FROM_SOURCE = yes
dist: ## Build static programs, and pack them into ./dist: tarball, Debian package, npm packages, wheels, Helm chart, SBOM; STATIC=no for shared libraries, PGO=yes for a faster node
	@scripts/install-deps.sh dist
	@$(if $(WITH_PGO),scripts/pgo.sh --check)
	$(PROFILE_CARGO) build $(WORKSPACE) --bins $(STATIC_LINK)
	$(if $(WITH_PGO),$(BUILD_WITH_PGO) $(STATIC_LINK))
	CARGO='$(CARGO)' scripts/package.sh $(if $(filter yes,$(STATIC)),--static) '$(MEASURED)' dist

test-dist: ## Use the npm packages and wheels in ./dist as a new user would
	@[ -f dist/SHA256SUMS ] || { echo 'there are no packages in ./dist: run make dist' >&2; exit 2; }
	cd dist && sha256sum --check SHA256SUMS
	@CARGO_TARGET_DIR='$(TARGET_DIR)' scripts/install-deps.sh tools
	@scripts/install-deps.sh browser
	PATH='$(TOOLS)/venv/bin':"$$PATH" NODE_PATH='$(TOOLS)/node_modules' RAFTKV_TEST_DIST='$(CURDIR)/dist' \
		RAFTKV_TEST_BINARIES='$(CURDIR)/dist/image/bin' pytest -p no:cacheprovider -p no:schemathesis tests/packaging/test_newcomer.py

bench: nodejs node-deps ## Run the microbenchmarks
	@scripts/install-deps.sh plugins
	$(PROFILE_CARGO) bench $(WORKSPACE) --bench '*'

bench-plugin: node-deps ## Compare the plugin kv with the same code compiled natively, optimised
	$(CARGO) bench -p raft-kv-benches --no-default-features --bench plugin_cost $(CARGO_FLAGS)

bench-keyspaces: node-deps ## Measure the creation and idle cost of 1,000 keyspaces, and puts beside a keyspace that burns its fuel
	$(PROFILE_CARGO) build $(WORKSPACE) --bin raft-kv --bin raft-kv-client --bin raft-kv-benchmark
	$(DRIVER) keyspaces

measurable: nodejs node-deps
	@scripts/install-deps.sh compare
	@$(if $(WITH_PGO),scripts/pgo.sh --check)
	@scripts/install-deps.sh plugins
# The load generator for NATS is built alone, or its features would rebuild wasmtime. It is copied
# to its own name, and the next build puts the ordinary one back from cargo's cache.
	if command -v nats-server >/dev/null; then \
		$(PROFILE_CARGO) build -p raft-kv-load --features nats $(CARGO_FLAGS) && \
		cp -f '$(MEASURED)/raft-kv-benchmark' '$(MEASURED)/raft-kv-benchmark-nats'; \
	fi
	$(PROFILE_CARGO) build $(WORKSPACE) --bin raft-kv-benchmark --bin raft-kv-client --bin raft-kv-plugin $(if $(WITH_PGO),,--bin raft-kv)
	$(if $(WITH_PGO),$(BUILD_WITH_PGO))

benchmarks: measurable ## Measure all of docs/benchmarks.md and the README's table on this commit, or resume that; SKIP=large saves time and disk
	$(DRIVER) page $(if $(SKIP),--skip '$(SKIP)')

# The load generator of the commit BASE may need protoc.
compare: $(if $(BASE),deps,measurable) ## Measure a cluster of three nodes beside etcd, NATS, Redis and PostgreSQL; with FIGURES=all only the single figures; with BASE=COMMIT beside that commit's build
ifdef BASE
	$(PROFILE_CARGO) build $(WORKSPACE) --bin raft-kv --bin raft-kv-benchmark
	$(PROFILE_ENV) scripts/build-base.sh '$(BASE)' '$(abspath $(TARGET_DIR))' '$(PROFILE)'
	$(DRIVER) base --base '$(TARGET_DIR)/base/bin'
else
	$(DRIVER) peers shards figures watch $(if $(FIGURES),--figures '$(FIGURES)',etcd-api)
endif

SCENARIOS ?= real-size
measure: $(if $(BASE),deps) measurable ## Run the benchmark driver's SCENARIOS, such as real-size, objects and scale-out; with BASE=COMMIT beside that commit's build
	$(if $(BASE),$(PROFILE_ENV) scripts/build-base.sh '$(BASE)' '$(abspath $(TARGET_DIR))' '$(PROFILE)')
	$(DRIVER) $(SCENARIOS) $(if $(BASE),--base '$(TARGET_DIR)/base/bin')

SHARDS ?= 4
OP ?= put
VIA ?= client
CALLERS ?= 100
profile: SECONDS = 10
profile: node-deps ## Profile three nodes under load into target/profile; takes SHARDS, OP, VIA, CALLERS and SECONDS
	@CARGO_TARGET_DIR='$(TARGET_DIR)' scripts/install-deps.sh profile
	$(CARGO) build --release $(WORKSPACE) --bin raft-kv --bin raft-kv-benchmark
	PATH="$$PATH":'$(TOOLS)/bin' PROFILE_SHARDS='$(SHARDS)' PROFILE_OP='$(OP)' PROFILE_VIA='$(VIA)' \
		PROFILE_CALLERS='$(CALLERS)' PROFILE_SECONDS='$(SECONDS)' \
		benches/scripts/profile.sh '$(TARGET_DIR)/release' '$(TARGET_DIR)/profile'

plugins: ## Build the WebAssembly modules that ship with the node, in plugins/dist, and the engine for TypeScript
	@scripts/install-deps.sh plugins
	scripts/build-plugins.sh
	CARGO_TARGET_DIR='$(TARGET_DIR)' scripts/typescript.sh engine

console: nodejs ## Build the web console's files, in host/console/dist
	host/console/check.sh build '$(TOOLS)'

manual: ## Build the manual into target/manual, and check its links
	@CARGO_TARGET_DIR='$(TARGET_DIR)' scripts/install-deps.sh manual
	PATH='$(TOOLS)/bin':"$$PATH" python3 scripts/manual/test_manual.py --quiet
	PATH='$(TOOLS)/bin':"$$PATH" mdbook build --dest-dir '$(abspath $(TARGET_DIR))/manual'
	python3 scripts/manual/check_links.py '$(TARGET_DIR)/manual'
	@echo 'Open $(abspath $(TARGET_DIR))/manual/index.html'

reference: ## Regenerate the manual's tables of commands, settings and metrics
	@UPDATE_GOLDEN=1 $(MAKE) --no-print-directory test TESTS='docs the_reference_of'

clean-data: ## Delete the data of what `make run` and `make cluster` start
	rm -rf -- '$(DATA_DIR)' ./data/cluster
