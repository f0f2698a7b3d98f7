# Run "make" for the list of targets. Unless noted, they need Go and nothing else.
SHELL := bash
.SHELLFLAGS := -euo pipefail -c
MAKEFLAGS += --no-print-directory

PKG ?= ./...
# DAY selects the seeds and mutants that the sampled targets run, so coverage rotates daily.
DAY ?= $(shell echo $$(( $$(date +%s) / 86400 )))
SEEDS ?= 1500
PART ?= 0/1
SAMPLE ?= 200
FUZZTIME ?= 3s
CRASHTIME ?= 10m
RUNS ?= 100
FIRST ?= 1
REPEAT ?= 1
BUDGET ?= 0
WIPES ?= 50
TASKS ?= 10000
SOAKTIME ?= 90m
VERSION ?= $(shell git describe --tags --always --dirty)
PLATFORMS ?= linux/amd64 linux/arm64 darwin/amd64 darwin/arm64 windows/amd64

SIM := bin/narad-sim
# The browser, whole-node, deploy and SQS-client tests have this tag, so that a plain "go test" need
# not compile them.
TAGS := -tags integration
HOST_LINUX = linux/$(shell go env GOARCH)
# The packages whose tests depend on the test size, and those of them that start real processes.
SIZED = $(shell go list $(TAGS) -f '{{.ImportPath}} {{.TestImports}} {{.XTestImports}}' $(PKG) | \
	awk '/ .*testutil\/testsize/ {print $$1}')
REAL = $(patsubst ./%,narad/%,$(shell .ci/real-packages))
# The packages that have benchmarks. Linking the other tests would take longer than running these.
BENCHED = $(sort $(dir $(shell grep -rl --include='*_test.go' '^func Benchmark' $(PKG:%/...=%))))
CONCURRENT := ^narad/(cmd/narad|bench/load|client|server(/conformance|/sqs.*|/internal/(plainhttp|httpfront))?|cluster/metaraft)$$
ENUMERATIONS := Proof|Enumer|Crash|Every|SimulatedRestarts|Histories|Program|Flip
SEQUENTIAL := ^narad/(engine|engine/internal/partition|wal|segment|cluster/move|sim/workload|sim/campaign|internal/testutil/tidy|.*/systemtest)$$

.PHONY: help build test medium long soak lint lint-examples race race-long sim determinism crash wipe-test mutants mutate \
	docs reference refresh-mutants fuzz system-test browser-test sim-coverage bench bench-smoke deploy-test sqs-test order-test isolation dist \
	kubernetes-test soak-test stored-data release-check container-test package-test macos-test windows-test arm64-test

help:
	@awk -F ':.*## ' '/^##@/ {printf "\n%s\n", substr($$0, 5)} \
		/^[a-z-]+:.*## / {printf "  %-16s %s\n", $$1, $$2}' Makefile

##@ Every day

build: ## build the three binaries into bin/
	go build -o bin/ ./cmd/...

test: ## run the short tests; PKG=./wal selects a package, here and below
	go test -vet=off $(PKG)

# The analyzers spend much of their time collecting garbage.
lint: export GOGC = 400
lint: ## run gofmt, vet, staticcheck and our own rules for sources and pages
	unformatted=$$(gofmt -l .); test -z "$$unformatted" || { echo "$$unformatted"; exit 1; }
	go vet $(TAGS) $(PKG)
	go vet $(PKG) # mostly cached; finds a test file that lacks its package's tag
	go tool staticcheck $(TAGS) $(PKG)
ifeq ($(PKG),./...)
	$(MAKE) lint-examples
endif
	NARAD_TEST_SIZE=medium go test -vet=off ./internal/testutil/tidy
	go mod verify

# The examples are modules of their own. In one workspace with Narad, they share its build cache.
lint-examples: export GOWORK = $(CURDIR)/bin/examples.work
lint-examples: EXAMPLES = $(dir $(wildcard ./docs/examples/*/go.mod))
lint-examples:
	mkdir -p bin && rm -f $(GOWORK) && go work init . $(EXAMPLES)
	go vet $(EXAMPLES:=...)
	go tool staticcheck $(EXAMPLES:=...)

sim: build ## simulate SEEDS new seeds, a third as many clusters, and some of other profiles
	$(SIM) -first $(DAY)00000 -seeds $(SEEDS)
	$(SIM) -profile cluster
	$(SIM) -profile cluster -first $(DAY)00000 -seeds $$(( $(SEEDS) / 3 ))
	$(SIM) -profile generated -first $(DAY)00000 -seeds $(SEEDS)
	$(SIM) -profile enumerated -first $(DAY)00000
	$(SIM) -profile reclaim -first $(DAY)00000 -seeds $$(( $(SEEDS) / 15 ))
	$(SIM) -profile reclaim-cluster -first $(DAY)00000 -seeds $$(( $(SEEDS) / 15 ))
	$(SIM) -profile replicas -first $(DAY)00000 -seeds $$(( $(SEEDS) / 30 ))
	$(SIM) -profile restore-cluster -first $(DAY)00000 -seeds $$(( $(SEEDS) / 15 ))
	$(SIM) -profile fanout-only -first $(DAY)00000 -seeds $$(( $(SEEDS) / 15 ))
	$(SIM) -profile schedules -first $(DAY)00000 -seeds $$(( $(SEEDS) / 100 + 1 ))

##@ Larger tests

# test-in-turn tests the packages $(1) at the size of its target's name. Those that start real
# processes come last, one at a time, and share one build. TestSystem belongs to system-test.
define test-in-turn
	@go list $(TAGS) $(PKG) >/dev/null # make would take a failure to list for no packages
	$(call test-together,$(filter-out $(REAL),$(1)))
	$(if $(filter $(REAL),$(1)),$(MAKE) build)
	$(call test-together,$(filter $(REAL),$(1)),NARAD_BINARY=$(CURDIR)/bin/narad,-p 1)
endef
test-together = $(if $(1),NARAD_TEST_SIZE=$@ $(2) go test $(TAGS) $(TESTFLAGS) $(3) \
	-vet=off -count 1 -timeout 1h -skip '^TestSystem$$' $(1))

medium: ## run the tests with larger enumerations and real processes
	$(call test-in-turn,$(shell go list $(TAGS) $(PKG)))

long: ## run the tests with their full enumerations, real clusters and all the guides
	$(call test-in-turn,$(SIZED))

soak: ## run the deepest enumerations and the real-process suites (hours)
	NARAD_TEST_SIZE=soak go test $(TAGS) -count 1 -timeout 0 $(SIZED)

# Simulated tasks run one at a time, so enumerations and models give the detector nothing to find.
# Only the packages that use real goroutines and sockets run more than their short tests. The
# whole-node tier has not been run under the detector yet. In Go 1.26 the timers of a synctest bubble
# share one detector context, which can crash it on several threads. So QUICK=1 uses one thread, and
# so do the client's tests, which fire the most timers.
race race-long: export CGO_ENABLED = 1
race: ## run the tests under the race detector; QUICK=1 runs only the short, concurrent ones
ifdef QUICK
	go test -race -short -vet=off -p 4 -cpu 1 -parallel 4 $$(go list ./... | grep -E '$(CONCURRENT)')
else
	NARAD_TEST_SIZE=medium go test $(TESTFLAGS) -race -cpu 1 ./client
	NARAD_TEST_SIZE=medium go test $(TESTFLAGS) -race -timeout 30m \
		$$(go list ./... | grep -E '$(CONCURRENT)' | grep -vx narad/client)
	go test $(TESTFLAGS) -race -short $$(go list ./... | grep -vE '$(CONCURRENT)|$(SEQUENTIAL)')
	go test $(TESTFLAGS) -race -short ./engine ./engine/internal/partition ./wal ./segment -skip '$(ENUMERATIONS)'
endif

race-long: ## the same, one test size larger
	NARAD_TEST_SIZE=long go test -race -timeout 30m $$(go list ./... | grep -E '$(CONCURRENT)')
	NARAD_TEST_SIZE=medium go test -race -timeout 30m $$(go list ./... | grep -vE '$(CONCURRENT)|$(SEQUENTIAL)')
	NARAD_TEST_SIZE=medium go test -race -timeout 30m ./engine ./engine/internal/partition ./wal ./segment -skip '$(ENUMERATIONS)'

fuzz: ## fuzz a rotating share of the targets; TARGETS=all FUZZTIME=60s runs them all
	.ci/fuzz $(FUZZTIME) $(TARGETS)

##@ Simulation

system-test: ## run whole nodes in virtual time: RUNS seeds from FIRST, for at most BUDGET; ROUTINE=1 has no faults
	go test $(TAGS) -v -count 1 -timeout 0 ./sim/systemtest -run '^TestSystem$$' \
		-runs $(RUNS) -first $(FIRST) -repeat $(REPEAT) -budget $(BUDGET) -keep-going \
		-with '$(WITH)' $(if $(ROUTINE),-routine)

determinism: build ## compare trace hashes across runs, core counts and, unless QUICK=1, the race detector
	$(SIM) -twice -seeds 50
	$(SIM) -profile cluster -twice -seeds 50
	$(SIM) -hashes -seeds 30 >bin/hashes
	GOMAXPROCS=1 $(SIM) -hashes -seeds 30 | cmp bin/hashes -
ifndef QUICK
	CGO_ENABLED=1 go build -race -o $(SIM)-race ./cmd/narad-sim
	$(SIM)-race -hashes -seeds 30 | cmp bin/hashes -
endif

sim-coverage: ## report what the simulator and the whole-node tier execute, with SEEDS and RUNS
	.ci/coverage $(SEEDS) $(RUNS)

mutants: build ## check that every planted bug is caught; BY=sim, BY=test or PART=k/n runs a share
	$(SIM) mutants -seeds 2000 -by '$(BY)' -part $(PART)

mutate: build ## score SAMPLE automatic mutants, or with DIFF=main those of a change; see bin/mutate
	$(SIM) mutate $(if $(DIFF),--diff $(DIFF),--sample $(SAMPLE) --sample-seed $(DAY))

refresh-mutants: ## adapt the mutant patches after a refactoring
	go run ./cmd/narad-sim mutants -refresh

##@ Real processes

crash: build ## restart a real server after power losses for CRASHTIME; needs FUSE
	go build -o bin/crash-serve ./sim/crash/serve
	$(SIM) crash --time $(CRASHTIME) --seed $(DAY) --check-timeout 1m \
		--workload 'bin/crash-serve load bin/narad' --check 'bin/crash-serve verify bin/narad'

wipe-test: build ## delete WIPES disks under replicated topics, in real clusters of three and five nodes
	for nodes in 3 5; do \
		$(SIM) torture -binary bin/narad -plan wipe -nodes $$nodes -kills $(WIPES) -rate 300; \
	done

order-test: ## check the order of 200 keys on three real nodes that are restarted, killed and wiped
	NARAD_TEST_SIZE=soak go test -v -count 1 -timeout 40m ./cmd/narad -run '^TestOrder(Through|Past)'

# The tests mostly wait, so several run at once. Debian installs haproxy in /usr/sbin.
deploy-test: ## run deploy/ with helm, docker-compose, haproxy, nginx and prometheus; QUICK=1 skips the slow parts
	PATH="$$PATH:/usr/sbin:$(CURDIR)/bin/tools/bin" \
		go test $(TAGS) -v -count 1 -timeout 30m -parallel 6 ./deploy/test -deploy -skip 'TestSoak|TestContainers' $(if $(QUICK),-short)

# CONTEXT has no default, so that the test never uses whichever cluster happens to be selected.
kubernetes-test: ## run the chart and its manual in the Kubernetes context CONTEXT; LOAD='kind load image-archive' loads an image
	@test -n '$(CONTEXT)' -a -n '$(LOAD)' || { echo 'set CONTEXT and LOAD; see deploy/README.md' >&2; exit 2; }
	PATH="$$PATH:$(CURDIR)/bin/tools/bin" go test $(TAGS) -v -count 1 -timeout 40m ./deploy/test -run TestKubernetes \
		-context '$(CONTEXT)' -load '$(LOAD)' $(if $(REPOSITORY),-image '$(REPOSITORY)')

sqs-test: ## run real SQS clients, which it installs with micromamba, npm and apt; QUICK=1 runs boto3 and Celery
	.ci/sqs-tools $(if $(QUICK),quick)
	go test $(TAGS) -v -count 1 -timeout 40m -parallel 3 ./server/sqs/clienttest \
		-tools $(CURDIR)/bin/sqs-tools -tasks $(TASKS) $(if $(QUICK),-short)

browser-test: ## test the console in Chromium, against three real nodes
	NARAD_TEST_SIZE=soak go test $(TAGS) -v -count 1 ./server/observe/console -run 'InABrowser'

soak-test: ## load three nodes behind HAProxy for SOAKTIME, and plot them in bin/soak; FROM=BINARY adds an upgrade
	PATH="$$PATH:/usr/sbin" go test $(TAGS) -v -count 1 -timeout 0 ./deploy/test -deploy -run '^TestSoak$$' \
		-soak $(SOAKTIME) -soak-from '$(abspath $(FROM))' -soak-out $(CURDIR)/bin/soak

##@ Other platforms and packages

container-test: ## build the image from an archive, and run the manual's containers; needs Docker, or root and podman
	rm -rf bin/dist && .ci/dist bin/dist 0.0.0 $(HOST_LINUX)
	-.ci/sqs-tools quick
	go test $(TAGS) -c -o bin/deploy.test ./deploy/test
	cd deploy/test && PATH="$$PATH:/usr/sbin:$(CURDIR)/bin/tools/bin" ../../.ci/with-docker \
		../../bin/deploy.test -test.v -test.run TestContainers \
		-dist $(CURDIR)/bin/dist -python $(CURDIR)/bin/sqs-tools/python

package-test: ## install, upgrade and remove the .deb, on overlays; needs dpkg, and root or sudo
	rm -rf bin/dist && .ci/dist bin/dist 0.0.0 $(HOST_LINUX)
	.ci/package-test bin/dist

macos-test: ## run the short tests on Linux as if it were macOS; needs user namespaces
	.ci/like-macos go test -vet=off $(PKG)

windows-test: ## try the Windows programs; needs Wine, see .ci/wine-prefix
	CGO_ENABLED=0 GOOS=windows GOARCH=amd64 go build -trimpath -o bin/windows/ ./cmd/...
	export WINEPREFIX=$(CURDIR)/bin/_wine WINEDEBUG=-all; .ci/wine-prefix; .ci/smoke bin/windows wine

arm64-test: build ## check that seeds replay alike on arm64; needs qemu-aarch64
	CGO_ENABLED=0 GOARCH=arm64 go build -trimpath -o $(SIM)-arm64 ./cmd/narad-sim
	for profile in node cluster; do \
		$(SIM) -hashes -profile $$profile -seeds 16 >bin/hashes; \
		qemu-aarch64 $(SIM)-arm64 -hashes -profile $$profile -seeds 16 | cmp bin/hashes -; \
	done

##@ Benchmarks

bench: ## write the benchmark report to figures/; needs an idle machine
	go run ./cmd/narad-bench all --out figures

bench-smoke: build ## run every benchmark once, without looking at the results; QUICK=1 skips the report
	go test -short -run '^$$' -bench . -benchtime 1x $(BENCHED) >bin/bench.log || \
		{ grep -av '^Benchmark.*ns/op' bin/bench.log; exit 1; }
ifndef QUICK
	bin/narad-bench all --quick --out bin/figures >/dev/null
endif
	bin/narad-bench compare --quick --systems narad --clients 4 --out bin/figures >/dev/null
	bin/narad-bench compare --quick --systems narad --sweep --out bin/figures >/dev/null

isolation: build ## measure a bystander's p99 under each kind of attack; needs an idle machine
	bin/narad-bench isolation

##@ Documentation and releases

docs: ## build the site into bin/_site/html and check its links; needs mdBook, which .ci/mdbook installs
	PATH="$$PATH:$(CURDIR)/bin/mdbook/bin" go run ./docs/site -source '$(SOURCE_URL)'

reference: ## regenerate the generated pages in docs from their sources
	go test -run '^TestReferencePage' ./cmd/narad ./server ./server/config ./server/observe/metrics ./sim/scenario -update

release-check: ## run .ci/explore at its full size (hours); it resumes, and ONLY=REGEXP selects steps
	.ci/explore --release '$(ONLY)'

stored-data: ## have the commit FROM write the data that server/compattest opens from then on
	source=$$(mktemp -d); trap 'rm -r "$$source"' EXIT; git archive $(FROM) | tar -xC "$$source"; \
		go test -count 1 ./server/compattest -run '^TestWrite$$' -source "$$source" -label $(FROM)

dist: ## cross-compile release archives and packages into dist/; VERSION=0.1.0 names them
	rm -rf dist
	.ci/dist dist $(VERSION) $(PLATFORMS)
