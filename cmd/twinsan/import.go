package main

import (
	"context"
	"crypto/sha256"
	"encoding/hex"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"time"
	"uuid"

	"github.com/spf13/cobra"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/twinsan/twinsan/api"
	v1 "github.com/twinsan/twinsan/api/v1"
	"github.com/twinsan/twinsan/image"
	"github.com/twinsan/twinsan/stream"
	"github.com/twinsan/twinsan/vol"
)

// importer is one "volume import".
type importer struct {
	a      volumeCommands
	name   string
	files  []string
	format string
	goOn   bool
	begun  bool // the volume is made, or the node lets this import go on with it
	spec   v1.CreateVolumeRequest
	// volume is its name at first, and then its UUID: somebody may delete it, and begin the same import anew.
	volume string
	// recorded: the cluster has recorded that the volume is being filled. Clusters of older feature levels do not.
	recorded bool
	// filling names the contents of all files, so that --continue can only go on with the same ones.
	filling string
	bucket  bucketFlags
}

func (a volumeCommands) importFiles() *cobra.Command {
	x := &importer{a: a}
	c := &cobra.Command{
		Use:   "import NAME [FILE ...]",
		Short: "Make a volume from an image or an export",
		Long: `Make a volume with the content of a file, or of standard input.
The content of the file shows its format: an export (tws), raw, qcow2, VMDK, VHDX or
VHD; the last three need qemu-img. Only the data in it travels.

Several files are an export and the differences after it, oldest first. A file may
be an export in a bucket: s3://BUCKET/PATH.

No host sees the volume until it is mapped. An import that was interrupted goes on
with --continue; several files are written again from the first one on.`,
		Example: `  twinsan volume import web disk.qcow2
  twinsan volume import data friday.tws saturday.tws
  twinsan volume import data < friday.tws
  twinsan volume import data s3://BUCKET/exports/friday --endpoint https://s3.example.org \
    --access-key ID --secret-key-file /root/s3`,
		Args: func(c *cobra.Command, args []string) error {
			if len(args) > 1 {
				return nil
			}
			return arguments("NAME")(c, args)
		},
		RunE: func(c *cobra.Command, args []string) error {
			x.name, x.volume, x.files = args[0], args[0], args[1:]
			if len(x.files) == 0 {
				if a.terminal() {
					return usage("no file is named, and nothing comes from standard input\n  usage: %s", c.UseLine())
				}
				x.files = []string{""}
			}
			return a.stream(c.Context(), x.run)
		},
	}
	c.Flags().StringVar(&x.format, "format", "",
		"tws, raw, qcow2, vmdk, vhdx or vhd, if the content of the file misleads")
	c.Flags().BoolVar(&x.goOn, "continue", false, "go on with an interrupted import of the same files")
	c.Flags().Uint32Var(&x.spec.Copies, "copies", 0, "on how many nodes: 1 to 3 (default 2)")
	c.Flags().BoolVar(&x.spec.NoDedup, "no-dedup", false, "do not look for duplicates")
	c.Flags().BoolVar(&x.spec.NoCompress, "no-compress", false, "do not compress")
	x.bucket.add(c)
	return c
}

func (x *importer) run(ctx context.Context, client *api.Client) error {
	first, err := x.open(ctx, x.files[0])
	if err != nil {
		return err
	}
	if err := x.identify(ctx, first); err != nil {
		first.close()
		return err
	}
	content := ""
	for i, path := range x.files {
		source := first
		if i > 0 {
			source, err = x.open(ctx, path)
		}
		if err == nil {
			err = x.one(ctx, client, source, i, &content)
			source.close()
			if err != nil && i > 0 {
				err = fmt.Errorf("%s: %w", path, err)
			}
		}
		if err != nil {
			if x.incomplete(ctx, client, err) {
				err = fmt.Errorf("%w\n  volume %s is incomplete: go on with --continue, or delete it", err, x.name)
			}
			return err
		}
	}
	v, err := client.Volumes.GetVolume(ctx, &v1.GetVolumeRequest{Name: x.volume})
	if err != nil {
		return err
	}
	if err := x.a.printVolume(v); err != nil {
		return err
	}
	x.a.next("twinsan volume map %s --host HOST", v.Name)
	return nil
}

// identify fills x.filling.
func (x *importer) identify(ctx context.Context, first imported) error {
	all := sha256.New()
	fmt.Fprintln(all, first.name())
	for _, path := range x.files[1:] {
		source, err := x.open(ctx, path)
		if err != nil {
			return fmt.Errorf("%s: %w", path, err)
		}
		fmt.Fprintln(all, source.name())
		source.close()
	}
	x.filling = "import " + hex.EncodeToString(all.Sum(nil)[:16])
	return nil
}

// incomplete returns true if this import, or an earlier one, has left an incomplete volume of this name.
func (x *importer) incomplete(ctx context.Context, client *api.Client, failure error) bool {
	earlier := status.Code(failure) == codes.AlreadyExists
	if !x.begun && !earlier {
		return false
	}
	after, cancel := context.WithTimeout(context.WithoutCancel(ctx), x.a.timeout)
	defer cancel()
	v, err := client.Volumes.GetVolume(after, &v1.GetVolumeRequest{Name: x.volume})
	return err == nil && (x.begun || v.Filling != "")
}

// one imports one file. content names the content of the volume, before and after that.
func (x *importer) one(ctx context.Context, client *api.Client, source imported, i int, content *string) error {
	head := source.head()
	switch {
	case head.Since != "" && head.SinceContent != *content:
		return usage("this export has only the differences from %s@%s: name the export of that snapshot before it",
			head.Volume, head.Since)
	case i > 0 && head.Since == "":
		return usage("this file has the content of a whole volume, not differences: import it as a volume of its own")
	}
	prepare := x.fit
	if i == 0 && !x.goOn {
		prepare = x.create
	}
	if err := prepare(ctx, client, head); err != nil {
		return err
	}
	p := &progress{to: x.a.err, show: x.a.terminal(), what: "read", total: head.Size}
	// When several files are imported, the interrupted run may have begun a later one. That has replaced content from
	// which the first file copies, so all files are written again.
	w := &v1.WriteVolumeRequest{Volume: x.volume, Resume: x.goOn && len(x.files) == 1, Filling: x.filling,
		Last: i == len(x.files)-1}
	if err := x.send(ctx, client, source, w, p); err != nil {
		return err
	}
	*content = head.Content
	p.end()
	return nil
}

func (x *importer) create(ctx context.Context, client *api.Client, head stream.Head) error {
	ctx, cancel := context.WithTimeout(ctx, x.a.timeout)
	defer cancel()
	p, r := head.Properties, &x.spec
	r.Name, r.SizeBytes, r.RequestId, r.Filling = x.name, volumeSize(head), uuid.New().String(), x.filling
	r.LogicalBlockBytes, r.PhysicalBlockBytes, r.Thick, r.WritePolicy = p.LogicalBlock, p.PhysicalBlock, p.Thick,
		p.WritePolicy
	r.NoDedup, r.NoCompress = r.NoDedup || p.NoDedup, r.NoCompress || p.NoCompress
	v, err := client.Volumes.CreateVolume(ctx, r)
	if err != nil {
		return err
	}
	x.begun, x.volume, x.recorded = true, v.Uuid, v.Filling != ""
	return nil
}

// volumeSize is the size of a volume for a content: whole blocks.
func volumeSize(head stream.Head) uint64 { return (head.Size + 4095) &^ 4095 }

// fit grows the volume if it had grown before this export. It refuses a volume that --continue names by mistake.
func (x *importer) fit(ctx context.Context, client *api.Client, head stream.Head) error {
	ctx, cancel := context.WithTimeout(ctx, x.a.timeout)
	defer cancel()
	v, err := client.Volumes.GetVolume(ctx, &v1.GetVolumeRequest{Name: x.volume})
	if err != nil {
		return err
	}
	size := volumeSize(head)
	if !x.begun && v.Filling == "" && (v.SizeBytes < size || len(x.files) == 1 && size < v.SizeBytes) {
		return refuse("volume %s has %s and this file %s: it is not an interrupted import of this file\n  leave out "+
			"--continue, and name a new volume", x.name, vol.Size(v.SizeBytes), vol.Size(size))
	}
	x.volume, x.recorded = v.Uuid, v.Filling != ""
	if v.SizeBytes < size {
		_, err = client.Volumes.ResizeVolume(ctx, &v1.ResizeVolumeRequest{Name: x.volume, SizeBytes: size})
	}
	return err
}

// send writes the content into the volume. While no node answers it tries to go on for a minute.
func (x *importer) send(ctx context.Context, client *api.Client, source imported, begin *v1.WriteVolumeRequest,
	p *progress) error {
	var done uint64
	var since time.Time // of the first failure without progress
	for {
		before := done
		err := x.fill(ctx, client, source, begin, &done, p)
		if status.Code(err) != codes.Unavailable {
			return err
		}
		if since.IsZero() || done > before {
			since = time.Now()
		}
		if time.Since(since) > unreachableMax || !wait(ctx, time.Second) {
			return err
		}
		if begin.Last && x.whole(ctx, client) {
			return nil // only the answer was lost
		}
		if err := source.rewind(); err != nil {
			return err
		}
		fmt.Fprintln(x.a.err, "the connection broke; the import goes on")
	}
}

// whole returns true if the cluster has recorded that all of the content is there.
func (x *importer) whole(ctx context.Context, client *api.Client) bool {
	v, err := client.Volumes.GetVolume(ctx, &v1.GetVolumeRequest{Name: x.volume})
	return err == nil && x.recorded && v.Filling == ""
}

// fill writes the content from the offset done on, and moves done forward.
func (x *importer) fill(ctx context.Context, client *api.Client, source imported, begin *v1.WriteVolumeRequest,
	done *uint64, p *progress) error {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	w, err := client.Transfers.WriteVolume(ctx)
	if err != nil {
		return err
	}
	if err := w.Send(begin); err != nil && err != io.EOF {
		return err
	}
	answer, err := w.Recv()
	if err != nil {
		return err
	}
	x.begun = true
	if begin.Resume {
		*done = max(*done, answer.Offset)
	}
	answers := make(chan error, 1)
	from := *done
	go func() {
		for {
			answer, err := w.Recv()
			if err != nil {
				answers <- err
				return
			}
			*done = max(from, answer.Offset)
		}
	}()
	err = source.each(ctx, from, func(r *v1.WriteVolumeRequest) error {
		p.add(r.Offset+uint64(len(r.Data)), len(r.Data))
		return w.Send(r)
	})
	if err == nil {
		err = w.CloseSend()
	}
	if err != nil && err != io.EOF {
		cancel()
		<-answers
		return err
	}
	// io.EOF: the node has ended the call, and says why.
	if err := <-answers; err != io.EOF {
		return err
	}
	return nil
}

// imported is a file with the content of a volume.
type imported interface {
	// head describes the content; that of an image has a size only.
	head() stream.Head
	// name differs between two contents.
	name() string
	// each calls send with the content from an offset on.
	each(ctx context.Context, from uint64, send func(*v1.WriteVolumeRequest) error) error
	// rewind prepares another call of each.
	rewind() error
	close()
}

func (x *importer) open(ctx context.Context, path string) (imported, error) {
	var in io.Reader = x.a.in
	if inBucket(path) {
		return x.openBucket(ctx, path)
	}
	if path != "" {
		f, err := os.Open(path)
		if err != nil {
			return nil, err
		}
		in = f
	}
	file, begin := asFile(in)
	if x.format == formatStream || x.format == "" && (file == nil || stream.Is(begin)) {
		r, err := stream.NewReader(in)
		if errors.Is(err, stream.ErrNoStream) && file == nil {
			err = errPipe
		}
		return &streamSource{in, r}, err
	}
	if file == nil {
		return nil, errPipe
	}
	if path == "" {
		var err error
		if path, err = filepath.EvalSymlinks("/dev/stdin"); err != nil {
			return nil, err
		}
	} else {
		file.Close()
	}
	i, err := image.Open(ctx, path, x.format)
	if err != nil {
		return nil, err
	}
	name, err := nameOf(path)
	return imageSource{i, name}, err
}

// nameOf names the content of an image by its first bytes, its size, and when it was changed.
func nameOf(path string) (string, error) {
	f, err := os.Open(path)
	if err != nil {
		return "", err
	}
	defer f.Close()
	info, err := f.Stat()
	if err != nil {
		return "", err
	}
	begin := sha256.New()
	if _, err := io.CopyN(begin, f, 64<<10); err != nil && !errors.Is(err, io.EOF) {
		return "", err
	}
	return fmt.Sprintf("%x %d %d", begin.Sum(nil), info.Size(), info.ModTime().UnixNano()), nil
}

var errPipe = usage("from a pipe only an export (tws) can be read: save the image first, and name the file")

// asFile returns a file that can be read anywhere, with its first bytes; nil: a pipe.
func asFile(r io.Reader) (*os.File, []byte) {
	f, ok := r.(*os.File)
	begin := make([]byte, 4)
	if !ok {
		return nil, nil
	}
	n, err := f.ReadAt(begin, 0)
	if err != nil && !errors.Is(err, io.EOF) {
		return nil, nil
	}
	return f, begin[:n]
}

// imageSource is a disk image.
type imageSource struct {
	image.Image
	named string
}

func (s imageSource) head() stream.Head { return stream.Head{Size: s.Size()} }

func (s imageSource) name() string { return s.named }

func (s imageSource) each(ctx context.Context, from uint64, send func(*v1.WriteVolumeRequest) error) error {
	return s.Each(ctx, from, func(offset uint64, data []byte) error {
		return send(&v1.WriteVolumeRequest{Offset: offset, Data: data})
	})
}

func (s imageSource) rewind() error { return nil }

func (s imageSource) close() { s.Close() }

// streamSource is an export.
type streamSource struct {
	in io.Reader
	r  *stream.Reader
}

func (s *streamSource) head() stream.Head { return s.r.Head }

func (s *streamSource) name() string { return contentOf(s.r.Head) }

// contentOf names the content of an export.
func contentOf(h stream.Head) string { return h.Content + " since " + h.SinceContent }

func (s *streamSource) each(_ context.Context, from uint64, send func(*v1.WriteVolumeRequest) error) error {
	return sendParts(s.r, from, send)
}

// sendParts sends what a stream has from an offset of the volume on.
func sendParts(r *stream.Reader, from uint64, send func(*v1.WriteVolumeRequest) error) error {
	for {
		part, err := r.Next()
		if err == io.EOF {
			return nil
		}
		if err != nil {
			return err
		}
		at := part.Offset
		if at+part.Length <= from {
			continue
		}
		for _, piece := range part.Pieces {
			w := &v1.WriteVolumeRequest{Offset: at}
			switch piece.Kind {
			case stream.Data:
				w.Data = piece.Data
			case stream.Zeros:
				w.Zeros = piece.Length
			case stream.Copy:
				w.CopyFrom, w.CopyBytes = piece.From, piece.Length
			}
			if err := send(w); err != nil {
				return err
			}
			at += piece.Length
		}
	}
}

func (s *streamSource) rewind() error {
	file, _ := asFile(s.in)
	if file == nil {
		return errors.New(
			"the connection broke, and a pipe cannot be read again: save the export first, and import the file")
	}
	_, err := file.Seek(0, io.SeekStart)
	if err == nil {
		s.r, err = stream.NewReader(file)
	}
	return err
}

func (s *streamSource) close() {
	if f, ok := s.in.(*os.File); ok {
		f.Close()
	}
}
