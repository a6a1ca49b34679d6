go = . deploy/goenv.sh && go

.PHONY: help run compose build test test-all lint release

help: ## List the targets
	@awk -F ':.*## ' '/^[a-z-]+:.*## / { printf "make %-9s %s\n", $$1, $$2 }' Makefile

run: build ## Run a cluster until Ctrl-C; ARGS=--split passes a flag to "quartet up"
	bin/quartet up $(ARGS)

compose: build ## Build the image, and start the cluster of docker-compose.yml
	deploy/docker/up.sh $(ARGS)

build: ## Build bin/quartet and bin/etcdctl
	$(go) build -ldflags=-s -o bin/ ./deploy/cmd/quartet go.etcd.io/etcd/etcdctl/v3

release: ## Build the archives and packages; PLATFORMS=linux/amd64 selects platforms
	deploy/release/build.sh release $(PLATFORMS)
