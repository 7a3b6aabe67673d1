package sim

import (
	"slices"
	"syscall"
	"time"

	"github.com/twinsan/twinsan/replication"
)

// wall is a firewall that refuses packets of one node to another, whose process lives and serves
// hosts on another network. To the refused node it looks like a dead process; the other node hears
// nothing.
type wall struct {
	from, to replication.NodeID
	all      bool // all ports: also answers on connections that the other node has opened
	quiet    bool // by ICMP, which does not end an open connection; else by a reset
}

// refuses reports whether from is refused when it dials to. Called with the network's mutex.
func (n *network) refuses(from, to replication.NodeID) bool {
	return slices.ContainsFunc(n.walls, func(x *wall) bool { return x.from == from && x.to == to })
}

// swallows reports whether answers of to do not reach from. Called with the network's mutex.
func (n *network) swallows(from, to replication.NodeID) bool {
	return slices.ContainsFunc(n.walls, func(x *wall) bool { return x.all && x.from == to && x.to == from })
}

// walled reports whether a firewall stands between a node and another one. Called with the network's mutex.
func (n *network) walled(id replication.NodeID) bool {
	return slices.ContainsFunc(n.walls, func(x *wall) bool { return x.from == id || x.to == id })
}

// raise puts a firewall up.
func (n *network) raise(x *wall) {
	n.mu.Lock()
	defer n.mu.Unlock()
	n.walls = append(n.walls, x)
	for _, c := range n.conns {
		for i, e := range c.ends {
			// e sends to the node with the wall: to its port, or as an answer on a connection that
			// this node has opened.
			if other := c.ends[1-i]; e.p.id == x.from && other.p.id == x.to && (i == 0 || x.all) {
				n.reject(e, other, x.quiet)
			}
		}
	}
}

// reject ends a connection whose packets are refused one way. Called with the network's mutex.
func (n *network) reject(sender, receiver *end, quiet bool) {
	over := func(e *end) {
		time.AfterFunc(patience, func() {
			n.mu.Lock()
			defer n.mu.Unlock()
			e.finish(syscall.ETIMEDOUT)
		})
	}
	sender.out.stalled = time.Now().Add(time.Hour)
	over(receiver)
	if quiet {
		over(sender)
	} else {
		sender.finish(syscall.ECONNRESET)
		receiver.orphan = sender
	}
}

// answerOrphan resets an end that has sent to a socket which a firewall has closed. The kernel over there answers so
// (RFC 9293, 3.5.2), and its answer arrives once the way is free. Called with the network's mutex.
func (n *network) answerOrphan(e *end) {
	if e.orphan == nil {
		return
	}
	if here, there := e.p.id, e.orphan.p.id; n.refuses(there, here) || n.refuses(here, there) ||
		!n.data.both(here, there) {
		return
	}
	e.orphan = nil
	time.AfterFunc(2*n.delay, func() {
		n.mu.Lock()
		defer n.mu.Unlock()
		e.finish(syscall.ECONNRESET)
	})
}

func (n *network) lower(x *wall) {
	n.mu.Lock()
	defer n.mu.Unlock()
	n.walls = slices.DeleteFunc(n.walls, func(o *wall) bool { return o == x })
}

// faultWalls puts firewalls up. raft says whether they refuse its messages as well.
func (w *world) faultWalls(raft bool, list ...*wall) (heal func(), after time.Duration) {
	var cuts []cutLink
	for _, x := range list {
		w.note("wall", uint64(x.from), uint64(x.to), b2u(x.all), b2u(x.quiet), b2u(raft))
		if raft {
			cuts = append(cuts, cutLink{x.from, x.to, true}, cutLink{witness, x.to, true})
		}
		w.net.raise(x)
	}
	control := func(by int) {
		for _, l := range cuts {
			w.court.cut(l.from, l.to, by)
		}
	}
	control(1)
	return func() {
		control(-1)
		for _, x := range list {
			w.net.lower(x)
			w.touch(time.Now(), x.from, x.to)
		}
		w.note("walls-down", uint64(len(list)))
		w.stir()
	}, w.span(25 * time.Second)
}

// anyWalls puts up one wall between two nodes, or one on each side.
func (w *world) anyWalls() (func(), time.Duration) {
	link := w.anyPair(false, false)[0]
	r := w.faultRandom
	x := &wall{from: link.from, to: link.to, all: r.chance(0.5), quiet: r.chance(0.4)}
	list := []*wall{x}
	if r.chance(0.3) {
		list = append(list, &wall{from: x.to, to: x.from, all: x.all, quiet: x.quiet})
	}
	return w.faultWalls(r.chance(0.6), list...)
}

// report has the watcher of the process tell the other nodes that it has ended (L5), while the news
// is of use.
func (p *process) report() {
	p.mu.Lock()
	node, inc := p.node, p.inc
	p.mu.Unlock()
	if node == nil || p.w.unwatched {
		return
	}
	for id := replication.NodeID(1); int(id) <= p.w.nodes; id++ {
		if id == p.id {
			continue
		}
		p.w.group.Go(func() {
			for end := time.Now().Add(p.w.timing.Grace); time.Now().Before(end) && !p.w.over(); {
				time.Sleep(p.w.netRandom.between(p.w.net.delay, p.w.net.delay*6) + p.w.lateWord)
				p.w.net.mu.Lock()
				reach := p.w.net.data.both(p.id, id) && !p.w.net.refuses(p.id, id) && !p.w.net.swallows(p.id, id)
				p.w.net.mu.Unlock()
				if q, _ := p.w.processAt(id); reach && q != nil && !q.isPaused() {
					if n, ok := q.isServing(); ok {
						n.Ended(p.id, inc)
						return
					}
				}
				time.Sleep(100 * time.Millisecond)
			}
		})
	}
}
