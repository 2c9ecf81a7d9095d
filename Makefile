# Shortcuts for common commands. The merge gate is .ci/run.

GO ?= go

.DEFAULT_GOAL := help
DESTDIR ?=
PREFIX ?= /usr/local

.PHONY: help build install test race fuzz lint docs demo bench ci extended

help: ## show this list
	@awk -F ':.*## ' '/^[a-z]+:.*## / {printf "  make %-8s %s\n", $$1, $$2}' $(MAKEFILE_LIST)

build: ## one static binary: bin/holdfast
	CGO_ENABLED=0 $(GO) build -trimpath -o bin/holdfast ./cmd/holdfast

install: ## the binary, the unit and its files, as root; DESTDIR=/tmp/image for a package
	install -D -m 0755 bin/holdfast $(DESTDIR)$(PREFIX)/bin/holdfast
	install -D -m 0644 docs/operating.md $(DESTDIR)$(PREFIX)/share/doc/holdfast/operating.md
	install -d -m 0755 $(DESTDIR)/etc/systemd/system
	sed 's|/usr/local/|$(PREFIX)/|' deploy/holdfast.service >$(DESTDIR)/etc/systemd/system/holdfast.service
	chmod 0644 $(DESTDIR)/etc/systemd/system/holdfast.service
	install -m 0644 docs/webhooks.md $(DESTDIR)$(PREFIX)/share/doc/holdfast/webhooks.md
	sed 's|/usr/local/|$(PREFIX)/|' deploy/holdfast-relay.service >$(DESTDIR)/etc/systemd/system/holdfast-relay.service
	chmod 0644 $(DESTDIR)/etc/systemd/system/holdfast-relay.service
	install -D -m 0644 deploy/holdfast.sysusers $(DESTDIR)/etc/sysusers.d/holdfast.conf
	install -d -m 0755 $(DESTDIR)/etc/holdfast
	test -e $(DESTDIR)/etc/holdfast/holdfast.env || install -m 0640 deploy/holdfast.env $(DESTDIR)/etc/holdfast/holdfast.env
	test -e $(DESTDIR)/etc/holdfast/relay.env || install -m 0600 deploy/relay.env $(DESTDIR)/etc/holdfast/relay.env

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
	.ci/run bench

ci: ## everything the merge gate does
	.ci/run

extended: ## fuzzing, all mutants, the oracle, 200 simulated clusters and Vendure
	.ci/run extended
