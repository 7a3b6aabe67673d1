package main

import (
	"os/exec"
	"strings"
	"testing"

	"github.com/twinsan/twinsan/quote"
)

// Each family of Linux systems gets its packages and the name that multipath gives the disk there.
func TestConnectLinux(t *testing.T) {
	c := newCLI(t)
	for _, test := range []struct{ initiator, os, want, not string }{
		{"iqn.1993-08.org.debian:01:ab", "", "the disk is /dev/mapper/1TWINSAN_VIRTUAL_DISK_tw000001\n", "dnf"},
		{"iqn.2004-10.com.ubuntu:01:ab", "",
			"the disk is /dev/disk/by-id/dm-uuid-mpath-1TWINSAN_VIRTUAL_DISK_tw000001\n", "dnf"},
		{"iqn.1994-05.com.redhat:ab", "", "the disk is /dev/disk/by-id/dm-uuid-mpath-33000000000000001\n", "apt-get"},
		{"iqn.1996-04.de.suse:01:ab", "", "zypper install", "find_multipaths"},
		{"iqn.2026-01.x:y", "linux", "# the disk on Red Hat: /dev/disk/by-id/dm-uuid-mpath-33000000000000001\n",
			"zypper"},
		{"iqn.1993-08.org.debian:01:ab", "proxmox", "vgcreate csv1 /dev/mapper/1TWINSAN_VIRTUAL_DISK_tw000001 &&",
			"dnf"},
	} {
		c.backend.HostList[0].Initiators = []string{test.initiator}
		args := []string{"connect", "csv1", "hv1"}
		if test.os != "" {
			args = append(args, "--os", test.os)
		}
		out, errs, code := c.run(t.Context(), args...)
		if code != exitDone || !strings.Contains(out, test.want) || strings.Contains(out, test.not) {
			t.Errorf("%s %s: exit %d, %s%s", test.initiator, test.os, code, out, errs)
		}
		if test.os == "" && !strings.Contains(out, "(linux)") {
			t.Errorf("%s is taken for another system: %s", test.initiator, out)
		}
	}
}

// The 257th volume has an address that is not its number, and Windows does not see it.
func TestConnectHighLUN(t *testing.T) {
	c := newCLI(t)
	for _, test := range []struct {
		lun      uint16
		os, want string
	}{{255, "qemu", ":lab/255\n"}, {256, "qemu", ":lab/16640\n"}, {300, "qemu", ",lun=16684,"},
		{255, "windows", "Windows does not see"}} {
		c.backend.State.Volumes[0].LUN = test.lun
		out, errs, code := c.run(t.Context(), "connect", "csv1", "hv1", "--os", test.os)
		if code != exitDone || !strings.Contains(out, test.want) {
			t.Errorf("LUN %d, %s: exit %d, %s%s", test.lun, test.os, code, out, errs)
		}
	}
}

// Names that were stored before they were checked are one word for the shell, whatever they hold.
func TestShellWord(t *testing.T) {
	for _, word := range []string{"iqn.2026-01.x:y", "it's", `a "b" $(reboot) \n`, "a\nb\x1b[2J", "naïve", "\xff'"} {
		out, err := exec.Command("sh", "-c", "printf %s "+quote.Shell(word)).Output()
		if err != nil || string(out) != word {
			t.Errorf("%q became %q, %v", word, out, err)
		}
		if s := quote.Shell(word); quote.Printable(s) != s {
			t.Errorf("%q is printed raw: %q", word, s)
		}
	}
	for word, want := range map[string]string{"a'b’c": "'a''b’’c'", "a\nb": "(-join [char[]](97,10,98))"} {
		if got := quote.PowerShell(word); got != want {
			t.Errorf("%q became %s", word, got)
		}
	}
}

// No name reaches the terminal as anything but characters.
func TestNamesAreEscaped(t *testing.T) {
	c := newCLI(t)
	h := &c.backend.HostList[0]
	h.Initiators, h.CHAPUser, h.MutualUser = []string{"iqn.2026-01.x:a\x1b]0;title\a\tb"}, "u'; reboot\n", "m\u202eabc"
	c.backend.SessionList[0].Initiator = h.Initiators[0]
	c.backend.EventList[0].Text = "host added (" + h.Initiators[0] + ")"
	for _, command := range []string{"host list", "session list", "events", "connect csv1 hv1",
		"connect csv1 hv1 --os windows", "connect csv1 hv1 --os esxi", "connect csv1 hv1 --os qemu"} {
		out, errs, code := c.run(t.Context(), strings.Fields(command)...)
		if code != exitDone || strings.ContainsAny(out+errs, "\x1b\a\t\u202e") || strings.Contains(out, "reboot\n") {
			t.Errorf("%s: exit %d, %q", command, code, out+errs)
		}
	}
}
