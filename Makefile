# Every task of this repository. `make` alone lists them.
# Nothing here sets CARGO_TARGET_DIR: where cargo builds is yours to choose.

SHELL := bash
.SHELLFLAGS := -euo pipefail -c
.DEFAULT_GOAL := list

.PHONY: fuzz list run package cluster test test-cluster test-clients test-system test-full-length check lint doc fmt deny bench k6 setup prove-limits reference

list: ## lists the targets
	@grep -E '^[a-z0-9-]+:.*## ' $(MAKEFILE_LIST) | sed -E 's/:[^#]*## /\t/' | expand -t 18

run: ## builds and starts tyr beside mock-llm without any API key, prints what to try
	@exec scripts/dev/run

package: ## builds a release: a tarball, a Debian package, an SBOM and checksums in target/package
	@exec scripts/release/package

cluster: ## starts Postgres, three nodes on 127.0.0.1 to 127.0.0.3 and mock-llm; prints how to see one limit shared by them
	@exec scripts/dev/cluster

test: ## unit tests, the binary on SQLite and some simulated clusters; needs only the build tools
	@exec scripts/test/default

test-cluster: ## tests Postgres, fleets, edge sites, combinations of features and the whole simulation
	@exec scripts/test/cluster

test-clients: ## tests the official SDKs and the commands of the manual
	@exec scripts/test/clients

test-system: ## tests packages, images, releases, Kubernetes, Consul, k6, upgrades, load balancers, browsers, coding agents and timing (needs root)
	@exec scripts/test/system

test-full-length: ## the tests of outages and fleets at full length, hours (result: target/full-length.md)
	@exec scripts/test/full-length

check: fmt-check lint doc ## formatting, clippy and documentation, all without a warning

fmt: ## formats the Rust code
	cargo fmt --all

.PHONY: fmt-check
fmt-check:
	@echo "==> formatting"
	cargo fmt --all --check

lint: setup ## clippy with warnings as errors, ruff, mypy and shellcheck
	@echo "==> clippy and scripts"
	@# Clippy does not keep all cores busy.
	scripts/lint-scripts & cargo clippy --workspace --all-targets --locked -- -D warnings; wait $$!

doc: setup ## documentation with warnings as errors
	@echo "==> documentation"
	@# The programs would need their libraries checked once more. With --examples, dependencies have the
	@# features that clippy has checked.
	RUSTDOCFLAGS="-D warnings" cargo doc --workspace --lib --examples --no-deps --locked --quiet

reference: setup ## regenerates conf/tyr.schema.json and the generated pages in docs/reference
	scripts/setup-python
	UPDATE_EXPECT=1 cargo test --workspace --tests --locked -- the_schema_is_committed the_reference_is_current
	.cache/venv/bin/python scripts/generate/reference

deny: ## licences, sources, duplicates and advisories of the dependencies (installs cargo-deny when missing)
	@exec scripts/deny

bench: ## CPU time and latency of HTTPS traffic, beside nginx, Pingora and LiteLLM (loadtest/README.md)
	@exec scripts/load/bench

k6: ## installs k6 and runs all its scenarios against three local nodes (docs/load-testing.md)
	@exec scripts/load/k6

fuzz: ## fuzzes the parsers, each target for FUZZ_SECONDS (default: 60); installs cargo-fuzz when missing
	@exec scripts/test/fuzz

prove-limits: ## proves with real nodes and faults that strict limits hold, and default limits in a burst, in five minutes (loadtest/README.md)
	@exec scripts/load/prove-limits

setup: ## installs what a build needs and a Rust toolchain lacks
	@scripts/setup-build
