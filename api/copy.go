package api

import (
	"context"
	"fmt"
	"io"
	"time"
	"uuid"

	"google.golang.org/grpc"
	"google.golang.org/protobuf/types/known/durationpb"

	v1 "github.com/twinsan/twinsan/api/v1"
	"github.com/twinsan/twinsan/server"
	"github.com/twinsan/twinsan/server/remote"
)

// copyService answers other clusters that have copies of their volumes here.
type copyService struct {
	v1.UnimplementedCopiesServer
	backend Backend
}

func relationID(text string) (uuid.UUID, error) {
	id, err := uuid.Parse(text)
	if err != nil {
		return id, fmt.Errorf("%w: %q names no replication", server.ErrInvalid, text)
	}
	return id, nil
}

func momentMessage(m *remote.Moment) *v1.CopyMoment {
	if m == nil {
		return nil
	}
	return &v1.CopyMoment{Name: m.Name, Taken: stamp(m.Taken), Contents: m.Contents}
}

func momentOf(m *v1.CopyMoment) *remote.Moment {
	if m == nil {
		return nil
	}
	return &remote.Moment{Name: m.GetName(), Taken: Time(m.GetTaken()), Contents: m.GetContents()}
}

// stands answers with the standing of a relation, or an error.
func stands(s *remote.Standing, err error) (*v1.CopyStanding, error) {
	if err != nil {
		return nil, err
	}
	return &v1.CopyStanding{ClusterUuid: s.Cluster.String(), Cluster: s.ClusterName, KnowsUs: s.KnowsUs,
			Role: v1.ReplicationRole(s.Role), Term: s.Term, Since: stamp(s.Since), Volumes: s.Volumes,
			Points: each(s.Points, momentMessage), Next: momentMessage(s.Next), Base: s.Base, Turn: s.Turn,
			Done: s.Done},
		nil
}

func copyStands(m *v1.CopyStanding, err error) (*remote.Standing, error) {
	if err != nil {
		return nil, answered(err)
	}
	id, err := uuid.Parse(m.GetClusterUuid())
	if err != nil {
		return nil, fmt.Errorf("the other cluster has no UUID: %w", err)
	}
	s := &remote.Standing{Cluster: id, ClusterName: m.GetCluster(), KnowsUs: m.GetKnowsUs(),
		Role: remote.Role(m.GetRole()), Term: m.GetTerm(), Since: Time(m.GetSince()), Volumes: m.GetVolumes(),
		Next: momentOf(m.GetNext()), Base: m.GetBase(), Turn: m.GetTurn(), Done: m.GetDone()}
	for _, p := range m.GetPoints() {
		s.Points = append(s.Points, *momentOf(p))
	}
	return s, nil
}

func (s *copyService) OpenCopy(ctx context.Context, r *v1.OpenCopyRequest) (*v1.CopyStanding, error) {
	id, err := relationID(r.GetId())
	if err != nil {
		return nil, err
	}
	from, err := uuid.Parse(r.GetClusterUuid())
	if err != nil {
		return nil, fmt.Errorf("%w: the cluster that asks has no UUID", server.ErrInvalid)
	}
	o := &remote.Offer{ID: id, Cluster: from, ClusterName: printable(r.GetCluster()), Term: r.GetTerm(),
		Every: r.GetEvery().AsDuration(), Keep: r.GetKeep(), Paused: r.GetPaused(), Yield: r.GetYield(),
		Look: r.GetLook()}
	for _, v := range r.GetVolumes() {
		o.Volumes = append(o.Volumes, remote.Properties{Name: v.GetName(), Size: v.GetSizeBytes(),
			BlockBytes: v.GetLogicalBlockBytes(), PhysicalBytes: v.GetPhysicalBlockBytes(), Thick: v.GetThick(),
			NoDedup: v.GetNoDedup(), NoCompress: v.GetNoCompress()})
	}
	return stands(s.backend.Copies().Open(ctx, o))
}

func (s *copyService) AimCopy(ctx context.Context, r *v1.AimCopyRequest) (*v1.CopyStanding, error) {
	id, err := relationID(r.GetId())
	if err != nil {
		return nil, err
	}
	if r.GetMoment() == nil {
		return nil, fmt.Errorf("%w: no moment is named", server.ErrInvalid)
	}
	return stands(s.backend.Copies().Aim(ctx, &remote.Aim{ID: id, Term: r.GetTerm(), Turn: r.GetTurn(),
		Moment: *momentOf(r.GetMoment()), Sizes: r.GetSizes(), Base: r.GetBase()}))
}

func (s *copyService) WriteCopy(stream grpc.ClientStreamingServer[v1.WriteCopyRequest, v1.WriteCopyResponse]) error {
	first, err := stream.Recv()
	if err != nil {
		return err
	}
	id, err := relationID(first.GetId())
	if err != nil {
		return err
	}
	body := &received{next: stream.Recv, data: first.GetData()}
	if err := s.backend.Copies().Write(stream.Context(), &remote.Stretch{ID: id, Turn: first.GetTurn(),
		Member: int(first.GetMember())}, body); err != nil {
		return err
	}
	return stream.SendAndClose(&v1.WriteCopyResponse{})
}

// received reads the data of a call.
type received struct {
	next func() (*v1.WriteCopyRequest, error)
	data []byte
}

// Read implements io.Reader.
func (r *received) Read(b []byte) (int, error) {
	for len(r.data) == 0 {
		m, err := r.next()
		if err != nil {
			return 0, err
		}
		r.data = m.GetData()
	}
	n := copy(b, r.data)
	r.data = r.data[n:]
	return n, nil
}

func (s *copyService) CompleteCopy(ctx context.Context, r *v1.CompleteCopyRequest) (*v1.CopyStanding, error) {
	id, err := relationID(r.GetId())
	if err != nil {
		return nil, err
	}
	return stands(s.backend.Copies().Complete(ctx, id, r.GetTurn()))
}

func (s *copyService) TakeOverCopy(ctx context.Context, r *v1.TakeOverCopyRequest) (*v1.CopyStanding, error) {
	id, err := relationID(r.GetId())
	if err != nil {
		return nil, err
	}
	return stands(s.backend.Copies().TakeOver(ctx, id, r.GetTerm()))
}

// copies calls the copyService of another cluster. It implements remote.Other.
type copies struct{ client v1.CopiesClient }

const (
	// callMax bounds calls that do not carry content, and the time in which a call with content makes no progress.
	// Rolling back a large volume takes the longest.
	callMax = 5 * time.Minute
	// openMax bounds calls that only look or record something. A node without quorum does not answer them.
	openMax = 30 * time.Second
)

var errStalled = fmt.Errorf("the other cluster has taken no data for %s", callMax)

// Open implements remote.Other.
func (c *copies) Open(ctx context.Context, o *remote.Offer) (*remote.Standing, error) {
	most := openMax
	if o.Yield { // a snapshot is taken
		most = callMax
	}
	ctx, cancel := context.WithTimeout(ctx, most)
	defer cancel()
	return copyStands(c.client.OpenCopy(ctx, &v1.OpenCopyRequest{Id: o.ID.String(), ClusterUuid: o.Cluster.String(),
		Cluster: o.ClusterName, Term: o.Term, Every: durationpb.New(o.Every), Keep: o.Keep, Paused: o.Paused,
		Yield: o.Yield, Look: o.Look, Volumes: each(o.Volumes, func(v *remote.Properties) *v1.CopyProperties {
			return &v1.CopyProperties{Name: v.Name, SizeBytes: v.Size, LogicalBlockBytes: v.BlockBytes,
				PhysicalBlockBytes: v.PhysicalBytes, Thick: v.Thick, NoDedup: v.NoDedup, NoCompress: v.NoCompress}
		})}))
}

// Aim implements remote.Other.
func (c *copies) Aim(ctx context.Context, a *remote.Aim) (*remote.Standing, error) {
	ctx, cancel := context.WithTimeout(ctx, callMax)
	defer cancel()
	return copyStands(c.client.AimCopy(ctx, &v1.AimCopyRequest{Id: a.ID.String(), Term: a.Term, Turn: a.Turn,
		Moment: momentMessage(&a.Moment), Sizes: a.Sizes, Base: a.Base}))
}

// writeBytes is how much one message carries.
const writeBytes = 256 << 10

// Write implements remote.Other.
func (c *copies) Write(ctx context.Context, s *remote.Stretch, body io.Reader) error {
	ctx, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)
	stalled := time.AfterFunc(callMax, func() { cancel(errStalled) })
	defer stalled.Stop()
	err := c.write(ctx, s, body, stalled)
	if err != nil && context.Cause(ctx) == errStalled {
		return errStalled
	}
	return err
}

// write is Write. It sets stalled back with each message that the other cluster takes.
func (c *copies) write(ctx context.Context, s *remote.Stretch, body io.Reader, stalled *time.Timer) error {
	call, err := c.client.WriteCopy(ctx)
	if err != nil {
		return answered(err)
	}
	m := &v1.WriteCopyRequest{Id: s.ID.String(), Turn: s.Turn, Member: uint32(s.Member)}
	buf := make([]byte, writeBytes)
	for {
		stalled.Stop() // the source and its rate may take as long as they want
		n, err := io.ReadFull(body, buf)
		stalled.Reset(callMax)
		if err != nil && err != io.EOF && err != io.ErrUnexpectedEOF {
			return err
		}
		m.Data = buf[:n]
		if sent := call.Send(m); sent != nil || err != nil { // after io.EOF the answer says why the call has ended
			if sent != nil && sent != io.EOF {
				return answered(sent)
			}
			_, err := call.CloseAndRecv()
			return answered(err)
		}
		m = &v1.WriteCopyRequest{}
	}
}

// Complete implements remote.Other.
func (c *copies) Complete(ctx context.Context, id uuid.UUID, turn uint64) (*remote.Standing, error) {
	ctx, cancel := context.WithTimeout(ctx, callMax)
	defer cancel()
	return copyStands(c.client.CompleteCopy(ctx, &v1.CompleteCopyRequest{Id: id.String(), Turn: turn}))
}

// TakeOver implements remote.Other.
func (c *copies) TakeOver(ctx context.Context, id uuid.UUID, term uint64) (*remote.Standing, error) {
	ctx, cancel := context.WithTimeout(ctx, callMax)
	defer cancel()
	return copyStands(c.client.TakeOverCopy(ctx, &v1.TakeOverCopyRequest{Id: id.String(), Term: term}))
}
