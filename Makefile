# Shortcuts for common commands. The merge gate is .ci/run.

GO ?= go

.DEFAULT_GOAL := help
COMMIT = $(shell git describe --always --abbrev=40 --exclude='*' --dirty=-modified 2>/dev/null)

.PHONY: help build release address test race fuzz lint docs demo bench ci extended soak

help: ## show this list
	@awk -F ':.*## ' '/^[a-z]+:.*## / {printf "  make %-8s %s\n", $$1, $$2}' $(MAKEFILE_LIST)

build: ## one static binary: bin/holdfast
	CGO_ENABLED=0 $(GO) build -trimpath -ldflags '-X holdfast/cmd/holdfast/cli.commit=$(COMMIT)' -o bin/holdfast ./cmd/holdfast

release: ## archives, packages, the image, SBOMs and checksums: dist/
	deploy/release/build.sh

address: ## move the module to its public address: ADDRESS=example.com/team/holdfast
	deploy/release/set-address.sh '$(ADDRESS)'

test: ## every test but the long ones (LONG_TESTS=1 for those)
	$(GO) test ./...

race: ## packages with goroutines under the race detector (needs gcc)
	.ci/run race

fuzz: ## every fuzz target for a few seconds; FUZZ_SECONDS=600 for all of them together
	.ci/run fuzz

lint: ## gofmt, vet, staticcheck and the conventions
	.ci/run gofmt vet staticcheck pins lint

# One package at a time, because several may write to the same page.
docs: ## rewrite the generated sections of the docs
	REFRESH_DOCS=1 $(GO) test -p 1 -count 1 -run '^TestDocs' $$(grep -rl --exclude-dir node_modules --include '*_test.go' '^func TestDocs' . | xargs -n 1 dirname | sort -u)

demo: ## a whole sale with a power cut in the middle, and a proof at the end
	$(GO) run ./cmd/holdfast demo

bench: ## one iteration of every benchmark, to see that they run
	.ci/run bench scenarios

ci: ## everything the merge gate does
	.ci/run

extended: ## fuzzing, all mutants, the oracle, 200 simulated clusters, Vendure and the release
	.ci/run extended

soak: ## an hour of every feature under faults; SOAK_FLAGS='-duration 5m -database mysql'
	.ci/run soak
