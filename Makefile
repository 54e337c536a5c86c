# make run | cluster | debug | test | lint | clean; all of them work in a virtual environment of their own.

PYTHON ?= python3
VENV := .venv
BIN := $(VENV)/bin
INSTALL := $(BIN)/pip install -q --constraint constraints.txt
export PIP_DISABLE_PIP_VERSION_CHECK := 1
# Tests start many processes, each of which would compile the source again.
unexport PYTHONDONTWRITEBYTECODE

# $(call debian,PACKAGES): install Debian packages as root or through sudo, or say what to run.
define debian
	{ echo "Installing Debian's $(1)"; \
	  case "$$(id -u)" in 0) sudo= ;; *) sudo=sudo; command -v sudo >/dev/null ;; esac \
	  && $$sudo sh -c 'apt-get update -qq; DEBIAN_FRONTEND=noninteractive \
	      apt-get install -qq --no-install-recommends "$$@" >/dev/null' - $(1); } \
	|| { echo "Could not install it. Have root run: apt-get install $(1)" >&2; false; }
endef

.PHONY: help run cluster debug tools test unit test-simulation test-reckoning test-clusters test-conformance test-unit test-rest lint dist docs screenshots upgrade clean patroni kubernetes simulate campaign fuzz bench-vard bench-etcd bench-compare

help:
	@echo "make run      install, and serve on http://127.0.0.1:2379 (data: default.vard/);"
	@echo "              PORT=12379 takes that port and the next"
	@echo "make cluster  install, and run three nodes on this machine (data: cluster.vard/)"
	@echo "make debug    install, and run a cluster to break in this terminal; FLAGS='--nodes 5'"
	@echo "make test     install, check the code and run all tests"
	@echo "make lint     install, and only check the code"
	@echo "make unit     install, and only run the unit tests"
	@echo "make dist     build sdist and wheel into dist/; install the wheel elsewhere, and use it"
	@echo "make docs     build the documentation's site into site/"
	@echo "make patroni  run PostgreSQL under Patroni on three members, and kill some of them;"
	@echo "              by both APIs, or FLAGS=etcd3"
	@echo "make kubernetes"
	@echo "              run a real Kubernetes control plane on three members, and kill and pause them;"
	@echo "              FLAGS='--objects 500 --secrets-mb 20 --store etcd'"
	@echo "make simulate clusters in virtual time, fresh seeds or SEEDS=0:1000; FLAGS='--profile nodes-chaos'"
	@echo "make campaign real members under kills, partitions, broken disks, power cuts, moved clocks;"
	@echo "              FLAGS='--nodes 5 --seconds 60 --seed 1 --faults kill,partition'"
	@echo "make fuzz     try hostile input for a minute a target; FLAGS='--seconds 600 --target http'"
	@echo "make bench-vard, make bench-etcd"
	@echo "              vard's own bench on three fresh nodes; FLAGS='--threads 8 --requests 100'"
	@echo "make bench-compare"
	@echo "              measure vard_http beside etcd; see docs/benchmarks.md"
	@echo "make screenshots"
	@echo "              make docs/images anew, from a real cluster in a real browser and terminal"
	@echo "make upgrade  write the newest versions of all dependencies to constraints.txt; then test"
	@echo "make clean    remove what these made, but no data"

# Clients are served on PORT, members on the next one.
PORT := 2379
URL = http://127.0.0.1:$(PORT)
PEER_URL = http://127.0.0.1:$$(($(PORT) + 1))
ON_PORT = --listen-client-urls $(URL) --advertise-client-urls $(URL) \
    --listen-peer-urls $(PEER_URL) --initial-advertise-peer-urls $(PEER_URL) \
    --initial-cluster default=$(PEER_URL)
BIND := import socket, sys; [socket.create_server(("127.0.0.1", int(port))) for port in sys.argv[1:]]

run: $(VENV)/.run
	@$(BIN)/vard-http $(if $(filter-out 2379,$(PORT)),$(ON_PORT)) $(FLAGS); status=$$?; \
	test $$status -ne 1 || $(BIN)/python -c '$(BIND)' $(PORT) $$(($(PORT) + 1)) 2>/dev/null \
	|| echo "Another program has port $(PORT) or the next; take others with" \
	    "'make run PORT=$$(($(PORT) + 10000))'" >&2; \
	exit $$status

cluster: $(VENV)/.run
	@$(BIN)/vard-http dev --logs none --data-dir cluster.vard \
	    --base-port 12379 --port-step 10000

# make debug of vard opened a terminal on a cluster, too.
debug: $(VENV)/.run
	@$(BIN)/vard-http dev $(FLAGS)

# What tests need of Debian. Without it some are left out; CI insists on etcd, the judge of many.
tools: $(VENV)/.dev
	@lacking=; for program in chromium curl openssl strace tmux; do \
	    command -v $$program >/dev/null || lacking="$$lacking $$program"; done; \
	$(BIN)/playwright --version >/dev/null 2>&1 || lacking="$$lacking libatomic1"; \
	test -z "$$lacking" || $(call debian,$$lacking) || true
	@{ command -v etcd && command -v etcdctl; } >/dev/null || { $(call debian,etcd-server etcd-client) && { \
	    test ! -d /run/systemd/system || $$sudo systemctl disable --now etcd; }; } || true

test: lint tools
	@if command -v etcd >/dev/null; then $(ALL); \
	elif test -n "$(CI)"; then echo "The tests need etcd." >&2; exit 1; \
	else $(ALL) WHICH='-m "not etcd"' \
	    && echo "Passed, but etcd is not installed: the tests that compare with it did not run."; fi

# Most tests wait for real servers. Those that only reckon run beside them and give way to them.
# Unit tests keep their priority: some have real timers. Four parts run at once, the others follow.
PARTS := test-simulation test-reckoning test-clusters test-conformance test-unit
test-simulation: PART := tests/simulation
test-reckoning: PART := tests/verification
test-clusters: PART := tests/faults tests/cluster tests/known_bugs
test-conformance: PART := tests/conformance
test-unit: PART := tests/unit
test-simulation test-reckoning: GIVING_WAY := nice -n 19
ALL := $(MAKE) --no-print-directory -j4 test-rest $(PARTS)

$(PARTS):
	@$(GIVING_WAY) $(BIN)/pytest -p no:cacheprovider $(WHICH) $(PART) >$(VENV)/$@.log 2>&1; \
	status=$$?; cat $(VENV)/$@.log; exit $$status

test-rest:
	@$(BIN)/pytest $(WHICH) $(addprefix --ignore=tests/,simulation unit verification campaign cluster known_bugs conformance)

screenshots: $(VENV)/.dev
	@command -v chromium >/dev/null || $(call debian,chromium)
	@$(BIN)/python -m tests.ui.screenshots
	@$(BIN)/python -m tests.ui.jobs
	@$(BIN)/python -m tests.ctl.jobs
	@$(BIN)/python -m loadtest.picture

unit: $(VENV)/.dev
	@$(BIN)/pytest tests/unit

lint: $(VENV)/.dev
	$(BIN)/ruff check
	$(BIN)/ruff format --check
	$(BIN)/mypy
	$(BIN)/lint-imports --no-logo

dist: $(VENV)/.dev
	@rm -rf dist
	@$(BIN)/python -m build
	@$(BIN)/python -m tests.packaging

docs: $(VENV)/.docs
	@$(BIN)/python -m tests.packaging.reference
	@$(BIN)/zensical build --strict
	@echo "The site is in site/; begin with site/index.html"

patroni: $(VENV)/.dev
	@ls /usr/lib/postgresql/*/bin/initdb >/dev/null 2>&1 || $(call debian,postgresql)
	@$(BIN)/python -m tests.compat.patroni_failover $(FLAGS)

kubernetes: $(VENV)/.dev
	@$(BIN)/python -m tests.kubernetes $(FLAGS)

simulate: $(VENV)/.dev
	@$(BIN)/python -m tests.simulation $(if $(SEEDS),--seeds $(SEEDS)) $(FLAGS)

campaign: $(VENV)/.dev
	@$(BIN)/python -m tests.faults $(FLAGS)

fuzz: $(VENV)/.dev
	@$(BIN)/python -m tests.fuzz $(FLAGS)

bench-vard: $(VENV)/.run
	@$(BIN)/python -m loadtest bench --service vard $(FLAGS)

bench-etcd: $(VENV)/.run
	@command -v etcd >/dev/null || $(call debian,etcd-server)
	@$(BIN)/python -m loadtest bench --service etcd $(FLAGS)

# Interrupted, it still writes its report; FLAGS='--rows all --resume' goes on.
bench-compare: $(VENV)/.loadtest
	@command -v wrk >/dev/null || $(call debian,wrk)
	@command -v etcd >/dev/null || $(call debian,etcd-server)
	@command -v h2load >/dev/null || $(call debian,nghttp2-client)
	@test -d /usr/share/gocode/src/go.etcd.io/etcd || $(call debian,golang-go golang-etcd-server-dev)
	@$(BIN)/python -m loadtest compare --out docs/benchmarks --page docs/benchmarks.md \
	    $(or $(FLAGS),--rows all)

upgrade:
	@$(PYTHON) -m venv --clear build/upgrade
	@build/upgrade/bin/pip install -q --upgrade pip
	@build/upgrade/bin/pip install -q -e '.[dev,loadtest]'
	@build/upgrade/bin/pip list --format=freeze --exclude-editable --exclude pip >constraints.txt

clean:
	rm -rf $(VENV) build dist site docs/reference.md *.egg-info .cache .mypy_cache .ruff_cache .pytest_cache .hypothesis \
	    .import_linter_cache
	find . -name __pycache__ -type d -prune -exec rm -rf {} +

# Made anew when PYTHON is not what made it, or was upgraded since: then its packages are elsewhere.
# Debian has ensurepip, and so pip, in a package of its own.
$(VENV)/pyvenv.cfg: FORCE
	@which='import sys; print(sys.version, sys.base_prefix)'; \
	test "$$($(PYTHON) -c "$$which")" = "$$($(BIN)/python -c "import pip; $$which" 2>&1)" || { \
	    test ! -e $@ || echo "Making $(VENV) anew, for $$($(PYTHON) --version)"; \
	    $(PYTHON) -c 'import ensurepip' 2>/dev/null || $(call debian,python3-venv); \
	    $(PYTHON) -m venv --clear $(VENV); }

FORCE:

$(VENV)/.run: pyproject.toml constraints.txt $(VENV)/pyvenv.cfg
	@echo "Installing vard-http into $(VENV)"
	@$(INSTALL) -e .
	@touch $@

$(VENV)/.dev: pyproject.toml constraints.txt $(VENV)/pyvenv.cfg
	@echo "Installing vard-http and its tests' tools into $(VENV)"
	@$(INSTALL) -e '.[dev]'
	@touch $(VENV)/.run $@

$(VENV)/.docs: pyproject.toml constraints.txt $(VENV)/pyvenv.cfg
	@test -e $(VENV)/.dev || { echo "Installing vard-http and zensical into $(VENV)" \
	    && $(INSTALL) -e '.[docs]'; }
	@touch $(VENV)/.run $@

$(VENV)/.loadtest: pyproject.toml constraints.txt $(VENV)/pyvenv.cfg
	@echo "Installing vard-http and its load tests' tools into $(VENV)"
	@$(INSTALL) -e '.[loadtest]'
	@touch $(VENV)/.run $@
