package api_test

import (
	"bytes"
	"context"
	"crypto/sha256"
	"crypto/tls"
	"errors"
	"io"
	"strings"
	"testing"
	"time"
	"uuid"

	"github.com/twinsan/twinsan/api"
	"github.com/twinsan/twinsan/api/apitest"
	"github.com/twinsan/twinsan/api/rest"
	"github.com/twinsan/twinsan/server"
	"github.com/twinsan/twinsan/server/remote"
)

// far is another cluster that takes everything.
type far struct {
	remote.Other
	standing remote.Standing
	offer    remote.Offer
	aim      remote.Aim
	stretch  remote.Stretch
	body     []byte
	most     int // how much of a stream it takes
}

func (f *far) Open(_ context.Context, o *remote.Offer) (*remote.Standing, error) {
	f.offer = *o
	return &f.standing, nil
}

func (f *far) Aim(_ context.Context, a *remote.Aim) (*remote.Standing, error) {
	f.aim = *a
	return &f.standing, nil
}

func (f *far) Write(_ context.Context, s *remote.Stretch, body io.Reader) (err error) {
	f.stretch = *s
	if f.most > 0 {
		_, err = io.ReadFull(body, make([]byte, f.most))
		return errors.Join(server.ErrRefused, err)
	}
	f.body, err = io.ReadAll(body)
	return err
}

// A cluster gets in with an access token, and believes only the one whose fingerprint it knows.
func TestDialCluster(t *testing.T) {
	ca, b := newAuthority(t), apitest.New()
	cert := ca.issue(t, "twinsan://uuid/node/1")
	cert.Certificate = append(cert.Certificate, ca.cert.Raw)
	s, err := api.Serve(api.Config{Backend: b, Address: "127.0.0.1:0", Web: rest.New,
		TLS: &tls.Config{Certificates: []tls.Certificate{*cert}, ClientCAs: ca.pool}})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(s.Close)
	taken := time.Date(2026, 12, 1, 8, 0, 0, 0, time.UTC)
	moment := remote.Moment{Name: "site-1", Taken: taken, Contents: []string{"x/1", "x/2"}}
	there := &far{standing: remote.Standing{Cluster: uuid.UUID{1}, ClusterName: "far", KnowsUs: true, Role: 3, Term: 4,
		Volumes: []string{"a", "b"}, Points: []remote.Moment{moment}, Next: &moment, Base: "site-0", Turn: 9,
		Done: []uint64{1, 2}}}
	b.Other = there
	token := func(name string, role server.AccountRole) string {
		text, _, err := b.CreateAccessToken(t.Context(), name, role, time.Hour)
		if err != nil {
			t.Fatal(err)
		}
		return text
	}
	dial := func(fingerprint [32]byte, token string) remote.Line {
		t.Helper()
		// The first address answers nobody.
		l, err := api.DialCluster(remote.Address{Addresses: []string{"127.0.0.1:1", s.Addr().String()},
			Fingerprint: fingerprint, Token: token})
		if err != nil {
			t.Fatal(err)
		}
		t.Cleanup(func() { l.Close() })
		return l
	}
	known, operator := sha256.Sum256(ca.cert.Raw), token("site1", server.RoleOperator)
	l := dial(known, operator)
	o := &remote.Offer{ID: uuid.UUID{7}, Cluster: uuid.UUID{8}, ClusterName: "near", Term: 3, Every: time.Minute, Keep: 5,
		Volumes: []remote.Properties{{Name: "a", Size: 4096, BlockBytes: 512, PhysicalBytes: 4096, Thick: true}}, Yield: true}
	got, err := l.Open(t.Context(), o)
	if err != nil || !bytes.Equal(l.CA(), ca.cert.Raw) {
		t.Fatalf("%v, CA %d bytes", err, len(l.CA()))
	}
	if got.Term != 4 || got.Role != 3 || !got.Points[0].Taken.Equal(taken) || got.Next.Contents[1] != "x/2" ||
		got.Done[1] != 2 || got.Turn != 9 || !got.KnowsUs || there.offer.Volumes[0] != o.Volumes[0] || !there.offer.Yield ||
		there.offer.Every != time.Minute {
		t.Errorf("%+v, %+v", got, there.offer)
	}
	if _, err := l.Aim(t.Context(), &remote.Aim{ID: o.ID, Term: 3, Turn: 8, Moment: moment, Sizes: []uint64{5}, Base: "site-0"}); err != nil ||
		there.aim.Sizes[0] != 5 || there.aim.Turn != 8 || there.aim.Moment.Contents[0] != "x/1" {
		t.Errorf("%v, %+v", err, there.aim)
	}
	body := bytes.Repeat([]byte("stream"), 200_000)
	if err := l.Write(t.Context(), &remote.Stretch{ID: o.ID, Turn: 9, Member: 1}, bytes.NewReader(body)); err != nil ||
		!bytes.Equal(there.body, body) || there.stretch.Member != 1 || there.stretch.Turn != 9 {
		t.Errorf("%v, %d bytes for %+v", err, len(there.body), there.stretch)
	}
	there.most = 100_000
	if err := l.Write(t.Context(), &remote.Stretch{ID: o.ID}, endless{}); !errors.Is(err, server.ErrRefused) {
		t.Errorf("a stream that was refused: %v", err)
	}
	for what, bad := range map[string]remote.Line{
		"fingerprint": dial([32]byte{1}, operator), "token": dial(known, "twa-x"),
		"take": dial(known, token("looks", server.RoleViewer)),
	} {
		if _, err := bad.Open(t.Context(), o); err == nil || !strings.Contains(err.Error(), what) {
			t.Errorf("%s: %v", what, err)
		}
	}
}

type endless struct{}

func (endless) Read(b []byte) (int, error) { return len(b), nil }
