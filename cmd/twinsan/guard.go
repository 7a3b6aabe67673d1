package main

import (
	"context"
	"fmt"
	"slices"

	"github.com/twinsan/twinsan/api"
	v1 "github.com/twinsan/twinsan/api/v1"
)

// ask shows an effect to a person and asks for a confirmation. Without a terminal it does not ask: scripts that use
// these verbs never had to answer.
func (a *app) ask(k confirmation, effect string) error {
	return a.askAbout(k, func() (string, error) { return effect, nil })
}

// askAbout is like ask, for an effect that takes API calls to find. It makes them only if there is a person to ask.
func (a *app) askAbout(k confirmation, find func() (effect string, err error)) error {
	if k.yes || !a.terminal() {
		return nil
	}
	effect, err := find()
	if err != nil || effect == "" {
		return err
	}
	return a.confirm(k, effect)
}

// loggedIn names those of the given hosts that are logged in, and so would lose a disk that they may be using.
func loggedIn(ctx context.Context, client *api.Client, volume string, hosts []string) (string, error) {
	r, err := client.Hosts.ListHosts(ctx, &v1.ListHostsRequest{})
	if err != nil {
		return "", err
	}
	effect := ""
	for _, h := range r.Hosts {
		if slices.Contains(hosts, h.Name) && slices.Contains(h.Volumes, volume) && len(h.Paths) > 0 {
			effect += fmt.Sprintf("Host %s loses volume %s, and is logged in to node %s: unmount it there first.\n",
				h.Name, volume, list(h.Paths))
		}
	}
	return effect, nil
}

// farBeyond is how many times larger than a pool a volume may be before that is worth a question. Thin volumes usually
// promise more than there is; this much is mostly a typing error.
const farBeyond = 4

// promise returns a warning if a volume promises far more than the smallest pool of its nodes can hold. Without
// replicas it looks at all nodes.
func promise(ctx context.Context, client *api.Client, p *printer, name string, size uint64,
	replicas []*v1.Replica) (string, error) {
	r, err := client.Nodes.ListNodes(ctx, &v1.ListNodesRequest{})
	if err != nil {
		return "", err
	}
	smallest := uint64(0)
	for _, n := range r.Nodes {
		here := len(replicas) == 0 || slices.ContainsFunc(replicas, func(x *v1.Replica) bool {
			return x.Node == n.Name
		})
		if usable := n.GetPool().GetUsableBytes(); here && usable > 0 && (smallest == 0 || usable < smallest) {
			smallest = usable
		}
	}
	if smallest == 0 || size/farBeyond <= smallest {
		return "", nil
	}
	return fmt.Sprintf("Volume %s promises %s to its hosts, but the pool of a node that holds it has %s: writes fail "+
		"when that pool is full.",
		name, p.size(size), p.size(smallest)), nil
}
