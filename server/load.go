package server

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"time"
	"uuid"

	"github.com/twinsan/twinsan/lsfs"
	"github.com/twinsan/twinsan/server/cluster"
	"github.com/twinsan/twinsan/server/load"
	"github.com/twinsan/twinsan/server/status"
)

const (
	// loadEvery is how often a node looks at its load when nobody asks for it.
	loadEvery = time.Minute
	// loadSaveEvery bounds the part of the history that a crash loses.
	loadSaveEvery = 30 * time.Minute
)

func fill(r *lsfs.Room) load.Fill { return load.Fill{Live: bytesOf(r.Live), Usable: bytesOf(r.Usable)} }

// readLoad reads the history before anything can fail that lets the node close: Close writes it.
func (n *Node) readLoad() {
	if err := n.load.Read(n.config.DataDir); err != nil {
		n.log.Warn("the history of the load begins anew", "err", err)
	}
}

// recordLoad keeps the history of what hosts ask of this node.
func (n *Node) recordLoad() {
	n.work(loadEvery, func(context.Context) {
		if parts := n.serving.Load(); parts != nil {
			room := n.store.Room()
			n.load.Look(parts.scsi.Stats(), fill(&room), time.Now())
		}
	})
	n.work(loadSaveEvery, func(context.Context) { n.saveLoad() })
}

func (n *Node) saveLoad() {
	if err := n.load.Write(n.config.DataDir); err != nil {
		n.log.Warn("the history of the load was not written", "err", err)
	}
}

// errNoHistory says that a node has run for less than a minute.
var errNoHistory = errors.New("it has no history yet: the first point comes after a minute")

// History returns what hosts have asked of all nodes in the last 24 hours, or with nodeOnly of this one; for a volume,
// if one is named. It also returns the nodes whose part is missing, and why. It needs no quorum.
func (n *Node) History(ctx context.Context, volume string, nodeOnly bool) ([]load.Point, []status.Unreachable, error) {
	state, id := n.Known(), uuid.UUID{}
	if volume != "" {
		v, err := volumeIn(state, volume)
		if err != nil {
			return nil, nil, err
		}
		id = v.UUID
	}
	own := n.load.History(id, time.Now())
	if nodeOnly {
		return own, nil, nil
	}
	var mu sync.Mutex
	var group sync.WaitGroup
	var missing []status.Unreachable
	var all [][]load.Point
	add := func(name string, points []load.Point, err error) {
		mu.Lock()
		defer mu.Unlock()
		if err == nil && len(points) == 0 {
			err = errNoHistory
		}
		if err != nil {
			missing = append(missing, status.Unreachable{Node: name, Error: err.Error()})
		}
		all = append(all, points)
	}
	ctx, cancel := context.WithTimeout(ctx, status.ReportMax)
	defer cancel()
	peers := n.peers.Load()
	for _, x := range state.Nodes {
		switch {
		case x.Role != cluster.RoleData:
		case x.ID == n.id.Node:
			add(x.Name, own, nil)
		case peers == nil:
			add(x.Name, nil, fmt.Errorf("its API is not known"))
		default:
			group.Go(func() {
				points, err := (*peers).History(ctx, x.ID, n.AddressOf(x), volume)
				add(x.Name, points, err)
			})
		}
	}
	group.Wait()
	return load.Sum(all...), missing, nil
}
