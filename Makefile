# The commands of the project. `make up` and `make test` are all that a newcomer needs.

# dev: quicker to build, with overflow checks and debug assertions; for tests. optimized: slower to build, faster to run; for packages.
PROFILE ?= release
# TARGET: a Rust target to cross-compile for. PREBUILT: a binary to use instead of compiling. Neither is read from the environment.
TARGET =
PREBUILT =
BINARY = $(or $(PREBUILT),target/$(if $(TARGET),$(TARGET)/)$(if $(filter dev,$(PROFILE)),debug,$(PROFILE))/oxikube)
PREFIX ?= /usr/local
DIST = target/dist
FORMATS = tarball deb rpm image
# The oldest glibc that packages run on: that of RHEL 8 and Debian 10.
GLIBC = 2.28
ARM64 := aarch64-unknown-linux-gnu
SUDO := $(if $(filter 0,$(shell id -u)),,sudo)
UP_FLAGS ?=
E2E_FLAGS ?=
CLIPPY_FLAGS ?=
RUNTIME_SUITES ?= trixie sid
export PATH := $(PATH):/usr/sbin:/sbin

.PHONY: up down status build test e2e runtimes upgrade-test mixed-test vm-test sim lint spec bench clean help fuzz dashboard
.PHONY: install uninstall dist arm64-test

help:
	@echo "make up            build and install oxikube and its dependencies, and start a cluster on this host"
	@echo "make status        check the node and the cluster"
	@echo "make down          stop the cluster and clean up the host (DOWN_FLAGS=--delete-data also deletes its data)"
	@echo "make build         compile the binary (PROFILE=dev for a debug build)"
	@echo "make install       install the binary, completions and manual pages in PREFIX (/usr/local)"
	@echo "make uninstall     remove those files"
	@echo "make dist          write a .deb, an .rpm, a tarball, an OCI image and checksums to target/dist"
	@echo "make dashboard     rebuild the dashboard's committed bundle (needs Node.js)"
	@echo "make lint          run formatting checks, linters, and the layer and link checks"
	@echo "make test          run the unit, integration and end-to-end tests (as root)"
	@echo "make e2e           run only the end-to-end tests (E2E_FLAGS=FILTER selects some)"
	@echo "make runtimes      run the runtime tests on newer containerd releases from Debian"
	@echo "make upgrade-test  test upgrade and rollback under load and failures (OLDER=COMMIT)"
	@echo "make careless      play a careless operator on several test hosts (SEEDS=10, FIRST=1; SEED=N traces one seed)"
	@echo "make mixed-test    test clusters that mix oxikube with upstream's binaries (UPSTREAM=DIR)"
	@echo "make compare       compare our API server's responses with upstream's, field by field (as root)"
	@echo "make vm-test       test install, reboot, power loss, upgrade and restore in a Debian 13 VM (STAGE=NAME)"
	@echo "make arm64-test    cross-compile for arm64 and run the control plane under qemu-user"
	@echo "make sim           run the datastore's deterministic simulation (SEEDS=1000; SEED=N traces one seed)"
	@echo "make sim-cluster   run the control plane's deterministic simulation (SEEDS=1000; SEED=N traces one seed)"
	@echo "make fuzz          fuzz each decoder (FUZZ_SECONDS=60)"
	@echo "make bench         run the benchmarks (BENCH=api, scale or failover runs one; see docs/performance.md)"
	@echo "make spec          compare with upstream's OpenAPI document and fixtures (OXIKUBE_SPEC=DIR)"

INSTALLED = $(or $(wildcard $(PREFIX)/bin/oxikube),$(BINARY))
ROOT = $(DESTDIR)$(patsubst ~/%,$(HOME)/%,$(PREFIX))
SUDO_IF_NEEDED = $$(mkdir -p "$(ROOT)/bin" 2>/dev/null && test -w "$(ROOT)/bin" || echo $(SUDO))

up: install
	@$(SUDO) scripts/deps run
	@$(SUDO) "$(ROOT)/bin/oxikube" up $(UP_FLAGS)

down:
	@$(SUDO) $(INSTALLED) down $(DOWN_FLAGS)

status:
	@$(SUDO) $(INSTALLED) status

ifeq ($(TARGET),$(ARM64))
build: export CARGO_TARGET_AARCH64_UNKNOWN_LINUX_GNU_LINKER ?= aarch64-linux-gnu-gcc
endif
build:
ifeq ($(PREBUILT),)
	@scripts/deps build $(if $(filter $(ARM64),$(TARGET)),arm64)
	cargo build --profile $(PROFILE) --package oxikube $(if $(TARGET),--target $(TARGET))
endif

install: build
	@$(SUDO_IF_NEEDED) scripts/install-files "$(BINARY)" "$(ROOT)"
	@echo "Installed $(ROOT)/bin/oxikube"

uninstall:
	@sudo=$(SUDO_IF_NEEDED); cd "$(ROOT)" && $$sudo rm -rf bin/oxikube bin/kubectl-why share/doc/oxikube share/man/man1/oxikube.1.gz share/man/man1/oxikube-*.1.gz \
	  share/bash-completion/completions/oxikube share/zsh/site-functions/_oxikube share/fish/vendor_completions.d/oxikube.fish

# The binary for packages, linked against GLIBC and not the build host's.
.PHONY: portable
portable dist arm64-test: PROFILE = optimized
portable dist: TARGET = $(shell uname -m)-unknown-linux-gnu
portable:
ifeq ($(PREBUILT),)
	@scripts/deps build zig $(if $(filter $(ARM64),$(TARGET)),arm64)
	scripts/zigbuild --profile $(PROFILE) --package oxikube --target $(TARGET).$(GLIBC)
endif

dist: portable
	@scripts/deps dist $(filter deb rpm image,$(FORMATS))
	scripts/glibc-version "$(BINARY)" $(GLIBC)
	scripts/dist "$(BINARY)" "$(DIST)" $(FORMATS)

arm64-test: TARGET = $(ARM64)
arm64-test:
	@$(MAKE) portable TARGET=$(TARGET) PROFILE=$(PROFILE)
	@scripts/deps arm64
	scripts/arm64-test "$(BINARY)"

test: build
	@scripts/test-summary $(MAKE) --no-print-directory test-stages

.PHONY: test-stages
test-stages:
	@scripts/deps run test
	cargo run --package xtask -- test
	scripts/dashboard unit
	$(MAKE) e2e runtimes
	$(MAKE) careless SEED=4,7,8

# The end-to-end tests start real clusters in network namespaces of their own, so they run beside a cluster on the host.
e2e: build
	@scripts/deps run test
	scripts/with-kubectl cargo run --quiet --package testkit --bin e2e -- --binary $(BINARY) $(E2E_FLAGS)

# The tests that depend on the container runtime once more, on the containerd of newer Debian releases (1.7, 2.x).
runtimes: build
	@scripts/deps run test
	@scripts/runtimes $(BINARY) "$(RUNTIME_SUITES)" $(E2E_FLAGS)

# The first version whose clusters go over to all later ones.
OLDER ?= 7ca0553
upgrade-test: build
	@scripts/deps run test older
	rm -rf target/older && mkdir -p target/older && git archive $(OLDER) | tar -x -C target/older
	cd target/older && CARGO_TARGET_DIR=$(CURDIR)/target/older-build cargo build --profile $(PROFILE) --package oxikube
	# It runs with a static busybox only. That package would take the place of the ordinary one, so it is only unpacked.
	cd target/older-build && rm -f busybox-static_*.deb && apt-get download -qq busybox-static && dpkg-deb --extract busybox-static_*.deb static
	cp target/older-build/static/bin/busybox $(dir $(subst target/,target/older-build/,$(BINARY)))
	scripts/with-kubectl cargo run --quiet --package testkit --bin e2e -- --binary $(BINARY) --older $(subst target/,target/older-build/,$(BINARY))

# See docs/contributing/careless-operator.md. PREVIOUS: the commit of a release to upgrade from and roll back to.
.PHONY: careless
careless: build $(PREVIOUS:%=target/release-%/$(BINARY))
	@scripts/deps build run test
	cargo run --quiet --package testkit --bin careless -- --binary $(BINARY) $(PREVIOUS:%=--older target/release-%/$(BINARY)) \
	  $(SEEDS:%=--seeds %) $(FIRST:%=--first %) $(SEED:%=--seed %) $(CARELESS_FLAGS)

# UPSTREAM: a folder with upstream's programs of a version that may differ from ours by what its skew policy allows.
mixed-test: build
	@test -n "$(UPSTREAM)" || { echo "make mixed-test: set UPSTREAM to a directory with upstream's binaries (conda-forge: kubernetes-server, kubernetes-node)"; exit 1; }
	@scripts/deps run test
	scripts/with-kubectl cargo run --quiet --package testkit --bin e2e -- --binary $(BINARY) --upstream $(UPSTREAM)

# COMPARE_FLAGS: the sections to run, and --verbose.
.PHONY: compare
compare: build
	@scripts/deps run test
	upstream="$(or $(UPSTREAM),$$(scripts/upstream))" && cargo run --quiet --package testkit --bin compare -- --binary $(BINARY) --upstream "$$upstream/kube-apiserver" $(COMPARE_FLAGS)

# VM_BINARY, VM_PREVIOUS: prebuilt binaries of this version and of the release to upgrade from. STAGE: see docs/systemd.md.
VM_PREVIOUS ?= target/release-21f8f97/$(BINARY)
vm-test: $(if $(VM_BINARY),,build) $(if $(filter upgrade,$(or $(STAGE),upgrade)),$(VM_PREVIOUS))
	@scripts/deps vm
	scripts/vm-test $(or $(VM_BINARY),$(BINARY)) $(VM_PREVIOUS) $(STAGE)

target/release-%/$(BINARY):
	@scripts/deps build older
	mkdir -p target/release-$* && git archive $* | tar -x -C target/release-$*
	cd target/release-$* && cargo build --target-dir target --profile $(PROFILE) --package oxikube

# Optimized, with the checks of a debug build. Variables: SEEDS, FIRST (the first seed), SEED, MEMBERS, STEPS.
sim:
	@scripts/deps build
	cargo test --quiet --profile sim --package store --lib $(if $(SEED),many_seeds,sim::tests) -- --include-ignored --nocapture --test-threads 1

# See docs/contributing/simulation.md. Without SEED or BUG, it first checks that the injected bugs are found.
.PHONY: sim-cluster
sim-cluster:
	@scripts/deps build
	cargo build --profile sim --package simulator
	$(if $(SEED)$(BUG),,target/sim/simulator --find-bugs)
	target/sim/simulator $(SEEDS:%=--seeds %) $(FIRST:%=--first %) $(SEED:%=--seed %) $(STEPS:%=--steps %) $(BUG:%=--bug %)

dashboard:
	@scripts/deps lint
	scripts/dashboard build

lint:
	@scripts/deps build lint
	@if command -v shellcheck >/dev/null; then shellcheck --severity=warning scripts/* install.sh packaging/*.sh; else echo "SKIPPED: shell lint: shellcheck is not installed"; fi
	scripts/dashboard lint
	cargo fmt --all --check
	cargo clippy --workspace --all-targets --quiet $(CLIPPY_FLAGS) -- -D warnings
	cargo xtask facts --check
	cargo xtask tidy
	scripts/deny

# OXIKUBE_SPEC: a folder with upstream's resources.tsv, openapi-v2.json and objects/ (v1.36).
spec:
	@test -n "$(OXIKUBE_SPEC)" || { echo "make spec: set OXIKUBE_SPEC to a directory with upstream's resources.tsv, openapi-v2.json and objects/"; exit 1; }
	OXIKUBE_SPEC=$(OXIKUBE_SPEC) cargo test --quiet --package kinds --package apiserver -- --ignored spec

# FUZZ_SECONDS: for each target of fuzz/targets. What they find goes to fuzz/inputs, where ordinary tests and the next run find it.
FUZZ_SECONDS ?= 60
fuzz:
	@command -v cargo-fuzz >/dev/null && command -v c++ >/dev/null && cargo +nightly --version >/dev/null 2>&1 || { echo "make fuzz needs: apt-get install g++ && rustup toolchain install nightly && cargo install cargo-fuzz --locked"; exit 1; }
	cargo +nightly fuzz build
	@for target in $$(cargo fuzz list); do echo "fuzzing $$target"; mkdir -p fuzz/corpus/$$target; \
	  cargo +nightly fuzz run $$target fuzz/corpus/$$target $$(ls -d fuzz/inputs/$$target 2>/dev/null) -- -max_total_time=$(FUZZ_SECONDS) -max_len=65536 || exit 1; done

bench: build
	@scripts/deps run test bench
	$(if $(BENCH),,cargo bench --quiet --package scheduler)
	UPSTREAM="$(or $(UPSTREAM),$$(scripts/upstream))" scripts/with-kubectl cargo run --quiet --release --package testkit --bin bench -- --binary $(BINARY) $(BENCH)

clean:
	cargo clean
