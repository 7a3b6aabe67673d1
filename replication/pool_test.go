package replication

import (
	"context"

	"github.com/twinsan/twinsan/vol"
)

// wrappedPool puts a double around each copy of a pool.
type wrappedPool struct {
	Pool
	wrap func(Copy) Copy
}

func (p wrappedPool) Copy(id vol.ID) Copy {
	if c := p.Pool.Copy(id); c != nil {
		return p.wrap(c)
	}
	return nil
}

func (p wrappedPool) CreateCopy(ctx context.Context, id vol.ID, blocks uint64, replica ReplicaID) (Copy, error) {
	c, err := p.Pool.CreateCopy(ctx, id, blocks, replica)
	if err != nil {
		return nil, err
	}
	return p.wrap(c), nil
}

// wrapPool wraps the pool of one node. It is called before that node starts.
func (b *bench) wrapPool(node NodeID, wrap func(Pool) Pool) {
	b.wrap = func(id NodeID, p Pool) Pool {
		if id != node {
			return p
		}
		return wrap(p)
	}
}
