# Two commands do everything on a fresh Debian machine with a Rust toolchain:
#   make cluster   install what is missing, build, start three nodes on loopback
#   make test      the same set-up, then the tests
# The rest is for those who work on Oarlock. `make help` lists it.

SHELL := /bin/bash
# Outside of the checkout, so that RocksDB is compiled once and every clone reuses it.
export CARGO_TARGET_DIR ?= $(HOME)/.cache/oarlock/target
BIN := $(CARGO_TARGET_DIR)/release
CARGO_FLAGS := --release --locked
# RocksDB is compiled once for all profiles, before everything else, unless you name a directory that has one.
ROCKSDB := $(abspath $(CARGO_TARGET_DIR))/rocksdb-$(shell sed -n '/^name = "librocksdb-sys"/{n;s/.*"\(.*\)"/\1/p}' Cargo.lock)
ifndef ROCKSDB_LIB_DIR
export ROCKSDB_LIB_DIR := $(ROCKSDB)
export ROCKSDB_STATIC := 1
endif
# Every build selects the whole workspace: with another selection, shared libraries have other features and are compiled
# again, with everything above them. The small example makes cargo include the features that tests need.
BUILD := cargo build $(CARGO_FLAGS) --workspace --example ask_member
SERVED := --bin oarlockd --bin oarlock
# Programs for users and for comparisons are compiled for speed, with the profile `speed` in Cargo.toml and with counts of
# what Oarlock runs under load. A build for a named target does not apply these flags to build scripts.
HOST = $(shell rustc -vV | sed -n 's/^host: //p')
FAST = $(CARGO_TARGET_DIR)/$(HOST)/speed
COUNTS := $(abspath $(CARGO_TARGET_DIR))/pgo.profdata
# The folder for the histories and reports of fault tests.
STORE ?= $(HOME)/.cache/oarlock/jepsen
# The folder for Debian packages, tarball, Dockerfile and Kubernetes manifests.
DIST ?= dist

.PHONY: packages check-packages help setup setup-tests build fast release cluster stop test nightly env keep previous quick conformance jepsen atomic services outages sites controls fmt lint licenses advisories package doc sim planted soak bench micro compare scale lists archive tail tls transfers pace clean clients console console-scale findings offline recovery

help: ## this list
	@grep -hE '^[a-z-]+:.*##' $(MAKEFILE_LIST) | sed -E 's/:.*## /\t/' | expand -t 16

setup: ## install the packages that a bare Debian lacks, and compile RocksDB
	@./deploy/setup.sh
	@[ "$$ROCKSDB_LIB_DIR" != "$(ROCKSDB)" ] || ./deploy/rocksdb.sh "$(ROCKSDB)"

setup-tests: setup
	@./deploy/setup.sh --tests

build: setup ## build oarlockd and oarlock
	$(BUILD) $(SERVED)

# Compiles everything but RocksDB again, and twice if there are no counts yet. TOOLCHAIN is a command that runs cargo.
TOOLCHAIN =
fast: setup
	@[ -e "$(COUNTS)" ] || { ./deploy/setup.sh --pgo && ./deploy/pgo.sh "$(CARGO_TARGET_DIR)" "$(COUNTS)"; }
	RUSTFLAGS="$$RUSTFLAGS -Cprofile-use=$(COUNTS)" \
	$(TOOLCHAIN) cargo build --profile speed --locked --workspace --example ask_member --target $(HOST) \
	  $(SERVED) $(MEASURED)

packages: build ## Debian packages, a tarball, a Dockerfile and Kubernetes manifests, in dist: docs/install.md
	@./deploy/setup.sh --packages
	./deploy/packages/build.sh $(BIN) "$(DIST)"

check-packages: packages ## install, upgrade and remove them in containers, as root: make check-packages ONLY=cluster
	@./deploy/setup.sh --check-packages
	./deploy/packages/check.sh "$(DIST)" $(ONLY)

# Cargo does not notice new counts, so the old build is removed.
release: ## the same as `make packages`, but compiled for speed and for glibc 2.28
	@./deploy/setup.sh --packages
	rm -rf "$(COUNTS)" "$(FAST)"
	$(MAKE) fast TOOLCHAIN='./deploy/old-glibc.sh "$(ROCKSDB)-glibc-2.28"'
	./deploy/packages/build.sh $(FAST) "$(DIST)"

# With TLS=1 members and clients use TLS and certificates.
cluster stop: export TLS ?=
cluster: build ## start three nodes on loopback, or give them the new build, and say how to talk to them
	@./deploy/cluster.sh start $(BIN)

stop: ## stop the nodes that `make cluster` started
	@./deploy/cluster.sh stop $(BIN)

# Tests wait for servers most of the time, so there are more threads than cores.
test: export RUST_TEST_THREADS ?= $(shell echo $$((2 * $$(nproc))))
test: setup-tests ## every test that belongs in CI
	$(BUILD) --bins --examples --tests
	-./tests/conformance/run.sh --prepare --quick $(BIN)
	./tests/run.py --also "./tests/conformance/run.sh --quick $(BIN)" $(CARGO_FLAGS) --workspace
	cargo test $(CARGO_FLAGS) --workspace --doc
	python3 -m unittest discover -s bench

# Each part runs even if an earlier one fails.
nightly: export OARLOCK_REQUIRE = all
nightly: ## what CI has no time for, in ten hours: docs/testing.md says what runs when
	@failed=; for part in check-packages conformance console findings offline recovery "soak MINUTES=300" "atomic MINUTES=60" "services MINUTES=60" "controls MINUTES=30"; do \
	  $(MAKE) $$part || failed+=" make $$part;"; \
	done; [ -z "$$failed" ] || { echo "failed:$$failed"; exit 1; }

env: ## for cargo by hand, with what is built already: eval "$(make -s env)"
	@for name in CARGO_TARGET_DIR ROCKSDB_LIB_DIR ROCKSDB_STATIC; do if [ -v $$name ]; then printf 'export %s=%q\n' $$name "$${!name}"; fi; done

keep: setup ## store what this release stores, for the tests of all later ones: tests/kept/README.md
	$(BUILD) --bins
	./tests/kept/keep.sh $(BIN) tests/kept/$$(sed -n 's/^version = "\(.*\)"/\1/p' Cargo.toml)

conformance: setup ## other people's etcd clients, on real etcd and on Oarlock
	$(BUILD) $(SERVED) --bin conformance-etcd-client
	./tests/conformance/run.sh $(BIN)

# In the profile for development, which compiles only what has changed.
quick: setup ## unit tests of one crate, seconds after a change: make quick CRATE=oarlock-doors ONLY=native::
	cargo test --locked -p $(or $(CRATE),oarlock-state) --lib $(ONLY)

previous: ## build the previous release's oarlockd, for tests beside its members, and print its path
	@$(MAKE) -s setup >&2
	@./deploy/previous.sh

fmt: ## rewrite the formatting
	cargo fmt --all

lint: setup ## check formatting, and run clippy, also on the command line without the server
	cargo clippy $(CARGO_FLAGS) --workspace --all-targets -- -D warnings && \
	cargo clippy $(CARGO_FLAGS) --workspace --no-default-features --bin oarlock --example ask_member -- -D warnings; \
	clean=$$?; cargo fmt --all --check && exit $$clean

licenses: ## check the licences and sources of all packages: deny.toml
	@./deploy/setup.sh --lint
	./deploy/deny.sh licenses bans sources

advisories: ## look for known weaknesses of all packages; needs GitHub
	@./deploy/setup.sh --lint
	./deploy/deny.sh advisories

package: ## the client library and the schemas as packages, for programs that have no checkout
	cargo package --locked --no-verify -p oarlock-proto -p oarlock-tls -p oarlock-client

doc: setup ## the API documentation
	cargo doc $(CARGO_FLAGS) --workspace --no-deps

sim: setup ## two thousand fresh seeds of the simulator, and a thousand with several sites
	$(BUILD) --bin sim
	base=$$(date +%s); $(BIN)/sim --seeds $$base..$$((base + 2000)) --jobs 2 --keep-going
	base=$$(date +%s); $(BIN)/sim --only sites --seeds $$base..$$((base + 1000)) --jobs 2 --keep-going

# Compiles the crates that have planted bugs, and what depends on them, once more. Hardly optimised, that takes a third of
# the time, and the simulator is fast enough.
PLANTED := $(foreach crate,state node simulator,$(foreach setting,opt-level=1 codegen-units=16,--config profile.release.package.oarlock-$(crate).$(setting)))
planted: setup ## plant each deliberate bug in the simulator's servers, which must find it
	$(BUILD) $(PLANTED) --features oarlock-simulator/plant --bin sim
	$(BIN)/sim --plant all --jobs $$(nproc)

soak: setup-tests ## the simulator and real servers under faults for hours: make soak MINUTES=240
	$(BUILD) $(SERVED) --bin sim --bin oarlock-jepsen
	base=$$(date +%s); $(BIN)/sim --seeds $$base..$$((base + 100000000)) --minutes $(or $(MINUTES),120) --jobs 1 --keep-going & \
	$(BIN)/oarlock-jepsen tour --total $(or $(MINUTES),120)m --nemesis swarm --store $(STORE); jepsen=$$?; wait $$! && exit $$jepsen

jepsen: setup-tests ## real servers under faults, every workload in turn: make jepsen MINUTES=20
	$(BUILD) $(SERVED) --bin oarlock-jepsen
	$(BIN)/oarlock-jepsen tour --total $(or $(MINUTES),20)m --nemesis swarm --store $(STORE)

# Without databases nothing would be tested.
atomic: export OARLOCK_REQUIRE_DATABASES = 1
atomic: export TRANSFERS_POOL = 1
atomic: setup-tests ## transfers over two databases with kills at every step, then messages: make atomic MINUTES=10
	$(BUILD) $(SERVED) --bin transfers --bin pipeline --test e2e_atomic
	cargo test $(CARGO_FLAGS) --workspace --test e2e_atomic -- --nocapture --test-threads=1
	$(BIN)/pipeline run --pool --time $(or $(MINUTES),10)m

services: setup-tests ## shops that pay a bank through shims, with random kills: make services MINUTES=10
	$(BUILD) $(SERVED) --example shop_replica --test e2e_services
	SHOPS_SECONDS=$$((60 * $(or $(MINUTES),10))) cargo test $(CARGO_FLAGS) --workspace --test e2e_services -- --nocapture whoever_dies

console: setup ## the web console in Chromium, with screenshots of every page
	@./deploy/setup.sh --console
	$(BUILD) $(SERVED)
	tests/console/run.py $(BIN)

console-scale: setup-tests ## time, size and processor cost of the console's pages: make console-scale KEYS=1000000 LOCKS=10000
	$(BUILD) $(SERVED)
	tests/console/run.py $(BIN) --measure --keys $(or $(KEYS),1000000) --locks $(or $(LOCKS),10000)

findings: setup-tests ## cause each finding, and check doctor, console and alerts: make findings ONLY="slow-disk dashboard"
	@./deploy/setup.sh --findings
	$(BUILD) $(SERVED)
	OARLOCK_PREVIOUS=$${OARLOCK_PREVIOUS:-$$(./deploy/previous.sh)} ./tests/findings/run.py $(BIN) $(ONLY)

offline: setup-tests ## tills sell through losses of a site, and minutes without any: make offline TILLS=50 LOSSES=20 MINUTES=10
	$(BUILD) $(SERVED) --test e2e_objects
	OFFLINE_TILLS=$(or $(TILLS),50) OFFLINE_LOSSES=$(or $(LOSSES),20) OFFLINE_OUTAGE_SECONDS=$$((60 * $(or $(MINUTES),10))) \
	OFFLINE_MEMBERS=3 cargo test $(CARGO_FLAGS) --workspace --test e2e_objects -- --nocapture tills_lose_nothing

outages: setup-tests ## how long nothing can be written: after 50 losses of the leader, and under each fault beside etcd
	$(BUILD) $(SERVED) --bin oarlock-jepsen
	$(BIN)/oarlock-jepsen failover --page docs/benchmarks/failover.md
	./jepsen/outages.sh $(BIN)

sites: setup-tests ## two sites with 50 ms between them: lag, switchovers, 50 kills of a site: docs/benchmarks/sites.md
	$(BUILD) $(SERVED) --bin oarlock-jepsen
	$(BIN)/oarlock-jepsen sites --page docs/benchmarks/sites.md

recovery: export OARLOCK_REQUIRE = all
recovery: setup-tests ## whole failovers with PostgreSQL by one command, timed, and with kills at every step: docs/runbooks.md
	$(BUILD) $(SERVED) --test e2e_cli
	cargo test $(CARGO_FLAGS) --workspace --test e2e_cli -- --ignored --nocapture --test-threads=1 recovery:: runbook::

controls: setup-tests ## etcd, ZooKeeper and Oarlock's etcd API under the same faults, each for: make controls MINUTES=10
	$(BUILD) $(SERVED) --bin oarlock-jepsen
	set -e; found=$$(./tests/conformance/peers.sh etcd zookeeper); eval "export $$found"; worst=0; \
	for pair in "etcd etcd" "zookeeper zookeeper" "oarlock etcd"; do set -- $$pair; \
	  $(BIN)/oarlock-jepsen tour --server $$1 --api $$2 --total $(or $(MINUTES),10)m --nemesis swarm --store $(STORE) || worst=$$?; \
	done; exit $$worst

bench: build ## first figures: Oarlock by itself on the work of `make compare`, in 2 minutes
	@cat "$$(./bench/compare $(BIN) --quick --servers oarlock)"

micro: setup ## how long single pieces of a member's work take, such as applying 100 puts
	cargo bench --locked --workspace --bench time

compare: fast ## Oarlock, etcd and ZooKeeper in one run, for 20 minutes: docs/benchmarks/compare.md
	@./bench/compare $(FAST)

scale: fast ## how Oarlock and etcd grow with keys, clients, watchers, sessions: docs/benchmarks/scale.md
	@./bench/scale $(FAST)

lists: fast ## what it costs to list many keys in pages, also through Kubernetes: docs/benchmarks/lists.md
	@./bench/lists $(FAST)

archive: MEASURED = --example power_cut
archive: setup-tests fast ## age and cost of an archive, kills, time of a restore, 25 minutes: docs/benchmarks/archive.md
	@./bench/archive $(FAST)

tail: MEASURED = --bin oarlock-jepsen
tail: setup-tests fast ## the slowest calls beside other work, and with a slow member: tail.md and slow-member.md
	@./bench/tail $(FAST)
	$(FAST)/oarlock-jepsen slow-member --page docs/benchmarks/slow-member.md

tls: fast ## what TLS costs Oarlock and etcd, 5 minutes: docs/benchmarks/tls.md
	@./bench/tls $(FAST)

clients: MEASURED = --bin load-etcd-client
clients: fast ## ordinary load, etcd-client and clientv3 on Oarlock and etcd, 4 minutes: docs/benchmarks/clients.md
	@./bench/clients $(FAST)

transfers: MEASURED = --bin transfers --bin pipeline
transfers: setup-tests fast ## what it costs to change two databases at once, beside Narayana: docs/benchmarks/atomic.md
	@./bench/atomic $(FAST)

pace: MEASURED = --bin transfers --example pace
pace: setup-tests fast ## what it costs a service that calls others to be replicated, beside DBOS: docs/benchmarks/services.md
	@./bench/services $(FAST)

clean: ## remove what the build made (RocksDB will be compiled again)
	cargo clean
