#!/bin/bash
# Runs TestOrdeal of package replication on the simulator's runtime, a process for each seed:
#   ordeal.sh FIRST COUNT [flags of the test binary ...]
# If FIRST is 0, it comes from the clock. See docs/testing.md.
set -eu -o pipefail
cd "$(dirname "$0")/.."
first=$(($1 > 0 ? $1 : $(date +%s)))
count=$2
shift 2
out=bin/sim
mkdir -p "$out"
go run ./tests/sim/overlay "$out/_run" run
go test -c -tags invariants,simruntime -overlay "$out/_run/overlay.json" -o "$out/ordeal.test" ./replication
seq "$first" $((first + count - 1)) |
	xargs -P "$(nproc)" -I {} "$out/ordeal.test" -test.run '^TestOrdeal$' -test.timeout 30m -ordeal.seed {} "$@" |
	sed '/^PASS$/d'
echo "ok  	ordeal: $count seeds from $first"
