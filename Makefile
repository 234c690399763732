# Everything a developer or CI does here. It needs Go, git and make; the linter
# is built once from the version pinned in .ci/go.mod and kept in bin/tools.

SHELL       := bash
.SHELLFLAGS := -euo pipefail -c
.DEFAULT_GOAL := build

VERSION   ?= $(shell git describe --tags --always --dirty --abbrev=12 2>/dev/null || echo unknown)
LDFLAGS   := -X main.version=$(VERSION)

LINTER_VERSION := $(shell sed -n 's|.*github.com/golangci/golangci-lint/v2 \(v[^ ]*\).*|\1|p' .ci/go.mod)
LINTER         := bin/tools/golangci-lint-$(LINTER_VERSION)-$(shell go env GOVERSION)

VULN_VERSION := $(shell sed -n 's|.*golang.org/x/vuln \(v[^ ]*\).*|\1|p' .ci/go.mod)
GOVULNCHECK  := bin/tools/govulncheck-$(VULN_VERSION)-$(shell go env GOVERSION)

ETCD_VERSION := $(shell sed -n 's|.*go.etcd.io/etcd/server/v3 \(v[^ ]*\).*|\1|p' .ci/etcd/go.mod)
ETCD_SERVER  := bin/tools/etcd-$(ETCD_VERSION)-$(shell go env GOVERSION)
COMPARE      := go build -C scripts/compare -o ../../bin/tools/compare . && bin/tools/compare

.PHONY: build dist release upgrade install-test run test ci nightly soak fuzz-test process-test bench etcd redis-bench redis-clients growth recovery batches listing watches consoles memory elastic routing largevalues idle failover chaos examples powerloss damage simulate walk redis-suite rules lint vulncheck fmt clean

build: ## bin/holdfast
	@mkdir -p bin
	go build -ldflags '$(LDFLAGS)' -o bin/holdfast ./cmd/holdfast

dist: ## bin/dist: archives, deb and rpm, SBOMs and checksums; the same bytes each time
	@go run -C scripts/dist . -version '$(VERSION)'

CHECKS ?= nightly
release: ## check, write the golden files, date the changelog, commit, tag and build: make release VERSION=0.2.0
	@scripts/release.sh '$(if $(filter command,$(origin VERSION)),$(VERSION))' $(CHECKS)

run: build ## show a cluster of ten nodes at work: requests, a killed node, nodes that join; SECURE=1 adds certificates and tokens
	@go run ./scripts/demo $(if $(SECURE),-secure)

test: ## all day: unit tests, some seconds of simulation, and a node that is killed
	@scripts/check.sh test

ci: ## before a change lands: that, and race detector, linter, faults and browser; as root it installs Debian packages
	@scripts/check.sh ci

nightly: build ## the same for longer: before a release, and after changes of the protocol
	@scripts/check.sh nightly

soak: build ## simulation and chaos: make soak HOURS=8
	@scripts/check.sh soak $(HOURS)

# A short run of every fuzz test.
fuzz-test:
	@scripts/test.sh fuzz

# Tests of the real program as processes. Some measure times, so nothing else should run.
process-test: build
	@scripts/test.sh process

# In namespaces of their own, the tests leave no process and no mount, however they end.
install-test: dist ## install and run the packages, the image, the Compose file and the manifests (root)
	@go test -C scripts/dist .
	@go test -C scripts/installtest -count=1 -parallel 4 -exec 'unshare --pid --mount-proc --kill-child' $(INSTALL_TEST) .

bench: build $(ETCD_SERVER) ## throughput and latency, compared with etcd, Redis Cluster and a bare HTTP handler
	@$(COMPARE) bench --etcd $(ETCD_SERVER) $(BENCH)

etcd: build $(ETCD_SERVER) ## transactions, ranges of keys and watches, compared with etcd
	@$(COMPARE) etcd --etcd $(ETCD_SERVER) $(ETCD)

redis-bench: build ## SET and GET on the Redis ports, compared with Redis Cluster
	@$(COMPARE) redis $(REDIS_BENCH)

redis-clients: build ## six Redis clients during restarts and kill -9, compared with Redis Cluster; needs redis-server, python3-redis and npm
	@cd scripts/compare/clients && npm ci --silent
	@$(COMPARE) clients $(REDIS_CLIENTS)

$(ETCD_SERVER):
	@echo "building etcd $(ETCD_VERSION); this takes a few minutes, once"
	go build -C .ci/etcd -o ../../$(ETCD_SERVER) go.etcd.io/etcd/server/v3

growth: build ## the cost of a request with more keys, nodes, partitions, and larger values: make growth GROWTH="-axes keys"
	@go run ./scripts/measure growth $(GROWTH)

recovery: build ## is the throughput back within 10 s after an overload, and after slow disks? (root)
	@go run ./scripts/measure recovery $(RECOVERY)

batches: build ## PUTs in batches, compared with single ones
	@go run ./scripts/measure batches $(BATCHES)

listing: build ## pages and streams of keys: make listing LISTING="-keys 10000000"
	@go run ./scripts/measure listing $(LISTING)

watches: build ## how soon a watch shows a write, and what many watches cost
	@go run ./scripts/measure watches $(WATCHES)

consoles: build ## what five open consoles add to the CPU time of a request
	@go run ./scripts/measure consoles $(CONSOLES)

memory: build ## memory of nodes under writes, and the time to recover from kill -9
	@go run ./scripts/measure memory $(MEMORY)

elastic: build ## latency while a node joins, is drained, and comes back
	@go run ./scripts/measure elastic $(ELASTIC)

routing: build ## the Go client's server-side and direct routing
	@go run ./scripts/measure routing $(ROUTING)

largevalues: build ## small requests beside large values: make largevalues LARGEVALUES="-binary OLD,NEW -rounds 3"
	@go run ./scripts/measure largevalues $(LARGEVALUES)

idle: build ## CPU time and memory of idle data nodes, programs on the cluster library, and coordinators
	@go run ./scripts/measure idle $(IDLE)

failover: build ## kill and restart a server of the cluster library's example, and check all values
	@go run ./scripts/measure failover $(FAILOVER)

chaos: build ## inject faults into a cluster under load, and check the history; CHAOS=-grey adds disk faults (root), -race the race detector, -secure certificates
	@go run ./scripts/chaos $(CHAOS)

upgrade: build ## a rolling upgrade and the way back under load, from OLD=path/to/holdfast or to the next level; UPGRADE="-rounds 10 -faults"
	@go run ./scripts/chaos upgrade $(if $(OLD),-old '$(OLD)') $(UPGRADE)

examples: build ## inject faults into the example programs of the cluster library: make examples EXAMPLES="-only store"
	@go run ./scripts/chaos examples $(EXAMPLES)

powerloss: build ## cut the power of a cluster, LOSSES times, and check that no acknowledged write is lost (root)
	@go run ./scripts/chaos powerloss $(if $(LOSSES),-losses $(LOSSES)) $(POWERLOSS)

damage: build ## damage the files of one machine in each of TRIALS clusters, and check that no acknowledged write is lost
	@go run ./scripts/chaos damage $(if $(TRIALS),-trials $(TRIALS)) $(DAMAGE)

simulate: ## as many seeds as wanted: make simulate SEEDS=10000, or MINUTES=10
	@go run ./scripts/simulate $(if $(SEEDS),-seeds $(SEEDS)) $(if $(MINUTES),-minutes $(MINUTES)) $(SIMULATE)

walk: ## random walks through the protocol with damaged disks: make walk MINUTES=20
	@scripts/test.sh walk -v -search $(or $(MINUTES),1)m

redis-suite: build ## Redis's own tests against a node, compared with the list of outcomes; needs apt-get and tclsh
	@go run ./scripts/redissuite $(REDIS_SUITE)

rules: ## leave each rule of the protocol out in turn: is it noticed, and how soon?
	@go run ./scripts/simulate -rules $(RULES)

lint: $(LINTER)
	@unformatted=$$(gofmt -l $$(git ls-files --cached --others --exclude-standard '*.go')); \
	if [[ -n "$$unformatted" ]]; then echo "not gofmt-ed:"; echo "$$unformatted"; exit 1; fi
	$(LINTER) run ./...

# govulncheck exits with code 3 if it finds something. Its database is on another server, so CI does not depend on it.
vulncheck: $(GOVULNCHECK) ## known vulnerabilities of the dependencies and of Go; VULNCHECK="-db URL" takes another database
	@code=0; $(GOVULNCHECK) $(VULNCHECK) ./... || code=$$?; \
	if [[ $$code != 0 && $$code != 3 ]]; then echo "not run: govulncheck failed, so nothing is known about vulnerabilities" >&2; fi; \
	exit $$code

$(GOVULNCHECK):
	@mkdir -p bin/tools
	cd .ci && go build -o ../$(GOVULNCHECK) golang.org/x/vuln/cmd/govulncheck

fmt: ## gofmt, in place
	gofmt -w $$(git ls-files --cached --others --exclude-standard '*.go')

$(LINTER):
	@mkdir -p bin/tools
	@echo "building golangci-lint $(LINTER_VERSION); this takes a few minutes, once"
	cd .ci && go build -o ../$(LINTER) github.com/golangci/golangci-lint/v2/cmd/golangci-lint

clean: ## binaries, but not the tools
	rm -rf bin/holdfast bin/dist
