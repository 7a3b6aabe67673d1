package state

import (
	"slices"
	"time"
	"uuid"

	"github.com/twinsan/twinsan/server/cluster/seal"
)

const (
	maxRemotes = 8
	// maxAddresses is how many addresses another cluster may have.
	maxAddresses = 16
	// maxWindows is how many times of day may have a rate of their own.
	maxWindows = 16
)

// Remote is another twinsan cluster, as this one knows it.
type Remote struct {
	Name string
	// Cluster and ClusterName are what the other cluster calls itself.
	Cluster     uuid.UUID
	ClusterName string
	Addresses   []string // HOST:PORT, of the API of its data nodes
	// CA is the certificate of the other cluster's CA, DER. Only nodes with a certificate from there are believed.
	CA    []byte
	Token seal.Secret // an access token of the other cluster
	// Rate is how many bytes a second may be sent there; 0: as many as the line takes. Windows are times of day with
	// other rates; the first one that fits counts.
	Rate    uint64
	Windows []RateWindow
	Created time.Time
	By      string // the caller that added it; see cluster.WithCaller
}

func (r *Remote) walk(c *codec) {
	c.text(&r.Name)
	c.raw(r.Cluster[:])
	c.text(&r.ClusterName)
	c.list(&r.Addresses, (*codec).text)
	c.blob(&r.CA)
	c.blob(&r.Token)
	c.u64(&r.Rate)
	c.list(&r.Windows, func(c *codec, w *RateWindow) { w.walk(c) })
	c.time(&r.Created)
	c.text(&r.By)
}

// RateWindow is a rate for a time of day. From and To are minutes of the day, local time; a window may contain
// midnight.
type RateWindow struct {
	From, To uint16
	Rate     uint64 // bytes a second; 0: no limit
}

func (w *RateWindow) walk(c *codec) {
	c.u16(&w.From)
	c.u16(&w.To)
	c.u64(&w.Rate)
}

// RateAt returns how many bytes a second may be sent to the other cluster at a time; 0: there is no limit.
func (r *Remote) RateAt(now time.Time) uint64 {
	minute := uint16(now.Hour()*60 + now.Minute())
	for _, w := range r.Windows {
		if w.From <= w.To && w.From <= minute && minute < w.To || w.To < w.From && (w.From <= minute || minute < w.To) {
			return w.Rate
		}
	}
	return r.Rate
}

// Remote returns another cluster by its name, or nil.
func (s *State) Remote(name string) *Remote {
	return s.remote(func(r *Remote) bool { return r.Name == name })
}

// RemoteCluster returns another cluster by its UUID, or nil.
func (s *State) RemoteCluster(id uuid.UUID) *Remote {
	return s.remote(func(r *Remote) bool { return r.Cluster == id })
}

// OtherCluster names the other cluster of a relation as this one knows it; if it does not, as it calls itself.
func (s *State) OtherCluster(r *Relation) string {
	if known := s.RemoteCluster(r.Cluster); known != nil {
		return known.Name
	}
	return r.ClusterName
}

func (s *State) remote(is func(*Remote) bool) *Remote {
	if i := slices.IndexFunc(s.Remotes, is); i >= 0 {
		return s.Remotes[i]
	}
	return nil
}
