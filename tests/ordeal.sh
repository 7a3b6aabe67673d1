#!/bin/bash
# Runs TestOrdeal of package replication on the simulator's runtime, a process for each seed:
#   [STORY=1] [OUTAGES=1] ordeal.sh FIRST COUNT
# If FIRST is 0, it comes from the clock. See docs/testing.md.
set -eu -o pipefail
cd "$(dirname "$0")/.."
first=$(($1 > 0 ? $1 : $(date +%s)))
count=$2
export out=bin/sim
mkdir -p "$out"
go run ./tests/sim/overlay "$out/_run" run
go test -c -tags invariants,simruntime -overlay "$out/_run/overlay.json" -o "$out/ordeal.test" ./replication

# Each run writes its story: writing it changes the order of goroutines, so a run without it would be another one.
play() {
	local story=$out/ordeal-$1.txt failed=0
	"$out/ordeal.test" -test.run '^TestOrdeal$' -test.timeout 30m -test.v -ordeal.seed "$1" ${OUTAGES:+-ordeal.outages} \
		>"$story" 2>&1 || failed=1
	if [ -n "${STORY:-}" ]; then
		cat "$story"
	elif ((failed)); then
		grep -m1 -A40 -E 'VIOLATION|^panic|^fatal' "$story" || tail -40 "$story"
	fi
	if ((failed)); then
		echo "--- FAIL: ordeal with seed $1; its story is in $story"
		return 1
	fi
	rm "$story"
}
export -f play
seq "$first" $((first + count - 1)) | xargs -P "$(nproc)" -I {} bash -c 'play {}'
echo "ok  	ordeal: $count seeds from $first${OUTAGES:+, with outages}"
