#!/bin/bash
# Makes a sample of a whole cluster as a release stores it, for TestReleased: two
# nodes and a witness that were killed while they ran, with two classes of disk,
# snapshots, clones, hosts, groups of cold blocks, and a log that has to be replayed.
#   tests/sample.sh BINARY-OF-THE-RELEASE NAME    writes tests/e2e/testdata/NAME.tar.gz
set -euo pipefail
cd "$(dirname "$0")/.."
binary=$(realpath "$1")
out=$PWD/tests/e2e/testdata/$2.tar.gz
# The paths in the sample: TestReleased writes its own in their place.
dir=/tmp/twinsan-sample
target=iqn.2026-11.io.twinsan:demo
mkdir "$dir"
demo() { "$binary" demo "$@" --dir "$dir/demo"; }
cli() { "$binary" --api "unix://$dir/demo/a/api.sock" "$@" >/dev/null; }
write() { qemu-img convert -n -f raw -O raw "$dir/$1.raw" "iscsi://127.0.0.1:$((14200 + $2))/$target/$3"; }
at() { dd if="$1" of="$dir/$2.raw" bs=4k seek="$3" conv=notrunc status=none; }

demo up --detach --base-port 14200 --device-size 384M --volume data:64M --volume shared:32M >/dev/null
for node in a b; do
	cli device add "$node" "$dir/demo/$node/disk1.img" --class capacity --size 192M
done
truncate -s 64M "$dir/one.raw"
truncate -s 32M "$dir/shared.raw"
at <(seq 1 70000) one 0
at <(seq 1 20000) one 10240 # stored already
at <(head -c 49152 "$binary") one 1280
at <(seq 100000 105000) shared 0
write one 0 0
write shared 1 1
cli snapshot create monday --volume data
cli snapshot create both --volume data --volume shared
cp --sparse=always "$dir/one.raw" "$dir/data.raw"
at <(seq 200000 210000) data 16
write data 1 0
cli host add hv1 iqn.1993-08.org.debian:01:SAMPLE --chap
cli host add hv2 iqn.1993-08.org.debian:01:two
cli volume clone data@monday copy --host hv1,hv2
cli volume create small 8M --block-size 4096 --host hv2
cli volume set shared --write-policy mirrored-ram
cli snapshot schedule set data --every 24h --keep 3
cli status --wait healthy

# Cold blocks are compressed in groups.
demo down
sed -i 's/^cold-minutes = .*/cold-minutes = 1/' "$dir"/demo/?/twinsan.toml
demo up --detach --volume extra:16M >/dev/null
until "$binary" --api "unix://$dir/demo/a/api.sock" node show a -o json | grep -q '"recompressed_blocks": [1-9]'; do sleep 1; done
cli volume delete extra --yes

# The last writes are in the log only.
at <(seq 300000 301000) shared 256
write shared 0 1
pids=$(sed -nE 's/^ *"pid": ([0-9]+),/\1/p' "$dir/demo/demo.json")
kill -9 $pids
rm "$dir"/demo/?/{api.sock,node.log}
(cd "$dir" && sha256sum data.raw shared.raw one.raw >demo/sha256sums)
tar -C "$dir" -S -cf - demo | gzip -9n >"$out"
rm -r "$dir"
ls -l "$out"
