package setup

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/twinsan/twinsan/server/cluster"
	"github.com/twinsan/twinsan/server/config"
)

// IdentityFile in the data directory says that this machine is a node.
const IdentityFile = "cluster.json"

// InitOptions describe a new cluster.
type InitOptions struct {
	Cluster string // its name
	Wipe    bool   // format devices that hold data
}

// Tokens are made with a cluster, so that the next nodes can join at once.
type Tokens struct {
	Data, Witness string // empty: none were made
	Expires       time.Time
}

// JoinOptions say which cluster to join.
type JoinOptions struct {
	Address string // management address of any data node
	Token   string
	Witness bool
	Wipe    bool
}

// Init makes a cluster with this machine as its first node, and formats its devices. Nothing runs afterwards. It
// refuses a machine that is a node already, and devices that hold data, unless Wipe. After a failure it may be
// repeated, also with other arguments.
func Init(ctx context.Context, c *config.Config, o InitOptions) (*Tokens, error) {
	tokens := &Tokens{}
	s := enrolment{config: c, wipe: o.Wipe, cluster: o.Cluster}
	s.enrol = func() error {
		r, err := cluster.Bootstrap(ctx, c.DataDir, cluster.InitConfig{Name: o.Cluster, NodeName: c.Name,
			Addresses: c.Addresses()})
		if err == nil {
			tokens = &Tokens{r.DataToken, r.WitnessToken, r.TokensExpire}
		}
		return err
	}
	err := s.run(ctx) // sets tokens, so it is a statement of its own
	return tokens, err
}

// Join makes this machine a node of an existing cluster, like Init. Once the cluster has accepted the node, a repeated
// call needs the same name, but no token.
func Join(ctx context.Context, c *config.Config, o JoinOptions) error {
	role := cluster.RoleData
	if o.Witness {
		role = cluster.RoleWitness
	}
	s := enrolment{config: c, wipe: o.Wipe, witness: o.Witness}
	s.enrol = func() error {
		err := cluster.JoinCluster(ctx, c.DataDir, cluster.JoinConfig{Addr: o.Address, Token: o.Token, NodeName: c.Name,
			Role: role, Addresses: c.Addresses()})
		if errors.Is(err, cluster.ErrExists) {
			return fmt.Errorf("%w\n  choose another name or address. If that node is lost for good, remove it first, "+
				"on another node: twinsan node remove NODE --lost", err)
		}
		return err
	}
	return s.run(ctx)
}
