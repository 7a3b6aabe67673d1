package cluster

import (
	"bytes"
	"errors"
	"io/fs"
	"log/slog"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"
	"uuid"

	"github.com/hashicorp/go-hclog"

	"github.com/twinsan/twinsan/server/cluster/seal"
)

func FuzzFrame(f *testing.F) {
	for _, body := range []string{"", "x", "a longer body"} {
		var b bytes.Buffer
		if err := writeFrame(&b, 1, []byte(body)); err != nil {
			f.Fatal(err)
		}
		f.Add(b.Bytes())
	}
	f.Add([]byte{0xff, 0xff, 0xff, 0xff, 1})
	f.Fuzz(func(t *testing.T, data []byte) {
		kind, body, err := readFrame(bytes.NewReader(data))
		if err != nil {
			return
		}
		var b bytes.Buffer
		if err := writeFrame(&b, kind, body); err != nil || !bytes.Equal(b.Bytes(), data[:b.Len()]) {
			t.Fatalf("frame changed: %v", err)
		}
	})
}

func FuzzToken(f *testing.F) {
	f.Add(newTokenParts([]byte("ca")).String())
	f.Add("tw1-")
	f.Fuzz(func(t *testing.T, s string) {
		p, err := parseToken(s)
		if err == nil && p.String() != strings.ToLower(strings.TrimSpace(s)) {
			t.Fatalf("%q is taken as %s", s, p)
		}
		if err != nil && !errors.Is(err, ErrToken) {
			t.Fatal(err)
		}
	})
}

func testIdentity() *Identity {
	return &Identity{Cluster: "lab", UUID: uuid.UUID{1}, Created: today, Target: "iqn.x", Node: 2, Name: "b",
		Role: RoleData, Addresses: Addresses{Sync: "h:1"}, CAKey: seal.Secret("s"), Fingerprint: seal.Secret("f")}
}

func FuzzIdentity(f *testing.F) {
	f.Add(must(marshalIdentity(testIdentity()))(f))
	f.Add([]byte(`{"version":1,"crc32c":"00000000","identity":{}}`))
	f.Fuzz(func(t *testing.T, b []byte) {
		id, err := unmarshalIdentity(b)
		if err != nil {
			return
		}
		again := must(marshalIdentity(id))(t)
		if _, err := unmarshalIdentity(again); err != nil {
			t.Fatal(err)
		}
	})
}

// Every wrong byte of the identity is noticed, or changes nothing.
func TestIdentityDamage(t *testing.T) {
	dir := t.TempDir()
	good := must(marshalIdentity(testIdentity()))(t)
	path := filepath.Join(dir, fileIdentity)
	if _, err := ReadIdentity(dir); !errors.Is(err, fs.ErrNotExist) {
		t.Errorf("empty directory: %v", err)
	}
	for i := range good {
		bad := slices.Clone(good)
		bad[i] ^= 0x10
		if err := os.WriteFile(path, bad, 0o600); err != nil {
			t.Fatal(err)
		}
		id, err := ReadIdentity(dir)
		if err == nil && !bytes.Equal(must(marshalIdentity(id))(t), good) {
			t.Fatalf("wrong byte %d is taken: %s", i, bad)
		}
		if err != nil && !strings.Contains(err.Error(), path) {
			t.Fatalf("error does not name the file: %v", err)
		}
	}
}

func TestJoinGate(t *testing.T) {
	var g joinGate
	for i := range joinBurst {
		if !g.enter(today) {
			t.Fatalf("attempt %d", i)
		}
		g.leave()
	}
	if g.enter(today.Add(joinEvery - 1)) {
		t.Error("beyond the burst")
	}
	if !g.enter(today.Add(joinEvery)) || g.enter(today.Add(joinEvery)) {
		t.Error("one more in each period")
	}
	g.leave()
	for range joinBurst {
		if !g.enter(today.Add(time.Hour)) {
			t.Error("the burst comes back")
		}
	}
	if g.enter(today.Add(2 * time.Hour)) {
		t.Error("too many at once")
	}
}

func TestRaftLog(t *testing.T) {
	var b bytes.Buffer
	l := newRaftLog(slog.New(slog.NewTextHandler(&b, &slog.HandlerOptions{Level: slog.LevelDebug})))
	l.Named("net").With("peer", 2).Error("failed", "error", errors.New("down"), "servers", hclog.Fmt("%d of %d", 1, 3))
	l.Debug("noise")
	l.Warn("again")
	l.Warn("again")
	out := b.String()
	for _, want := range []string{"level=WARN msg=failed peer=2 part=raft.net err=down servers=\"1 of 3\"",
		"level=INFO msg=again"} {
		if !strings.Contains(out, want) {
			t.Errorf("log has no %q:\n%s", want, out)
		}
	}
	if strings.Contains(out, "noise") || strings.Count(out, "again") != 1 {
		t.Errorf("too much:\n%s", out)
	}
}
