# Two commands on a fresh Debian machine with Go: "make demo" and "make test".
# Each target installs what it needs, as root or with sudo; see tests/install.sh.

SHELL := /bin/bash
.SHELLFLAGS := -eu -o pipefail -c
.DEFAULT_GOAL := build

GO       ?= go
# One setting for all builds, or the compiler does its work twice. The race detector alone needs cgo.
export CGO_ENABLED := 0
# Builds make no data for debuggers, and "go test" leaves "go vet" to "make lint": both go through every library.
export GOFLAGS := $(sort $(shell $(GO) env GOFLAGS 2>/dev/null) -gcflags=all=-dwarf=false -vet=off)
VERSION  ?= $(shell git describe --tags --always --dirty 2>/dev/null || echo unknown)
LDFLAGS  := -s -w -X github.com/twinsan/twinsan/server.Version=$(VERSION)
PACKAGES := ./...

# Length of the long runs; "make e2e ROUNDS=5" is a shorter one.
ROUNDS    ?= 50
IMAGE_MIB ?= 1100
ABSENCE   ?= 60s
LOCKS     ?= 1000000
COPY_MIB  ?= 4096
STORM_MIB ?= 256
# The release that an upgrade begins with.
BEFORE    ?= 304aa54
FUZZTIME  ?= 10s
# Before "go test" and the end-to-end tests: what runs a failed test once more (tests/again).
AGAIN     ?=
RUNS      ?= 1
RUN       ?= .
BENCH     ?=
GUEST     ?= debian ubuntu redhat
STATES    ?= 1000000
FIRST     ?= 1
KILLS     ?= 1000
CHANGES   ?= 200
MIB       ?= 1024

# Packages whose goroutines share memory run under the race detector. Tests of the first three packages do not depend on
# the clock.
PATIENT_PACKAGES := ./cache/... ./dedup/... ./lsfs/...
PROMPT_PACKAGES  := ./replication/... ./server/... ./api/... ./backup/... ./stream/objects ./tests/initiator/...
RACE_PACKAGES    := $(PATIENT_PACKAGES) $(PROMPT_PACKAGES)
RACE_FLAGS       := -short
UNIT_PACKAGES    := $(PACKAGES)
UNIT_FLAGS       :=

# Tests that "make test" runs without the detector: they count allocations, or it slows them too much. "make race"
# runs the slow ones under it.
UNRACED := TestNoAllocation TestWriteAllocates TestForwardedWriteAllocates TestBuffersUsedAgain TestSentToChanged \
	TestAnyOrder TestScatteredSections TestMeanwhile TestReserveToken TestDataTransfer_RFC7143_11_7 TestDeletedMakeRoom \
	TestHostsUseWhatIsRestored TestReserveHolds TestFallback TestThrottle TestResyncGoesOn TestResyncMovesWhatChanged \
	TestResyncOfWhatMoved TestChunkList TestCutWhileFilled TestMapGone TestMetadataGone TestUnreadableMetadata TestSole \
	TestSoleMissed TestSnapshotsMissed TestSnapshotsAgainstModel TestCloneAgainstModel TestReadOfBadStretch \
	TestCutIsOneMoment TestResyncShare TestRotatingResync TestLostDiskRate TestScatteredRefused \
	TestTourBytes TestEachBlockOnce TestForgeryOfForgottenRepeats TestCopyThatFitsOnlyPacked TestHaltedPrune
UNRACED_PATTERN  = ($(shell echo $(UNRACED) | tr ' ' '|'))\b
UNRACED_PACKAGES = $(shell grep -rlE '^func $(UNRACED_PATTERN)' $(PROMPT_PACKAGES:/...=) | xargs dirname | sort -u)
# The packages that neither the detector nor lint tests.
PLAIN_PACKAGES   = $(filter-out $(shell $(GO) list -f '{{.Dir}}' $(RACE_PACKAGES) ./tests/edges),$(shell $(GO) list -f '{{.Dir}}' ./...))

.PHONY: help build demo test test-tools test-prompt test-lint test-sim beside lint format vulnerabilities unit race fuzz sim sim-short sim-test sim-race sim-hours ordeal mutants e2e e2e-short e2e-upgrade conformance guest screenshots kills crash models models-large rot bench bench-ha bench-space bench-open bench-budget bench-64t bench-snapshots bench-writes bench-beside bench-tiers bench-stripes bench-full bench-backups bench-corpus soak package package-test manuals install gen clean FORCE

## build: the one binary, bin/twinsan
build: bin/twinsan

# Go knows best what is out of date.
bin/twinsan: FORCE
	$(GO) build -trimpath -ldflags '$(LDFLAGS)' -o $@ ./cmd/twinsan

# The same with costly checks of invariants, for tests.
bin/twinsan-checked: FORCE
	$(GO) build -tags invariants -o $@ ./cmd/twinsan

bin/again: FORCE
	$(GO) build -o $@ ./tests/again

## demo: two nodes and a witness on this machine, and a tour; EXIT=1 ends it
demo:
	tests/install.sh demo
	$(MAKE) --no-print-directory bin/twinsan
	tests/demo.sh $(if $(EXIT),exit,stay)

## test: everything that must hold before a change goes in
# Tests run under the race detector where goroutines share memory. Those of prompt packages wait more than they work, so
# many run side by side. The store's also run without it, with a third of their seeds.
test:
	$(MAKE) --no-print-directory -j 2 test-tools format bin/twinsan-checked
	$(MAKE) --no-print-directory -j 4 test-prompt test-lint

test-tools:
	tests/install.sh e2e
	tests/install.sh race

# Targets that one line names run side by side, here and in beside: they share the four jobs of test.
test-prompt:
	$(MAKE) --no-print-directory unit UNIT_PACKAGES='$(PLAIN_PACKAGES:$(CURDIR)/%=./%)'
	$(MAKE) --no-print-directory unit UNIT_PACKAGES='$(UNRACED_PACKAGES)' UNIT_FLAGS='-run "^$(UNRACED_PATTERN)"'
	$(MAKE) --no-print-directory race RACE_PACKAGES='$(PROMPT_PACKAGES)' \
		RACE_FLAGS='-tags invariants -parallel 6 -skip "^$(UNRACED_PATTERN)"'
	$(MAKE) --no-print-directory e2e-short beside

# Tests often wait for their nodes. The rest of "make test" runs meanwhile, on processor time that they leave. Only lint
# begins early: the race detector leaves so little that tests would reach their time limits.
test-lint:
	chrt --idle 0 $(MAKE) --no-print-directory lint

beside:
	chrt --idle 0 $(MAKE) --no-print-directory unit UNIT_PACKAGES='$(PATIENT_PACKAGES)' UNIT_FLAGS=-short
	chrt --idle 0 $(MAKE) --no-print-directory race test-sim RACE_PACKAGES='$(PATIENT_PACKAGES)' \
		RACE_FLAGS='-short -skip "^$(UNRACED_PATTERN)"'

test-sim:
	$(MAKE) --no-print-directory sim-short
	$(MAKE) --no-print-directory mutants
	$(MAKE) --no-print-directory ordeal SEED=1 SEEDS=12
	$(MAKE) --no-print-directory ordeal SEED=13 SEEDS=4 OUTAGES=1

## lint: gofmt, 120 columns, go vet, staticcheck, allowed imports; warnings are errors
# "go tool" would compile the standard library once more, with flags of its own.
lint: format
	$(GO) vet -tags invariants,e2e $(PACKAGES)
	$(GO) vet -tags invariants,simruntime ./tests/sim/... ./replication
	GOGC=400 GOMEMLIMIT=4GiB $(GO) run honnef.co/go/tools/cmd/staticcheck -tags invariants,e2e,simruntime $(PACKAGES)
	$(GO) test ./tests/edges

LIST_GO := git ls-files --cached --others --exclude-standard '*.go'

# The part of lint that takes no time.
format:
	$(GO) mod download
	@bad=$$(gofmt -l $$($(LIST_GO))); if [ -n "$$bad" ]; then echo "not formatted (gofmt -w):"; echo "$$bad"; exit 1; fi
	@$(LIST_GO) | grep -v -e '\.pb\.go$$' -e '_test\.go$$' | xargs awk '{ line = $$0; gsub(/\t/, "    ", line) } length(line) > 120 { print FILENAME ":" FNR ": more than 120 columns"; bad = 1 } END { exit bad }'

## unit: all tests of packages, with invariants checked
unit:
	$(AGAIN) $(GO) test -tags invariants -timeout 40m $(UNIT_FLAGS) $(UNIT_PACKAGES)

# The detector notes each access to memory. Its notes stay in large pages, and are cleared in place up to 4 MiB of memory:
# else each large buffer maps them anew, and the page faults cost a quarter of the tests' processor time.
DETECTOR := clear_shadow_mmap_threshold=4194304 no_huge_pages_for_shadow=0 suppressions="$(CURDIR)/tests/races.txt"

## race: the same under the race detector, where goroutines share memory
# No package may be built without it: Go would hide that package's small allocations from the detector, which then holds
# accesses to an old object against the next one in the same memory.
race:
	tests/install.sh race
	CGO_ENABLED=1 GORACE='$(DETECTOR) $(GORACE)' $(AGAIN) $(GO) test -race -timeout 40m $(RACE_FLAGS) $(RACE_PACKAGES)

# Of the simulator and the models: how many seeds, and the first one (0: from the clock). Virtual time of a simulated one.
SEEDS  ?= 1000
SEED   ?= 0
LENGTH ?= 60s

## sim: the cluster in virtual time, SEEDS of them from SEED; HARD=1 has more faults, STORY=1 tells of one
sim:
	tests/sim.sh $(if $(STORY),story,run) -sim.seeds $(SEEDS) -sim.seed $(SEED) -sim.length $(LENGTH) $(if $(HARD),-sim.hard)

# Fresh seeds for each version of the protocol, and the same ones for everybody who tests it.
SIM_SHORT_SEED = $(shell tree=$$(git rev-parse HEAD:replication 2>/dev/null | cut -c1-7); echo $$((0x$${tree:-0} + 1)))

## sim-short: past failures, and 1,000 seeds and 100 hard ones that follow from the code of replication
sim-short:
	tests/sim.sh run -sim.seeds 1000 -sim.seed $(SIM_SHORT_SEED)
	tests/sim.sh run -sim.seeds 100 -sim.seed $(SIM_SHORT_SEED) -sim.hard -sim.past=

## sim-test: past failures, 2,000 fresh seeds or two minutes of them, 50 seeds twice, all partitions
sim-test:
	tests/sim.sh partitions -sim.partitions
	tests/sim.sh twice -sim.seeds 50 -sim.twice 1
	tests/sim.sh run -sim.seeds 2000 -sim.limit 2m

## sim-race: SEEDS from SEED on real threads, under the race detector; HARD=1 has more faults
sim-race:
	tests/install.sh race
	CGO_ENABLED=1 GORACE='$(DETECTOR) $(GORACE)' $(GO) test -race -count 1 -timeout 0 ./tests/sim -run '^TestSeeds$$' \
		-sim.seeds $(SEEDS) -sim.seed $(SEED) -sim.length $(LENGTH) $(if $(HARD),-sim.hard)

## ordeal: nodes with real stores in virtual time, SEEDS of them from SEED; OUTAGES=1 has disks pause, STORY=1 tells all
ordeal:
	STORY=$(STORY) OUTAGES=$(OUTAGES) tests/ordeal.sh $(SEED) $(SEEDS)

## sim-hours: fresh seeds in the background until it is stopped, or for LIMIT=8h; it goes on where it was
sim-hours:
	tests/sim.sh hours -sim.seed $(SEED) -sim.length $(LENGTH) $(if $(LIMIT),-sim.limit $(LIMIT)) $(if $(JOBS),-sim.jobs $(JOBS))

## mutants: the simulator against each rule switched off; MUTANTS= names some
mutants:
	tests/sim.sh mutants -sim.hard -sim.length 25s -sim.budget 8m -sim.mutants '$(MUTANTS)' $(if $(REWRITE),-sim.rewrite)

## vulnerabilities: known ones in what is built in (asks the Go vulnerability database)
vulnerabilities:
	$(GO) tool govulncheck $(PACKAGES)

## fuzz: every fuzz target for FUZZTIME
fuzz:
	tests/fuzz.sh $(FUZZTIME)

# Tests end by themselves; the limit is for those that do not.
e2e-short: bin/twinsan-checked
	AGAIN='$(AGAIN)' tests/e2e.sh 40m -bin $(CURDIR)/bin/twinsan-checked -test.run '$(RUN)'

## e2e: real processes, kills, full devices, at full length; RUN= chooses tests
e2e:
	tests/install.sh e2e
	$(MAKE) --no-print-directory bin/twinsan bin/twinsan-checked
	tests/e2e.sh 4h -bin $(CURDIR)/bin/twinsan -test.run '$(RUN)' -rate 0 -rounds $(ROUNDS) -image-mib $(IMAGE_MIB) -absence $(ABSENCE) -conformance . -locks $(LOCKS) -copy-mib $(COPY_MIB) -storm-mib $(STORM_MIB) -changes $(CHANGES)

## e2e-upgrade: from the version of commit BEFORE to this one, node by node under load, and back
e2e-upgrade:
	tests/install.sh e2e
	$(MAKE) --no-print-directory bin/twinsan
	rm -rf bin/before && mkdir -p bin/before && git archive $(BEFORE) | tar -x -C bin/before
	cd bin/before && $(GO) build -o twinsan ./cmd/twinsan
	tests/e2e.sh 20m -bin $(CURDIR)/bin/twinsan -before $(CURDIR)/bin/before/twinsan -test.run '^TestUpgrade$$' -rate 0

## kills: nodes are killed KILLS times under verified load; Ctrl-C ends it with the total so far
kills:
	tests/install.sh e2e
	$(MAKE) --no-print-directory bin/twinsan
	tests/kills.sh $(KILLS)

## crash: STATES crash states of the store, from seed FIRST on
crash:
	$(GO) test ./lsfs -run '^TestCrashStates$$' -v -timeout 0 -crash.states $(STATES) -crash.first $(FIRST)

MODEL_SEED = $(if $(filter 0,$(SEED)),$(shell date +%s),$(SEED))

## models: the tests of the store, the random ones with SEEDS seeds from SEED
models:
	$(GO) test -tags invariants -timeout 0 ./lsfs -lsfs.seed $(MODEL_SEED) -lsfs.seeds $(SEEDS)

## models-large: the model of a busy pool with segments of 4 MiB, SEEDS seeds from SEED (8 GB of RAM)
models-large:
	$(GO) test -tags invariants -timeout 0 ./lsfs -run '^TestBusyModel$$' -busy.scale 16 -lsfs.seed $(MODEL_SEED) -lsfs.seeds $(SEEDS)

## rot: one bit flipped in every 4 KiB of a store of MIB
rot:
	$(GO) test ./lsfs -run '^TestRot$$' -v -timeout 0 -rot.mib $(MIB)

## conformance: all of libiscsi's conformance suite on every kind of unit, RUNS times
conformance:
	tests/install.sh e2e
	$(MAKE) --no-print-directory bin/twinsan
	tests/e2e.sh 24h -bin $(CURDIR)/bin/twinsan -test.run '^TestConformance' -conformance . -conformance-runs $(RUNS)

## guest: a real Linux host, set up as "twinsan connect" says, loses a node; GUEST= names systems (root, 2 GB below /tmp)
guest:
	tests/install.sh guest
	$(MAKE) --no-print-directory bin/twinsan
	tests/guest.sh $(CURDIR)/bin/twinsan $(GUEST)

## screenshots: pictures of the console, below bin/screens; two of them are in docs
screenshots:
	tests/install.sh e2e
	$(MAKE) --no-print-directory bin/twinsan
	rm -rf bin/screens && mkdir -p bin/screens
	tests/e2e.sh 10m -bin $(CURDIR)/bin/twinsan -test.run '^TestScreens$$' -rate 0 -shots $(CURDIR)/bin/screens
	cp bin/screens/console-*.png docs/

## bench: a table beside tgt, saved below bin/bench; BENCH= are flags of tests/bench
bench:
	tests/install.sh bench
	$(MAKE) --no-print-directory bin/twinsan
	$(GO) run ./tests/bench $(BENCH)

## bench-ha: what resyncs move and how fast, one node beside two, TLS between nodes on beside off
bench-ha:
	tests/install.sh bench
	$(MAKE) --no-print-directory bin/twinsan
	$(GO) run ./tests/bench -no-peer -rows ha $(BENCH)
	$(GO) run ./tests/bench -no-peer -rows mirror $(BENCH)
	$(GO) test ./replication -run '^$$' -bench '^BenchmarkMirror$$' -benchtime 3s -count 3 -timeout 20m
	$(GO) test ./replication -run '^$$' -bench '^BenchmarkResync$$' -benchtime 1x -timeout 20m
	$(GO) test ./replication -run '^TestResyncRate$$' -resync.rates -v -timeout 20m | grep -v level=

## bench-space: throughput, stalls and write amplification of a store by how full it is
bench-space:
	$(GO) run ./tests/space bench $(BENCH)
	$(GO) run ./tests/space plot

## bench-open: how long a pool of 1 TiB of mapped blocks takes to serve after a kill, and to delete them (20 GB of disk)
bench-open:
	$(GO) build -o bin/space-open ./tests/space
	bin/space-open open -keep $(BENCH)
	bin/space-open open -reuse -delete $(BENCH)

## bench-budget: savings and speed with more and less RAM for metadata (10 GB of disk)
bench-budget:
	$(GO) build -o bin/space-budget ./tests/space
	bin/space-budget budget $(BENCH)

## bench-64t: cost per operation and RAM of a pool of 64 TiB (10 GB of disk)
bench-64t:
	$(GO) build -o bin/space-large ./tests/space
	bin/space-large large -gib 64 -metadata 1024 $(BENCH)

## bench-snapshots: what snapshots cost the writes after them (10 GB of disk)
bench-snapshots:
	$(GO) run ./tests/space snapshots $(BENCH)

## bench-writes: what a random write writes to the disk and costs, by the size of the volume, in a sixteenth of the sizes
bench-writes:
	$(GO) build -o bin/space-writes ./tests/space
	bin/space-writes writes -scale 16 $(BENCH)

## bench-beside: random writes while the store explains, merges, scrubs or reads all of its metadata (8 GB of disk)
bench-beside:
	$(GO) run ./tests/space beside $(BENCH)

## bench-tiers: writes that outlast the flash, before a model of rotating disks (14 GB of RAM)
bench-tiers:
	$(GO) run ./tests/space tiers $(BENCH)

## bench-stripes: writes to pools of one to eight disks, on a model of SATA flash
bench-stripes:
	$(GO) run ./tests/space stripes $(BENCH)

## bench-full: long writes that outrun the cleaner, on models of SATA flash and rotating disks
bench-full:
	$(GO) run ./tests/space full $(BENCH)

## bench-backups: images of 10 to 50 GiB with files of this machine: stored, first backup, the next after a day (25 GB of disk)
bench-backups:
	$(GO) build -o bin/space-backups ./tests/space
	bin/space-backups backups $(BENCH)

## bench-corpus: reduction of images of Debian systems beside btrfs and zstd (12 GB of disk)
bench-corpus:
	tests/install.sh e2e
	$(MAKE) --no-print-directory bin/twinsan
	tests/bench/corpus.sh all bin/corpus

## soak: half an hour at 95 % full, killed each minute, all of it verified each time
soak:
	$(GO) build -o bin/space-soak ./tests/space
	bin/space-soak soak $(BENCH)

# Where "make install" puts things; packages use DESTDIR.
DESTDIR ?=
PREFIX  ?= /usr
# The version of a package begins with a number, and has no hyphen; between releases the time of the commit orders them.
NUMBER   = $(shell echo '$(patsubst v%,%,$(VERSION))' | tr - . | \
	sed -E "/^[0-9]+\\./! s/^/0.0.0+$$(git log -1 --format=%cd --date=format:%Y%m%d%H%M%S 2>/dev/null)./")

## package: deb and rpm for amd64 and arm64, below bin/package
package:
	rm -rf bin/package
	for arch in amd64 arm64; do \
		CGO_ENABLED=0 GOARCH=$$arch $(GO) build -trimpath -ldflags '$(LDFLAGS)' -o bin/package/$$arch/twinsan ./cmd/twinsan; \
	done
	$(MAKE) --no-print-directory manuals
	$(GO) -C packaging/tools build -o $(CURDIR)/bin/nfpm github.com/goreleaser/nfpm/v2/cmd/nfpm
	for arch in amd64 arm64; do for format in deb rpm; do \
		VERSION='$(NUMBER)' ARCH=$$arch bin/nfpm package -f packaging/nfpm.yaml -p $$format -t bin/package; \
	done; done

## package-test: the package on a clean Debian under systemd: install, upgrade in place, remove, purge (root, 300 MB)
package-test: package
	tests/install.sh package
	VERSION=9.0.0 ARCH=$$($(GO) env GOARCH) bin/nfpm package -f packaging/nfpm.yaml -p deb -t bin/package
	arch=$$($(GO) env GOARCH); tests/package.sh "bin/package/twinsan_$(NUMBER)_$$arch.deb" "bin/package/twinsan_9.0.0_$$arch.deb"

# Manual pages and completions, made from the commands.
manuals: bin/twinsan
	mkdir -p bin/package/completion
	SOURCE_DATE_EPOCH=$$(git log -1 --format=%ct 2>/dev/null || date +%s) bin/twinsan man bin/package/man
	gzip -9nf bin/package/man/*.1
	for shell in bash zsh fish; do bin/twinsan completion $$shell >bin/package/completion/twinsan.$$shell; done

## install: program, unit, example file, manual pages and completions (root; DESTDIR=, PREFIX=)
install: manuals
	install -D -m 755 bin/twinsan $(DESTDIR)$(PREFIX)/bin/twinsan
	install -D -m 644 packaging/twinsan.service $(DESTDIR)/etc/systemd/system/twinsan.service
	install -D -m 644 packaging/twinsan.toml $(DESTDIR)/etc/twinsan/twinsan.toml.example
	install -d $(DESTDIR)$(PREFIX)/share/man/man1
	install -m 644 bin/package/man/* $(DESTDIR)$(PREFIX)/share/man/man1/
	install -d $(DESTDIR)$(PREFIX)/share/twinsan/prometheus $(DESTDIR)$(PREFIX)/share/twinsan/grafana
	install -m 644 packaging/prometheus/* $(DESTDIR)$(PREFIX)/share/twinsan/prometheus/
	install -m 644 packaging/grafana/* $(DESTDIR)$(PREFIX)/share/twinsan/grafana/
	install -D -m 644 bin/package/completion/twinsan.bash $(DESTDIR)$(PREFIX)/share/bash-completion/completions/twinsan
	install -D -m 644 bin/package/completion/twinsan.fish $(DESTDIR)$(PREFIX)/share/fish/vendor_completions.d/twinsan.fish
	install -D -m 644 bin/package/completion/twinsan.zsh $(DESTDIR)$(PREFIX)/share/zsh/site-functions/_twinsan

## gen: generated code
gen:
	$(GO) run ./api/gen
	$(GO) generate ./...

## clean: what was built, and clusters that failed tests kept
clean:
	tests/clean.sh

help:
	@sed -n 's/^## //p' Makefile
