# Two commands do everything on a fresh Debian machine with a Rust toolchain:
#   make cluster   install what is missing, build, start three members on loopback
#   make test      the same set-up, then the quick tests
# The rest is for those who work on Oarlock. `make help` lists it.

# Outside of the checkout, so that every clone reuses what is compiled.
export CARGO_TARGET_DIR ?= $(HOME)/.cache/oarlock/target
TARGET := $(abspath $(CARGO_TARGET_DIR))
$(if $(word 2,$(TARGET)),$(error the target directory has a space in its path; set CARGO_TARGET_DIR to one without))
# The folders of the unoptimized and the optimized programs, and of links to those that were built last.
DEV_BIN := $(TARGET)/debug
BIN := $(TARGET)/release
LINKS := $(TARGET)/bin

# All profiles share one RocksDB: the one that you name with ROCKSDB_LIB_DIR, else the one that was compiled here, else
# RocksDB's own build. `setup` may change the choice, so the shell of each recipe makes it anew.
ROCKSDB := $(TARGET)/rocksdb-$(shell sed -n '/^name = "librocksdb-sys"/{n;s/.*"\(.*\)"/\1/p}' Cargo.lock)
DOWNLOADED_ROCKSDB := $(ROCKSDB)-downloaded
YOUR_ROCKSDB := $(filter-out $(ROCKSDB) $(DOWNLOADED_ROCKSDB),$(ROCKSDB_LIB_DIR))
USE_COMPILED := ROCKSDB_STATIC=1 ROCKSDB_LIB_DIR=$(ROCKSDB)
USE_DOWNLOADED := -u ROCKSDB_STATIC ROCKSDB_LIB_DIR=$(DOWNLOADED_ROCKSDB)
SHELL = /usr/bin/env $(if $(YOUR_ROCKSDB),,$(if $(realpath $(ROCKSDB)/librocksdb.a),$(USE_COMPILED),$(USE_DOWNLOADED))) /bin/bash

# Every build selects the whole workspace: with another selection, shared libraries have other features and are compiled
# again, with everything above them. The small example makes cargo include the features that tests need.
CARGO_FLAGS := --release --locked
BUILD := cargo build $(CARGO_FLAGS) --workspace --example ask_member
# Unoptimized builds have all default features but jemalloc. No program needs the databases of oarlock-replicated, so they
# are turned on here for their tests.
DEV_FLAGS := --locked --no-default-features --features oarlock-cli/server,oarlock-cli/atomic \
  --features oarlock-replicated/postgres,oarlock-replicated/mysql,oarlock-replicated/sqlite
# Incremental compilation makes a first build a third longer, and writes gigabytes. So only `make quick` uses it by default.
INCREMENTAL ?= $(if $(filter quick,$(MAKECMDGOALS)),1,0)
export CARGO_PROFILE_DEV_INCREMENTAL := $(if $(filter 1,$(INCREMENTAL)),true,false)
DEV_BUILD := cargo build $(DEV_FLAGS) --workspace --example ask_member
SERVED := --bin oarlockd --bin oarlock
link = mkdir -p $(LINKS) && ln -sf $(1)/oarlockd $(1)/oarlock $(LINKS)/
# Programs for users and for comparisons are compiled for speed, with the profile `speed` in Cargo.toml and with counts of
# what Oarlock runs under load. A build for a named target does not apply these flags to build scripts.
HOST = $(shell rustc -vV | sed -n 's/^host: //p')
FAST = $(CARGO_TARGET_DIR)/$(HOST)/speed
COUNTS := $(abspath $(CARGO_TARGET_DIR))/pgo.profdata
# The folder for the histories and reports of fault tests.
STORE ?= $(HOME)/.cache/oarlock/jepsen
# The folder for Debian packages, tarball, Dockerfile, Helm chart and Kubernetes manifests.
DIST ?= dist

.PHONY: $(shell sed -nE 's/^([a-z][a-z -]*):.*/\1/p' Makefile)

# `##` marks the help of a daily target. `#t`, `#m`, `#r` and `#o` mark that of a target in one of the other lists.
help:
	@list() { echo "$$2"; sed -nE "s/^([a-z-]+):.* #$$1 /  \1\t/p" Makefile | expand -t 20; }; \
	list '#' 'Every day:'; list t $$'\nLong tests:'; list m $$'\nMeasurements:'; list r $$'\nReleases:'; list o $$'\nOther:'

setup: #o install the packages that a bare Debian lacks, and get RocksDB
	@./deploy/setup.sh
	@./deploy/claim-target.sh "$(TARGET)"
	@$(if $(YOUR_ROCKSDB),,./deploy/rocksdb.sh --or-download "$(DOWNLOADED_ROCKSDB)" "$(ROCKSDB)")

# Programs that are handed out, kept or measured contain a RocksDB that was compiled from source.
setup-optimized:
	@./deploy/setup.sh
	@./deploy/claim-target.sh "$(TARGET)"
	@$(if $(YOUR_ROCKSDB),,./deploy/rocksdb.sh "$(ROCKSDB)")

setup-tests: setup
	@./deploy/setup.sh --tests

# With TLS=1 members and clients use TLS and certificates. `oarlock` makes them, so the members must wait for it.
cluster stop: export TLS ?=
cluster: $(if $(filter-out 0,$(OPTIMIZED)),build,setup) ## start three members on this machine, or give them the new build. Also: TLS=1, OPTIMIZED=1
ifneq ($(filter-out 0,$(OPTIMIZED)),)
	@./deploy/cluster.sh start $(LINKS)
else
	$(DEV_BUILD) $(if $(TLS),$(SERVED),--bin oarlockd)
	@$(call link,$(DEV_BIN))
	@./deploy/cluster.sh serve $(LINKS)
	$(DEV_BUILD) $(SERVED)
	@./deploy/cluster.sh usage $(LINKS)
	@echo 'This build is not optimized, and several times slower than a release. To measure speed, run `make bench`.'
endif

stop: ## stop the members that `make cluster` started
	@./deploy/cluster.sh stop $(LINKS)

# Cargo's descriptions of the test programs go into files, from which `run-tests` reads them.
DESCRIBE := --message-format=json-render-diagnostics
quick-tests: setup
	$(DEV_BUILD) $(SERVED) --bin sim --bin run-tests --tests $(DESCRIBE) >$(TARGET)/quick-tests.json

# Cargo builds a test program with `test = false` in its manifest only if an option selects it.
dev-tests: quick-tests
	$(DEV_BUILD) --bins --examples --tests $(DESCRIBE) >$(TARGET)/dev-tests.json
	cargo test --no-run $(DEV_FLAGS) --workspace --lib --test '*' --bin pipeline --bin baseline-server $(DESCRIBE) >>$(TARGET)/dev-tests.json

# Tests of speed and faults need an optimized server. The simulator and the counts of instructions need to be optimized, too.
optimized-tests: setup
	$(BUILD) --bin oarlockd --bin oarlock-micro --test sim --test scenarios --test instructions --test growth \
	  $(DESCRIBE) >$(TARGET)/optimized-tests.json

# Some unit tests wait for servers, so there are more threads than cores.
test test-more test-rest test-long test-optimized: export RUST_TEST_THREADS ?= $(shell echo $$((2 * $$(nproc))))
test test-more: export TEST_PROGRAMS := $(DEV_BIN)
test: quick-tests ## the quick tests: unit tests, the simulator, and the coordination service on real members
	@./deploy/setup.sh --quick-tests
	seed=$$(date +%s); $(DEV_BIN)/run-tests quick $(TARGET)/quick-tests.json \
	  --also-left-out "the tests of tools, of transactions and replicated services, of the manual, and of other clients" \
	  --also "$(DEV_BIN)/sim --seeds $$seed..$$((seed + 3)) --jobs 1"

test-all: test ## the quick tests and all others that belong in CI: databases, faults, the manual, etcd's clients
	$(MAKE) test-more
	$(MAKE) test-rest
	$(MAKE) test-quiet

# The quick tests of the programs that `make test` does not build.
test-more: setup-tests dev-tests
	$(DEV_BIN)/run-tests quick $(TARGET)/dev-tests.json --without $(TARGET)/quick-tests.json \
	  --also "cargo test $(DEV_FLAGS) --workspace --doc" \
	  --also "python3 -m unittest discover -s bench"

# Tests and programs look for each other in one folder. This one has hard links to the unoptimized programs, and to the
# optimized server.
test-programs test-rest test-quiet test-long test-optimized bounds places: export TEST_PROGRAMS := $(TARGET)/tested
test-programs: dev-tests optimized-tests
	@rm -rf $(TEST_PROGRAMS) && mkdir -p $(TEST_PROGRAMS) && cp -al $(DEV_BIN)/examples $(TEST_PROGRAMS)/
	@find $(DEV_BIN) -maxdepth 1 -type f -executable -exec ln -t $(TEST_PROGRAMS) {} + && ln -f $(BIN)/oarlockd $(TEST_PROGRAMS)/

test-optimized: test-programs #t the quick tests, with the optimized server
	@./deploy/setup.sh --quick-tests
	$(DEV_BIN)/run-tests quick $(TARGET)/dev-tests.json

GO_CLIENT_TESTS := ./client/go/internal/test.sh
PYTHON_CLIENT_TESTS := python3 -B -m unittest discover -s client/python/tests -t client/python
TYPESCRIPT_CLIENT_TESTS := ./client/typescript/check.sh test
JAVA_CLIENT_TESTS := ./client/java/check.sh test
# Starting a JVM for each scenario takes minutes, so those of Java are left to `make test-clients` and `make places`.
LIGHT_DRIVERS := rust go python asyncio gevent typescript
SOAK_CHECK_TESTS := python3 -B -m unittest discover -s tests/clients/soak -t tests/clients
ZOOKEEPER_SUITES := ./tests/conformance/zookeeper/run_suites.py
WRAPPER_TESTS := ./tests/wrappers/check_wrappers.py
BOUNDS = ./tests/bounds/run.sh --server $(TEST_PROGRAMS)/oarlockd
RUN_IGNORED = OARLOCK_PREVIOUS=$$(./deploy/previous.sh) $(DEV_BIN)/run-tests $(1) $(TARGET)/dev-tests.json $(TARGET)/optimized-tests.json
test-rest: setup-tests test-programs previous
	-./tests/conformance/run.sh --prepare --quick $(TEST_PROGRAMS)
	-./tests/conformance/peers.sh etcd-3.6 >/dev/null
	-$(ZOOKEEPER_SUITES) --prepare --quick $(TEST_PROGRAMS)
	$(call RUN_IGNORED,rest) \
	  --also "./tests/conformance/run.sh --quick $(TEST_PROGRAMS)" \
	  --also "$(ZOOKEEPER_SUITES) --quick $(TEST_PROGRAMS)" \
	  --also "./tests/clients/run.py $(TEST_PROGRAMS) $(addprefix --driver=,$(LIGHT_DRIVERS))" \
	  --also "$(BOUNDS) --sample ci --seed 3 --untimed" \
	  --also "$(WRAPPER_TESTS) $(TEST_PROGRAMS) --sample 24" \
	  --also "$(SOAK_CHECK_TESTS)" \
	  --also "$(GO_CLIENT_TESTS)" \
	  --also "$(TYPESCRIPT_CLIENT_TESTS)" \
	  --also "$(PYTHON_CLIENT_TESTS)"

# The tests with limits of time. Nothing else may run meanwhile. On a busy machine, a new JVM misses the client's timeout.
test-quiet: setup-tests test-programs previous
	$(call RUN_IGNORED,quiet)
	$(JAVA_CLIENT_TESTS)

test-long: setup-tests test-programs previous #t the tests for which CI has no time; or some: make test-long ONLY=bench::
	$(call RUN_IGNORED,long) --only "$(ONLY)"

bounds: setup-tests test-programs previous #t careless clients against members with little memory; or some: make bounds ONLY=etcd/KV
	@./deploy/setup.sh --clients
ifdef ONLY
	$(BOUNDS) --only '$(ONLY)'
else
	failed=0; for part in "--combinations 30" "--memory 256 --only :ending-together" "--scenario bulk-loads --time 2m" \
	  "--scenario "{gibibyte,single-deletes,large-list,million-keys}; do $(BOUNDS) $$part || failed=1; done; \
	./tests/clients/old_tokens.py $(TEST_PROGRAMS) || failed=1; \
	$(call RUN_IGNORED,bounds) && exit $$failed
endif

# These suites run without `run-tests`, which would choose the seed for their members' `--runtime`.
NEW_SEED := $(shell date +%s)
SEEDED := flipped-bits test-clients console findings soak-clients soak-workers deployments
$(SEEDED): export TEST_SEED ?= $(NEW_SEED)
$(SEEDED): seed
seed:
	@echo "members get their --runtime by seed $$TEST_SEED; TEST_SEED=$$TEST_SEED repeats that"

test-clients: export TEST_PROGRAMS := $(DEV_BIN)
test-clients: setup #t the client libraries' scenarios and own tests; or some scenarios: make test-clients ONLY="losses:: --driver go"
	@./deploy/setup.sh --clients
	$(DEV_BUILD) $(SERVED) --bin client-driver
	./tests/clients/run.py $(TEST_PROGRAMS) $(ONLY)
ifndef ONLY
	$(GO_CLIENT_TESTS)
	$(PYTHON_CLIENT_TESTS)
	$(TYPESCRIPT_CLIENT_TESTS)
	$(JAVA_CLIENT_TESTS)
endif

places: setup-tests test-programs previous #t the client scenarios in all five places, and with the previous release's libraries
	OARLOCK_PREVIOUS=$$(./deploy/previous.sh) ./tests/clients/run.py $(TEST_PROGRAMS) --place all
	./tests/clients/previous_libraries.sh $(TEST_PROGRAMS)

wrappers: setup-tests #t all pairs of wrapper, job, signal and output, as root; or some: make wrappers ONLY="once / su" SEED=7
	$(DEV_BUILD) $(SERVED)
	$(WRAPPER_TESTS) $(DEV_BIN) --only "$(ONLY)" $(if $(SEED),--seed $(SEED))

# Each test builds the programs that it starts, with these flags.
quick: export TEST_CARGO_FLAGS := $(DEV_FLAGS)
quick: setup ## some tests, soon after a change: make quick TEST=e2e_etcd ONLY=kv::, or make quick CRATE=oarlock-doors
ifdef TEST
	$(DEV_BUILD) $(SERVED) --bin run-tests --test $(TEST) $(DESCRIBE) >$(TARGET)/some-tests.json
	$(DEV_BIN)/run-tests all $(TARGET)/some-tests.json --only "$(ONLY)"
else
	cargo test --locked -p $(or $(CRATE),oarlock-state) --lib $(ONLY)
endif

fmt: ## rewrite the formatting
	cargo fmt --all
	cargo fmt --manifest-path tests/fuzz/Cargo.toml

lint: setup ## check formatting, and run clippy, ruff, mypy, shellcheck, go vet, staticcheck, tsc, ESLint, Checkstyle, actionlint and helm lint
	@./deploy/setup.sh --lint
	@failed=0; check() { echo "$$*"; "$$@" || failed=1; }; \
	check cargo clippy $(DEV_FLAGS) --workspace --lib --bins --examples --benches --test '*' -- -D warnings; \
	check cargo clippy --locked --workspace --no-default-features --bin oarlock --example ask_member -- -D warnings; \
	check cargo fmt --all --check; \
	check cargo fmt --manifest-path tests/fuzz/Cargo.toml --check; \
	check ./deploy/lint-scripts.sh; \
	check ./.ci/lint-go.sh; \
	check ./client/typescript/check.sh lint; \
	check ./client/java/check.sh lint; \
	check ./.ci/lint-workflows.sh; \
	check ./deploy/packages/manifests.sh --check; \
	exit $$failed

build: setup-optimized ## build oarlockd and oarlock, optimized
	$(BUILD) $(SERVED)
	@$(call link,$(BIN))

weight: dev-tests #o check that the build has not grown by a tenth. With UPDATE=1, write tests/weight.txt anew
	./tests/weight.py $(if $(UPDATE),--update) $(TARGET)/dev-tests.json

# Compiles everything but RocksDB again, and twice if there are no counts yet. TOOLCHAIN is a command that runs cargo.
# An example is built by itself, because it turns on features for tests, with which the counts would not fit the server.
TOOLCHAIN =
FAST_BUILD = RUSTFLAGS="$$RUSTFLAGS -Cprofile-use=$(COUNTS)" \
  $(TOOLCHAIN) cargo build --profile speed --locked --workspace --target $(HOST)
fast: setup-optimized
	@[ -e "$(COUNTS)" ] || { ./deploy/setup.sh --pgo && ./deploy/pgo.sh "$(CARGO_TARGET_DIR)" "$(COUNTS)"; }
	$(FAST_BUILD) $(SERVED) $(MEASURED)
	$(if $(MEASURED_EXAMPLE),$(FAST_BUILD) --example $(MEASURED_EXAMPLE))

packages: build #r Debian packages, a tarball, a Dockerfile, a Helm chart and manifests, in dist: docs/install.md
	@./deploy/setup.sh --packages
	./deploy/packages/build.sh $(BIN) "$(DIST)"

check-packages: packages #r install, upgrade and remove them in containers, as root: make check-packages ONLY=cluster
	@./deploy/setup.sh --check-packages
	./deploy/packages/check.sh "$(DIST)" $(ONLY)

year: export OARLOCK_CHECK_YEAR := $(TARGET)/year
year: packages #t a year of the installed packages in an hour, as root; OARLOCK_CHECK_SEED repeats it
	@./deploy/setup.sh --check-packages
	@./deploy/setup.sh --clients
	./deploy/packages/check/year/prepare.sh $$OARLOCK_CHECK_YEAR
	./deploy/packages/check.sh "$(DIST)" year

# Cargo does not notice new counts, so the old build is removed.
release: #r the same as `make packages`, but compiled for speed and for glibc 2.28
	@./deploy/setup.sh --packages
	rm -rf "$(COUNTS)" "$(FAST)"
	$(MAKE) fast TOOLCHAIN='./deploy/old-glibc.sh "$(ROCKSDB)-glibc-2.28"'
	./deploy/packages/build.sh $(FAST) "$(DIST)"

NIGHTLY := check-clone check-packages year compat site console test-all test-long test-optimized conformance findings offline recovery planted \
  fuzz "soak MINUTES=270" "long-faults MINUTES=30" zookeeper-faults "atomic MINUTES=60" "services MINUTES=20" soak-clients \
  soak-workers deployments outbox half-alive mistakes flipped-bits bounds places wrappers etcd-move slips "controls MINUTES=30"
nightly-parts:
	@printf '%s\n' $(NIGHTLY)

# No test may be skipped, not even one that CI may skip. Each part runs even if an earlier one fails.
nightly: export OARLOCK_REQUIRE = $(shell { echo all; grep -o '^[a-z][^ ]*' tests/skip/allowed.txt; } | paste -sd ,)
nightly: export TEST_RESTART_ROUNDS = 50
nightly: previous #t what CI has no time for, in twelve hours; or one part of it: make nightly ONLY="soak MINUTES=270"
	@./deploy/setup.sh --console
	@export OARLOCK_PREVIOUS=$$(./deploy/previous.sh); failed=; for part in $(if $(ONLY),"$(ONLY)",$(NIGHTLY)); do \
	  $(MAKE) $$part ONLY= || failed+=" make $$part;"; \
	done; [ -z "$$failed" ] || { echo "failed:$$failed"; exit 1; }

check-clone: #t the README's two commands and cargo's usual ones, in a new clone with nothing compiled
	./tests/new-clone.sh

env: #o for cargo by hand, with what is built already: eval "$(make -s env)"
	@CARGO_TARGET_DIR=$(TARGET); for name in CARGO_TARGET_DIR CARGO_PROFILE_DEV_INCREMENTAL ROCKSDB_LIB_DIR ROCKSDB_STATIC; do if [ -v $$name ]; then printf 'export %s=%q\n' $$name "$${!name}"; else echo "unset $$name"; fi; done

keep: KEPT = tests/kept/$(shell sed -n 's/^version = "\(.*\)"/\1/p' Cargo.toml)
keep: setup-optimized #r store what this release stores, for the tests of all later ones: tests/kept/README.md
	$(BUILD) $(SERVED) --bin record-log
	./tests/kept/keep.sh $(BIN) $(KEPT)
	./.ci/compat.sh --keep $(KEPT)

conformance: setup #t other people's clients of etcd and ZooKeeper, on these servers and on Oarlock
	@./deploy/setup.sh --conformance
	$(BUILD) $(SERVED) --bin conformance-etcd-client
	failed=0; ./tests/conformance/run.sh $(BIN) || failed=1; $(ZOOKEEPER_SUITES) $(BIN) || failed=1; \
	  for script in files interruptions revocations; do ./tests/conformance/from_etcd/$$script.py $(BIN) || failed=1; done; \
	  ./tests/conformance/zookeeper/settings.py $(BIN) || failed=1; \
	  ./tests/conformance/zookeeper/move.py $(BIN) && exit $$failed

conformance-zookeeper: setup #t only ZooKeeper's clients; or some: make conformance-zookeeper ONLY="leader-kills --server oarlock"
	@./deploy/setup.sh --conformance
	$(BUILD) $(SERVED)
	$(ZOOKEEPER_SUITES) $(BIN) $(ONLY)

etcd-move: build #t Kubernetes, Patroni and 1 GiB move from etcd, and 20,000 Pods run on both; or one: make etcd-move ONLY=move_patroni
	@./deploy/setup.sh --etcd-move
	failed=0; for script in $(or $(ONLY),move_kubernetes move_patroni move_scale spared_writers compare_pods); do \
	  ./tests/conformance/from_etcd/$$script.py $(BIN) || failed=1; \
	done; exit $$failed

slips: build #t the manual's moves from etcd and ZooKeeper and back, with one slip each; or some: make slips ONLY="back-to-etcd 3.7"
	@./deploy/setup.sh --conformance
	./tests/conformance/slips/run.py $(BIN) --seed $(NEW_SEED) --jobs 4 --only "$(ONLY)"

previous: #r build the previous release's oarlockd, for tests beside its members, and print its path
	@$(MAKE) -s setup >&2
	@./deploy/previous.sh

compat: setup #r compare the APIs of the client libraries with those of the previous release
	./.ci/compat.sh
	./.ci/compat.sh --self-test

licenses: #r check the licences and sources of all packages: deny.toml
	@./deploy/setup.sh --lint
	./.ci/deny.sh licenses bans sources

advisories: #r look for known weaknesses of all packages; needs GitHub
	@./deploy/setup.sh --lint
	./.ci/deny.sh advisories

# `package` is another name for it.
package: crates
crates: #r the client library and the schemas as crates, for programs that have no checkout
	cargo package --locked --no-verify -p oarlock-proto -p oarlock-tls -p oarlock-client

doc: setup #o the API documentation
	cargo doc $(CARGO_FLAGS) --workspace --no-deps

site: #o the manual as a web site with search, with checked links; or elsewhere: make site SITE=FOLDER
	@./deploy/setup.sh --site
	python3 -B -m unittest discover -s deploy/site
	./deploy/site/build.py "$(or $(SITE),$(TARGET)/site)"

sim: setup #t two thousand fresh seeds of the simulator, and a thousand each with several sites and ZooKeeper's clients
	$(BUILD) --bin sim
	base=$$(date +%s); $(BIN)/sim --seeds $$base..$$((base + 2000)) --jobs 2 --keep-going
	base=$$(date +%s); $(BIN)/sim --only sites --seeds $$base..$$((base + 1000)) --jobs 2 --keep-going
	base=$$(date +%s); $(BIN)/sim --only zookeeper --seeds $$base..$$((base + 1000)) --jobs 2 --keep-going

# Both targets compile the crates that have planted bugs, and what depends on them, once more.
planted: planted-simulator #t plant each deliberate bug, which the simulator, an end-to-end test or a client scenario must find
	@./deploy/setup.sh --clients
	$(DEV_BUILD) --features oarlock-node/plant,oarlock-state/plant $(SERVED) --test e2e_cluster --test e2e_white_box
	TEST_PROGRAMS=$(DEV_BIN) ./tests/planted-members.sh $(DEV_FLAGS) --features oarlock-node/plant,oarlock-state/plant
	./tests/clients/planted_bugs.py $(DEV_BIN)

planted-simulator: setup
	$(BUILD) --features oarlock-simulator/plant --bin sim
	$(BIN)/sim --plant all --jobs $$(nproc)

fuzz: setup #t coverage-guided fuzzing of the parsers, each for ten minutes: make fuzz SECONDS=30 ONLY=hpack
	@./deploy/setup.sh --fuzz
	./tests/fuzz/run.sh $(if $(filter command,$(origin SECONDS)),$(SECONDS),$$((60 * $(or $(MINUTES),10)))) $(ONLY)

soak: setup-tests #t the simulator and real servers under faults for hours: make soak MINUTES=240
	$(BUILD) $(SERVED) --bin sim --bin oarlock-jepsen
	base=$$(date +%s); $(BIN)/sim --seeds $$base..$$((base + 100000000)) --minutes $(or $(MINUTES),120) --jobs 1 --keep-going & \
	$(BIN)/oarlock-jepsen tour --total $(or $(MINUTES),120)m --nemesis swarm --store $(STORE); jepsen=$$?; wait $$! && exit $$jepsen

setup-soak: setup
	@./deploy/setup.sh --clients
	$(BUILD) $(SERVED) --bin client-driver
	$(SOAK_CHECK_TESTS)

soak-clients: setup-soak #t the client libraries compete for locks, shards, items and runs under faults: make soak-clients MINUTES=10
	cd tests/clients && python3 -B -m soak.competition $(BIN) --minutes $(or $(MINUTES),10)

soak-workers: setup-soak #t gunicorn and 1,000 goroutines hold locks while members are killed: make soak-workers MINUTES=10
	cd tests/clients && python3 -B -m soak.workers $(BIN) --minutes $(or $(MINUTES),10)

deployments: setup-soak #t an application on each library through 200 deployments and an outage; or one part: make deployments ONLY=outage
	cd tests/clients && failed=0 && for part in $(or $(ONLY),deployments outage idle_workers frozen_member); do \
	  python3 -B -m soak.$$part $(BIN) || failed=1; \
	done; exit $$failed

half-alive: setup-tests previous #t long faults on one member, with all kinds of clients at it; or some: make half-alive ONLY="'frozen/*'"
	@./deploy/setup.sh --clients
	$(BUILD) $(SERVED) --bin client-driver
	export OARLOCK_PREVIOUS=$$(./deploy/previous.sh); cd tests/clients && python3 -B -m half_alive $(BIN) $(ONLY)

jepsen: setup-tests #t real servers under faults, every workload in turn: make jepsen MINUTES=20
	$(BUILD) $(SERVED) --bin oarlock-jepsen
	$(BIN)/oarlock-jepsen tour --total $(or $(MINUTES),20)m --nemesis swarm --store $(STORE)

flipped-bits: export TEST_CARGO_FLAGS := $(DEV_FLAGS)
flipped-bits: setup #t flip a bit in a table or log of 100 clusters, and check that none spreads: make flipped-bits FLIPS=10
	cargo test $(DEV_FLAGS) --workspace --test e2e_cluster -- --ignored --nocapture no_flipped_bit_spreads

mistakes: setup-tests previous #t fresh sequences of an operator's commands and mistakes, on real servers: make mistakes SEEDS=100
	@./deploy/setup.sh --clients
	$(BUILD) $(SERVED) --bin oarlock-jepsen --bin client-driver
	cd tests/clients && python3 -B -c 'from suite.drivers import *; build_go(SOURCES / "go", Path("$(BIN)"))'
	base=$$(date +%s); $(BIN)/oarlock-jepsen mistakes --seeds $$base..$$((base + $(or $(SEEDS),100))) --jobs $$((2 * $$(nproc))) \
	  --driver rust=$(BIN)/client-driver --driver go=$(BIN)/go-program \
	  --driver "python=env PYTHONPATH=client/python/src python3 -B tests/clients/drivers/python/driver.py blocking" \
	  --old-oarlockd "$$(./deploy/previous.sh)" --store $(STORE)

# Many slow clients: a fault catches at most one write of each.
long-faults: setup-tests #t partitions and pauses that last longer than writes are remembered: make long-faults MINUTES=10
	$(BUILD) $(SERVED) --bin oarlock-jepsen
	$(BIN)/oarlock-jepsen tour --total $(or $(MINUTES),10)m --time 100s --clients 30 --pace 200ms --store $(STORE) \
	  --workloads library-counter,library-register,once,lock,pool \
	  --nemesis isolate-follower-20s,isolate-leader-20s,pause-follower-20s,kill-and-pause-20s

# The second tour has only faults that outlast every session timeout.
zookeeper-faults: setup-tests #t ZooKeeper's clients on Oarlock under faults: make zookeeper-faults MINUTES=30
	$(BUILD) $(SERVED) --bin oarlock-jepsen
	tour="$(BIN)/oarlock-jepsen tour --server oarlock --api zookeeper --store $(STORE)"; \
	$$tour --total $$((40 * $(or $(MINUTES),30)))s --nemesis swarm; worst=$$?; \
	$$tour --total $$((20 * $(or $(MINUTES),30)))s --time 100s \
	  --nemesis isolate-follower-20s,isolate-leader-20s,pause-follower-20s,kill-and-pause-20s && exit $$worst
	tests/conformance/zookeeper/differential/compare.py $(BIN) soak --server oarlock --minutes $(or $(MINUTES),30) --seed $$(date +%s)

# Without databases nothing would be tested.
atomic: export OARLOCK_REQUIRE_DATABASES = 1
atomic: export TRANSFERS_POOL = 1
atomic: setup-tests #t transfers over two databases with kills at every step, then messages: make atomic MINUTES=10
	$(BUILD) $(SERVED) --bin transfers --bin pipeline --test e2e_atomic
	cargo test $(CARGO_FLAGS) --workspace --test e2e_atomic -- --include-ignored --nocapture --test-threads=1 --skip everybody_dies --skip outbox_load
	$(BIN)/pipeline run --pool --time $(or $(MINUTES),10)m

outbox: export OARLOCK_REQUIRE_DATABASES = 1
outbox: setup-tests #t the outbox's order and rate, with slow transactions and messages: make outbox MESSAGES=1000000 ONLY=postgresql
	$(BUILD) $(SERVED) --test e2e_atomic
	OUTBOX_MESSAGES=$(or $(MESSAGES),1000000) cargo test $(CARGO_FLAGS) --workspace --test e2e_atomic -- --include-ignored --nocapture --test-threads=1 outbox_load::$(ONLY)

# The shop in Rust needs PostgreSQL's feature. The three tests take turns, and each takes MINUTES.
services: export SHOPS_SECONDS = $(shell echo $$((60 * $(or $(MINUTES),10))))
services: export SHOPS_DEPLOY_SECONDS ?= 20
services: setup-tests #t shops pay a bank under kills and deployments; or one test: make services MINUTES=30 ONLY=voters_charges
	$(BUILD) $(SERVED) --features oarlock-replicated/postgres --example shop_replica --test e2e_services
	TEST_PROGRAMS=$(BIN) cargo test $(CARGO_FLAGS) --workspace --features oarlock-replicated/postgres --test e2e_services -- \
	  --include-ignored --nocapture --test-threads=1 $(or $(ONLY),shops::)

console: setup #t the web console in Chromium, with screenshots of every page
	@./deploy/setup.sh --console
	$(BUILD) $(SERVED)
	tests/console/run.py $(BIN)

findings: setup-optimized setup-tests #t cause each finding, and check doctor, console and alerts: make findings ONLY="slow-disk dashboard"
	@./deploy/setup.sh --findings
	$(BUILD) $(SERVED)
	OARLOCK_PREVIOUS=$$(./deploy/previous.sh) ./tests/findings/main.py $(BIN) $(ONLY)

offline: setup-tests #t tills sell through losses of a site, and minutes without any: make offline TILLS=50 LOSSES=20 MINUTES=10
	$(BUILD) $(SERVED) --test e2e_objects
	OFFLINE_TILLS=$(or $(TILLS),50) OFFLINE_LOSSES=$(or $(LOSSES),20) OFFLINE_OUTAGE_SECONDS=$$((60 * $(or $(MINUTES),10))) \
	OFFLINE_MEMBERS=3 cargo test $(CARGO_FLAGS) --workspace --test e2e_objects -- --include-ignored --nocapture tills_lose_nothing

recovery: export OARLOCK_REQUIRE = all
recovery: setup-tests #t whole failovers with PostgreSQL by one command, timed, and with kills at every step: docs/runbooks.md
	$(BUILD) $(SERVED) --test e2e_cli
	cargo test $(CARGO_FLAGS) --workspace --test e2e_cli -- --ignored --nocapture --test-threads=1 recovery:: runbook::

controls: setup-tests #t etcd, ZooKeeper and Oarlock's etcd API under the same faults, each for: make controls MINUTES=10
	$(BUILD) $(SERVED) --bin oarlock-jepsen
	set -e; found=$$(./tests/conformance/peers.sh etcd zookeeper); eval "export $$found"; worst=0; \
	for pair in "etcd etcd" "zookeeper zookeeper" "oarlock etcd"; do set -- $$pair; \
	  $(BIN)/oarlock-jepsen tour --server $$1 --api $$2 --total $(or $(MINUTES),10)m --nemesis swarm --store $(STORE) || worst=$$?; \
	done; exit $$worst

bench: build #m first figures of Oarlock by itself, and which --runtime is faster on this machine, in 4 minutes
	@cat "$$(./bench/compare $(BIN) --quick --both-runtimes --servers oarlock)"

# Each measurement is a script of that name in `bench`, which gets the programs of `make fast`, unless a branch below names it.
MEASUREMENTS := aging archive clients compare console-scale durable fleet go-client java-client lists micro outages scale sites tail typescript-client
measure: #m one of the measurements of docs/internals/benchmarks.md: make measure WHAT=compare
ifneq ($(words $(filter $(MEASUREMENTS),$(WHAT))),1)
	@echo "WHAT must be one of: $(MEASUREMENTS)" >&2; exit 2
else ifeq ($(WHAT),micro)
	cargo bench --locked --workspace --bench time
else ifneq ($(filter aging compare,$(WHAT)),)
	$(BUILD) $(SERVED) --bin baseline-server
	./bench/$(WHAT) $(BIN)
else ifeq ($(WHAT),console-scale)
	$(BUILD) $(SERVED)
	tests/console/run.py $(BIN) --measure --keys $(or $(KEYS),1000000) --locks $(or $(LOCKS),10000)
else ifeq ($(WHAT),durable)
	$(if $(BEFORE),,$(error name the oarlock to compare with: make measure WHAT=durable BEFORE=PATH))
	$(BUILD) $(SERVED)
	./bench/durable $(BIN) $(BEFORE) $(or $(AFTER),$(BIN)/oarlock)
else ifeq ($(WHAT),fleet)
	for instances in 100 1000; do \
	  FLEET_INSTANCES=$$instances cargo test $(CARGO_FLAGS) --workspace --test e2e_objects -- --ignored --nocapture fleet:: || exit; \
	done
else ifeq ($(WHAT),outages)
	$(BUILD) $(SERVED) --bin oarlock-jepsen
	$(BIN)/oarlock-jepsen failover
	./jepsen/outages.sh $(BIN)
else ifeq ($(WHAT),sites)
	$(BUILD) $(SERVED) --bin oarlock-jepsen
	$(BIN)/oarlock-jepsen sites
else
	$(MAKE) fast $(FAST_FOR_$(WHAT))
	./bench/$(WHAT) $(FAST) $(if $(filter go-client,$(WHAT)),-rounds $(or $(ROUNDS),5))
	$(if $(filter tail,$(WHAT)),$(FAST)/oarlock-jepsen slow-member)
endif
measure: $(if $(filter $(MEASUREMENTS),$(WHAT)),setup-optimized)
measure: $(if $(filter archive console-scale fleet outages sites tail,$(WHAT)),setup-tests)

# Programs that a measurement needs besides the server and the command line.
FAST_FOR_archive := MEASURED_EXAMPLE=power_cut
FAST_FOR_clients := MEASURED="--bin load-etcd-client --bin baseline-server"
FAST_FOR_tail := MEASURED="--bin oarlock-jepsen"

# The scripts of these two measurements name them so.
archive clients:
	$(MAKE) measure WHAT=$@

clean: #o remove what the build made (also RocksDB)
	cargo clean
