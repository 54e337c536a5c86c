# `make help` lists the targets. They install Python packages only into the virtual environment.

# This version is installed into build/ if it is missing; see docs/internals/dependencies.md.
WANTED := $(shell cat .python-version)
PYTHON ?= $(shell python$(WANTED) -V >/dev/null 2>&1 && echo python$(WANTED) \
    || echo build/python-$(WANTED)/bin/python)
OWN_PYTHON := $(filter build/python-%,$(PYTHON))
VENV := .venv
BIN := $(VENV)/bin
CONSTRAINTS := constraints.txt
PROGRAMS := VENV=$(VENV) scripts/install-programs
export PIP_DISABLE_PIP_VERSION_CHECK := 1
# Tests start many processes, each of which would compile the source again.
unexport PYTHONDONTWRITEBYTECODE
# Programs such as etcd are unpacked into the virtual environment. An installed one takes precedence.
export PATH := $(PATH):$(abspath $(BIN))

.PHONY: help run cluster dev-cluster lint test test-ci test-slow test-all etcd system-deps \
    bench-vard bench-etcd bench-locust clean
# The groups of tests must not overlap, even under `make -j`.
.NOTPARALLEL:

help:
	@awk -F ':.* ## ' '/^[a-z-]+:.* ## / { printf "make %-15s %s\n", $$1, $$2 }' $(MAKEFILE_LIST)

# Clients connect to PORT, and peers to the next port.
PORT := 2379
URL = http://127.0.0.1:$(PORT)
PEER_URL = http://127.0.0.1:$$(($(PORT) + 1))
ON_PORT = --listen-client-urls $(URL) --advertise-client-urls $(URL) --listen-peer-urls $(PEER_URL) \
    --initial-advertise-peer-urls $(PEER_URL) --initial-cluster default=$(PEER_URL)
BIND := import socket, sys; [socket.create_server(("127.0.0.1", int(port))) for port in sys.argv[1:]]

run: $(VENV)/.run ## serve on http://127.0.0.1:2379 (data in default.vard/); PORT=12379
	@$(BIN)/vard-http $(if $(filter-out 2379,$(PORT)),$(ON_PORT)) $(FLAGS); status=$$?; \
	test $$status -ne 1 || $(BIN)/python -c '$(BIND)' $(PORT) $$(($(PORT) + 1)) 2>/dev/null \
	|| echo "Another program has port $(PORT) or the next; take others with" \
	    "'make run PORT=$$(($(PORT) + 10000))'" >&2; \
	exit $$status

cluster: $(VENV)/.run ## run three members on this machine (data in cluster.vard/)
	@$(BIN)/vard-http dev --logs none --data-dir cluster.vard \
	    --base-port 12379 --port-step 10000 -- $(FLAGS)

dev-cluster: $(VENV)/.run ## run a temporary cluster to inject faults into; FLAGS='--nodes 5'
	@$(BIN)/vard-http dev $(FLAGS)

lint: $(VENV)/.dev ## check style, types, imports and the JavaScript
	$(BIN)/ruff check
	$(BIN)/ruff format --check
	$(BIN)/mypy
	$(BIN)/lint-imports --no-logo
	$(BIN)/lint-imports --no-logo tests/.importlinter
	$(BIN)/python -m scripts.lint_javascript

# tests/conftest.py explains the tiers. In-process tests sometimes wait, so they get a spare worker.
# End-to-end tests mostly wait for servers, so they get two a core. Each file stays on one worker to
# share its servers, except in `make test`, where a few files hold most of the work.
CORES := $(shell nproc)
PYTEST = $(BIN)/pytest --durations 10 $(FLAGS)
IF_ETCD = $$(command -v etcd >/dev/null || echo and not etcd)
IN_PROCESS = $(PYTEST) -n $$(($(CORES) + 1)) --dist worksteal -m "not e2e $(IF_ETCD)"
END_TO_END = $(PYTEST) -n $$((2 * $(CORES))) --dist loadfile --no-loadscope-reorder -m "e2e $(IF_ETCD)"
# `make test` runs on a bare Debian, so even with CI set it may skip a test that needs a program.
SKIPS := --allow-skips

test: etcd ## unit tests, golden records, short simulations, main paths
	@$(IN_PROCESS) --tier smoke $(SKIPS)
	@$(END_TO_END) --tier smoke $(SKIPS) --dist worksteal
	@command -v etcd >/dev/null || echo "etcd is missing: the tests that compare with it did not run."

test-ci: etcd system-deps ## what CI adds: sweeps, conformance, known faults, each feature's main case
	@$(IN_PROCESS) --tier ci
	@$(END_TO_END) --tier ci

test-slow: etcd system-deps ## all tests that those two leave out
	@$(IN_PROCESS) --tier slow
	@$(END_TO_END) --tier slow

test-all: SKIPS :=
test-all: system-deps lint test test-ci test-slow ## lint and all tests; PYTHONS=3.15 repeats it
	@$(call on_pythons,$(PYTHONS),test-all)

# CI fails without these programs. Elsewhere, the tests that need a missing one are left out.
etcd: $(VENV)/.dev
	@$(PROGRAMS) etcd etcdctl || test -z "$(CI)"

system-deps: $(VENV)/.dev ## install the programs that all tests need (root or sudo)
	@$(PROGRAMS) seaweedfs helm age haproxy nginx test-packages promtool || test -z "$(CI)"

bench-vard: $(VENV)/.run ## run vard's own benchmark; FLAGS='--threads 8 --requests 100'
	@$(BIN)/python -m loadtest bench --service vard $(FLAGS)

bench-etcd: $(VENV)/.run ## the same against etcd
	@$(PROGRAMS) etcd
	@$(BIN)/python -m loadtest bench --service etcd $(FLAGS)

bench-locust: $(VENV)/.loadtest ## compare with etcd under Locust, in build/locust/report.md
	@$(PROGRAMS) etcd
	@$(BIN)/python -m loadtest locust $(FLAGS)

clean: ## remove everything that these targets made, except data
	rm -rf $(VENV) .venv-* .coverage* build dist site docs/reference/python-classes.md *.egg-info \
	    .cache .mypy_cache .ruff_cache .pytest_cache .hypothesis .import_linter_cache
	find . -name __pycache__ -type d -prune -exec rm -rf {} +

.PRECIOUS: build/python-%/bin/python
build/python-%/bin/python:
	@$(PROGRAMS) python-$*

# The script leaves an environment alone that this Python has made, so nothing is installed again.
$(VENV)/pyvenv.cfg: FORCE $(OWN_PYTHON)
	@PYTHON=$(PYTHON) $(PROGRAMS) venv
FORCE:

# Each of these files records that an extra of pyproject.toml is installed; .run stands for none.
$(addprefix $(VENV)/.,run dev docs fuzz loadtest): $(VENV)/.%: pyproject.toml constraints.txt $(VENV)/pyvenv.cfg
	@echo "Installing vard-http into $(VENV)"
	@$(BIN)/pip install -q --constraint $(CONSTRAINTS) -e '.$(filter-out [run],[$*])'
	@touch $(VENV)/.run $@

include $(dir $(lastword $(MAKEFILE_LIST)))scripts/maintenance.mk
