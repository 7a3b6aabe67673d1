#!/bin/bash
# Connects a real Linux guest by what "twinsan connect" prints, and kills the node that it writes through.
#   tests/guest.sh TWINSAN [debian|ubuntu|redhat ...]
# The guest is Debian with the settings that each system's packages make, in QEMU without hardware support. It
# reaches the nodes through QEMU's user network, from a network namespace of their own. Needs root. The guest's
# disk is made once, in GUEST_DIR, and takes 2 GB.
set -Eeuo pipefail
trap 'echo "$0: line $LINENO failed" >&2' ERR

PATH=$PATH:/usr/sbin:/sbin
twinsan=$(realpath "$1")
shift
[ $# -gt 0 ] || set -- debian ubuntu redhat
dir=${GUEST_DIR:-/tmp/twinsan-guest}
if [ "$(id -u)" -ne 0 ]; then
	echo "$0 needs root: it makes a Debian system and a network namespace" >&2
	exit 1
fi

# image makes the guest: a root file system with the packages of a host, a kernel, and an initial RAM disk that
# loads what leads to that disk.
image() {
	local root=$dir/root ram=$dir/ram kernel n=10 module unit
	rm -rf "$root" "$ram"
	# Without the kernel at first: its own initial RAM disk would take minutes in vain.
	debootstrap --variant=minbase --include=systemd-sysv,udev,dbus,kmod,iproute2,open-iscsi,multipath-tools,e2fsprogs,busybox-static \
		bookworm "$root" "${GUEST_MIRROR:-http://deb.debian.org/debian}" >"$dir/debootstrap.log"
	# The name of the package that "linux-image-amd64" stands for has the version.
	chroot "$root" sh -c 'cd /tmp && apt-get update -qq && apt-get download -qq \
		"$(apt-cache depends linux-image-amd64 | sed -n "s/.*Depends: \(linux-image-.*\)/\1/p" | head -n 1)"'
	# Not into the root itself: /lib is a link there, which would become a directory.
	dpkg -x "$root"/tmp/linux-image-*.deb "$root/tmp/kernel"
	mv "$root"/tmp/kernel/lib/modules "$root/usr/lib/"
	mv "$root"/tmp/kernel/boot/* "$root/boot/"
	rm -rf "$root"/tmp/* "$root"/var/cache/apt/archives/*.deb "$root"/usr/share/{doc,man,locale}
	kernel=$(ls "$root/lib/modules")
	depmod -b "$root" "$kernel"
	cp "$root/boot/vmlinuz-$kernel" "$dir/vmlinuz"

	mkdir -p "$ram"/{bin,dev,proc,sys,mnt,modules}
	cp "$root/bin/busybox" "$ram/bin/"
	ln -s busybox "$ram/bin/sh"
	for module in virtio_pci virtio_blk ext4; do
		modprobe --show-depends -d "$root" -S "$kernel" "$module"
	done | awk '$1 == "insmod" && !seen[$2]++ { print $2 }' | while read -r module; do
		cp "$module" "$ram/modules/$n-$(basename "$module")"
		n=$((n + 1))
	done
	cat >"$ram/init" <<-'END'
		#!/bin/sh
		busybox mount -t devtmpfs dev /dev
		for m in /modules/*; do busybox insmod "$m"; done
		until busybox mount -t ext4 /dev/vda /mnt 2>/dev/null; do busybox sleep 0.1; done
		busybox mount --move /dev /mnt/dev
		exec busybox switch_root /mnt /sbin/init
	END
	chmod +x "$ram/init"
	(cd "$ram" && find . | cpio -o -H newc --quiet | gzip -1 >"$dir/initrd")

	# The guest does what its second disk says, on the serial line, and ends.
	cat >"$root/etc/systemd/system/case.service" <<-'END'
		[Unit]
		After=multi-user.target
		[Service]
		Type=idle
		StandardOutput=tty
		StandardError=tty
		TTYPath=/dev/ttyS0
		ExecStart=/bin/sh -c "tr -d '\\0' < /dev/vdb > /run/case.sh; bash /run/case.sh; poweroff -f"
	END
	mkdir -p "$root/etc/systemd/system/multi-user.target.wants"
	ln -s ../case.service "$root/etc/systemd/system/multi-user.target.wants/"
	for unit in getty.target apt-daily.timer apt-daily-upgrade.timer fstrim.timer e2scrub_all.timer e2scrub_reap.service dpkg-db-backup.timer systemd-timesyncd.service \
		systemd-logind.service lvm2-monitor.service systemd-update-utmp.service systemd-random-seed.service; do
		ln -sf /dev/null "$root/etc/systemd/system/$unit"
	done
	# So that a boot does not begin with what the first one does.
	tr -d - </proc/sys/kernel/random/uuid >"$root/etc/machine-id"
	touch "$root/etc/.updated" "$root/var/.updated"
	echo guest >"$root/etc/hostname"
	echo "/dev/vda / ext4 rw 0 0" >"$root/etc/fstab"
	truncate -s 1500M "$dir/root.new"
	mke2fs -q -t ext4 -O ^has_journal -d "$root" "$dir/root.new"
	rm -rf "$root" "$ram"
	mv "$dir/root.new" "$dir/root.img"
}

# settings prints what makes the guest like another system.
settings() {
	case $1 in
	debian) ;;
	ubuntu) printf '%s\n' "printf 'defaults {\n    user_friendly_names yes\n}\n' > /etc/multipath.conf" ;;
	redhat)
		# sg3_utils' rules come after those of udev there, and mpathconf writes the file.
		cat <<-'END'
			cd /lib/udev/rules.d && mv 55-scsi-sg3_id.rules 61-scsi-sg3_id.rules && mv 58-scsi-sg3_symlink.rules 63-scsi-sg3_symlink.rules
			udevadm control --reload
			printf 'defaults {\n    user_friendly_names yes\n    find_multipaths yes\n}\n' > /etc/multipath.conf
			dnf() { :; }
		END
		;;
	*) echo "no settings for $1" >&2 && return 2 ;;
	esac
}

initiator() {
	case $1 in
	debian) echo iqn.1993-08.org.debian:01:guest ;;
	ubuntu) echo iqn.2004-10.com.ubuntu:01:guest ;;
	redhat) echo iqn.1994-05.com.redhat:guest ;;
	esac
}

# run is one system, inside the namespace: a cluster, a guest, a dead node.
run() {
	local system=$1 node disk owner failed=0
	pids=() # global, as lab: the trap needs them
	lab=$(mktemp -d "$dir/lab.XXXX")
	trap '{ kill -9 "${pids[@]}"; wait; } 2>/dev/null; rm -rf "$lab"' EXIT
	ip link set lo up
	for node in 1 2 3; do ip address add "10.99.1.1$node/32" dev lo; done
	serve() {
		"$twinsan" serve --config "$lab/$1.toml" 2>"$lab/$1.log" &
		pids+=($!)
		eval "pid_$1=$!"
	}
	until_done() { # COMMAND...: for a minute at most
		local deadline=$((SECONDS + 60))
		until "$@" >"$lab/try" 2>&1; do
			[ $SECONDS -lt $deadline ] || { cat "$lab/try" >&2; return 1; }
			sleep 0.5
		done
	}
	at() { echo --config "$lab/$1.toml" --name "$1" --data-dir "$lab/$1" --socket "$lab/$1.sock" --sync "10.99.1.1$2"; }
	token() { sed -n "s/.*\"$1\": \"\(.*\)\".*/\1/p" "$lab/init"; }
	# shellcheck disable=SC2046
	"$twinsan" init lab $(at a 1) --iscsi 10.99.1.11 --devices "$lab/a.disk" --device-size 1G -o json >"$lab/init" 2>"$lab/try"
	serve a
	# shellcheck disable=SC2046
	until_done "$twinsan" join 10.99.1.11 --token "$(token data_token)" $(at b 2) --iscsi 10.99.1.12 --devices "$lab/b.disk" --device-size 1G
	serve b
	# shellcheck disable=SC2046
	until_done "$twinsan" join 10.99.1.11 --token "$(token witness_token)" $(at w 3) --witness
	serve w
	export TWINSAN_API=unix://$lab/b.sock
	until_done "$twinsan" host add guest "$(initiator "$system")" --chap -o json
	sed -n 's/.*"chap_secret": "\(.*\)".*/\1/p' "$lab/try" >"$lab/secret"
	until_done "$twinsan" volume create data 256M --host guest
	until_done "$twinsan" status --wait healthy
	"$twinsan" connect data guest 2>/dev/null | sed "s/SECRET/$(cat "$lab/secret")/g" >"$lab/connect"
	disk=$(sed -n 's/.*the disk is \(.*\)/\1/p' "$lab/connect")

	{
		settings "$system"
		cat <<-END
			set -e
			modprobe virtio_net
			until ip link set eth0 up 2>/dev/null; do sleep 0.2; done
			ip address add 10.0.2.15/24 dev eth0
			ip route add default via 10.0.2.2
			echo InitiatorName=$(initiator "$system") > /etc/iscsi/initiatorname.iscsi
			systemctl restart iscsid
			set -x
		END
		cat "$lab/connect"
		cat <<-END
			mke2fs -q -t ext4 $disk
			mount $disk /mnt
			set +x
			echo "GUEST WRITES to $disk"
			for i in \$(seq 60); do
				dd if=/dev/urandom of=/mnt/\$i bs=64K count=1 conv=fsync status=none
				sha256sum /mnt/\$i >> /run/sums
				sleep 0.5
			done
			multipath -ll
			echo 3 > /proc/sys/vm/drop_caches
			sha256sum --quiet -c /run/sums
			grep ' /mnt ext4 rw' /proc/mounts
			echo "GUEST IS DONE"
		END
	} >"$lab/case"
	truncate -s 64K "$lab/case"
	qemu-system-x86_64 -M q35 -accel tcg -cpu max -m 768 -nographic -no-reboot \
		-kernel "$dir/vmlinuz" -initrd "$dir/initrd" -append "console=ttyS0 rw quiet panic=-1 net.ifnames=0 systemd.show_status=false" \
		-drive "file=$dir/root.img,format=raw,if=virtio,snapshot=on" -drive "file=$lab/case,format=raw,if=virtio,readonly=on" \
		-netdev user,id=n -device virtio-net-pci,netdev=n,romfile= </dev/null >"$lab/console" 2>&1 &
	local guest=$!
	pids+=("$guest")
	local deadline=$((SECONDS + ${GUEST_LIMIT:-900}))
	seen() { grep -aq "^$1" "$lab/console" 2>/dev/null; }
	while ! seen "GUEST WRITES" && kill -0 "$guest" 2>/dev/null && [ $SECONDS -lt $deadline ]; do sleep 0.5; done
	if seen "GUEST WRITES"; then
		owner=$("$twinsan" volume show data -o json | sed -n 's/^    "owner": "\(.*\)".*/\1/p')
		eval "kill -9 \$pid_$owner; wait \$pid_$owner" 2>/dev/null || true
		echo "$system: node $owner was killed under the guest's writes"
		[ "$owner" = a ] || export TWINSAN_API=unix://$lab/a.sock
	fi
	while kill -0 "$guest" 2>/dev/null && [ $SECONDS -lt $deadline ]; do sleep 0.5; done
	if seen "GUEST IS DONE"; then
		echo "$system: ok, all of it is there on $disk"
	else
		tr -d '\r' <"$lab/console" | tail -n 60 >&2
		echo "$system: FAILED" >&2
		failed=1
	fi
	return $failed
}

if [ "${GUEST_INSIDE:-}" ]; then
	run "$1"
	exit
fi
mkdir -p "$dir"
exec 9>"$dir/lock"
flock -n 9 || { echo "another run uses $dir" >&2; exit 1; }
[ -e "$dir/root.img" ] || image
bad=0
for system; do
	# Nodes must not inherit the lock: the watcher of a killed node outlives it.
	GUEST_INSIDE=1 unshare -n "$0" "$twinsan" "$system" 9>&- || bad=1
done
exit $bad
