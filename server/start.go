package server

import (
	"net"

	"github.com/twinsan/twinsan/replication"
	"github.com/twinsan/twinsan/server/cluster"
	"github.com/twinsan/twinsan/server/iscsi"
	"github.com/twinsan/twinsan/server/pool"
	"github.com/twinsan/twinsan/server/scsi"
	"github.com/twinsan/twinsan/server/status"
	"github.com/twinsan/twinsan/vol"
)

// start makes the serving parts. The caller holds mu, and calls start once, after the cluster is ready.
func (n *Node) start(s *cluster.State) (*serving, error) {
	self := n.cluster.Self()
	key, err := n.cluster.FingerprintKey()
	if err != nil {
		return nil, err
	}
	out := &serving{}
	out.replication = replication.NewNode(replication.Config{
		Self: self, Incarnation: n.cluster.Incarnation(), Pool: replication.Local(n.store), Key: key,
		Control: n.cluster, Transport: n.cluster, Logger: n.log, Event: n.journal.reportNumbers, Fatal: n.storeFailed,
		Flush: func() {
			if s := n.serving.Load(); s != nil {
				s.target.Send()
			}
		},
		DropSessions: n.dropSessions, Devices: n.deviceUse, Probe: n.probeLog,
		Notebook: pool.MissedLog{Dir: n.config.DataDir},
	})
	n.store.SetDonor(out.replication.Intact, out.replication.Spots)
	out.scsi = scsi.New(scsi.Config{Backend: out.replication, NodePort: uint16(self), PortGroup: uint16(self),
		TargetName: n.id.Target, Logger: n.log})
	out.target, err = iscsi.New(iscsi.Config{
		TargetName: n.id.Target, PortGroup: uint16(self), Listen: n.config.ISCSI.Portals,
		Device: out.scsi, Directory: n.directory(), AwaitAborted: out.replication.SettleForwards, Logger: n.log,
		Available: func() bool { return n.ending.reason.Load() == nil },
		Listening: func(address string, err error) { n.Listening(status.ServiceISCSI, address, err) },
		Event:     newLoginWatch(n.journal.report, n.id.Name).event,
	})
	if err != nil {
		out.scsi.Close()
		out.replication.Close()
		return nil, err
	}
	out.scsi.SetHooks(scsi.Hooks{Send: out.target.Send, AbortWaiting: out.target.AbortWaiting,
		DropSessions: out.target.DropSessions})
	n.serving.Store(out)
	return out, nil
}

// onData hands a connection of another data node to replication. Before replication runs, it closes the connection; the
// other side tries again.
func (n *Node) onData(peer replication.NodeID, c net.Conn) {
	if s := n.serving.Load(); s != nil {
		s.replication.Accept(peer, c)
		return
	}
	c.Close()
}

// directory tells the target of this node which initiators may log in.
func (n *Node) directory() directory { return directory{n.cluster, n.serving.Load, n.log} }

// dropSessions closes the sessions of all initiators that see a volume. For volume 0 it closes all sessions.
func (n *Node) dropSessions(id vol.ID, reason string) {
	if s := n.serving.Load(); s != nil {
		s.dropSessions(n.cluster.State(), id, reason)
	}
}
