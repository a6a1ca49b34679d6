go = . deploy/goenv.sh && go
quick = ./deploy/test/acceptance ./deploy/test/daemons ./deploy/cli ./deploy/embedded ./deploy/internal/...
quick += ./stored/... ./consensusd/... ./gatewayd/... ./leased/... ./services/...

targets = help run compose upgrade drill build test test-all lint release
.PHONY: $(targets)

help: ## List the targets
	@awk -F ':.*## ' '/^[a-z-]+:.*## / { printf "make %-9s %s\n", $$1, $$2 }' Makefile

run: build ## Run a cluster until Ctrl-C; ARGS=--console-writes passes a flag to "quartet up"
	@echo "The client is bin/etcdctl. Ctrl-C stops the cluster."
	bin/quartet up $(ARGS)

compose: ## Start the cluster of docker-compose.yml, or apply the clone and .env while it serves
	deploy/docker/up.sh $(ARGS)

upgrade: ## Like "make compose" for a running cluster, but keep its balancer
	deploy/docker/up.sh --upgrade

# The other goals are the names of the drills. An application runs this target in its own directory, with "make -f".
# Without exec, the script would not get the SIGTERM that make passes on.
drills = $(if $(filter drill,$(MAKECMDGOALS)),$(filter-out $(targets),$(MAKECMDGOALS)))
drill: ## Show your application a killed leader, a silent one and a dead gateway; "make drill quorum" selects a drill
	@exec "$$(dirname '$(strip $(MAKEFILE_LIST))')/deploy/docker/drill.sh" $(drills) $(ARGS)
$(drills): drill
	@:

build: ## Build bin/quartet and bin/etcdctl
	$(go) build -ldflags=-s -o bin/ ./deploy/cmd/quartet go.etcd.io/etcd/etcdctl/v3

test: ## Run the quick tests: every package of the program, and real clusters in both modes
	$(go) test -short -vet=off -p $$((2 * $$(getconf _NPROCESSORS_ONLN))) $(ARGS) $(quick)

test-all: ## Run all tests that need only Go; for both targets, ARGS=-count=1 passes a flag to "go test"
	$(go) test -vet=off -timeout 30m $(ARGS) work

lint: ## Check the format, and run vet and the linters
	.ci/lint

release: ## Build the archives and packages; PLATFORMS=linux/amd64 selects platforms
	deploy/release/build.sh release $(PLATFORMS)
