package main

import (
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"time"
	"uuid"

	"github.com/spf13/cobra"
	"golang.org/x/term"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/twinsan/twinsan/api"
	v1 "github.com/twinsan/twinsan/api/v1"
	"github.com/twinsan/twinsan/quote"
	"github.com/twinsan/twinsan/vol"
)

// formatStream is the format of package stream.
const formatStream = "tws"

// export is one "volume export".
type export struct {
	a                       *app
	volume, snapshot, since string
	path, format            string // path "": standard output
	force                   bool
	bucket                  bucketFlags
	own                     bool // the snapshot exists for this export only, so no later export can continue it
	// first is the head of the first answer; nil: none has come.
	first *v1.SnapshotHead
}

func (a volumeCommands) exportFile() *cobra.Command {
	x := &export{a: a.app}
	c := &cobra.Command{
		Use:   "export VOLUME[@SNAPSHOT] [FILE]",
		Short: "Save the content of a volume, or its changes, to a file",
		Long: `Save the content of a snapshot. Without @SNAPSHOT one is taken for the export, and
deleted afterwards. Without FILE the content goes to standard output.

Formats, by the ending of FILE or by --format:

tws    a compressed stream with checksums (docs/stream-format.md). An interrupted
       export of a named snapshot goes on where it was when the command is repeated.
qcow2  a sparse image for QEMU and other programs that read qcow2
raw    the disk as it is; a file is sparse

--since SNAPSHOT saves only the differences from an older snapshot of the volume
(tws only). "twinsan volume import" puts them onto the older content.

FILE may be a place in a bucket, s3://BUCKET/PATH, whose server speaks S3 (tws only).
Like a file, the export there is not encrypted.`,
		Example: `  twinsan volume export data@friday friday.tws
  twinsan volume export data@saturday --since friday saturday.tws
  twinsan volume export web web.qcow2
  twinsan volume export data@friday s3://BUCKET/exports/friday --endpoint https://s3.example.org \
    --access-key ID --secret-key-file /root/s3`,
		Args: func(c *cobra.Command, args []string) error {
			if len(args) == 2 {
				x.path = args[1]
				return nil
			}
			return arguments("VOLUME[@SNAPSHOT]")(c, args)
		},
		RunE: func(c *cobra.Command, args []string) error {
			x.volume, x.snapshot, _ = strings.Cut(args[0], "@")
			if err := x.check(); err != nil {
				return err
			}
			return a.stream(c.Context(), x.run)
		},
	}
	c.Flags().StringVar(&x.since, "since", "", "save only the differences from this older snapshot")
	c.Flags().StringVar(&x.format, "format", "", "tws, qcow2 or raw (default: by the ending of FILE, else tws)")
	c.Flags().BoolVar(&x.force, "force", false, "replace FILE if it exists")
	x.bucket.add(c)
	return c
}

// check completes the export and refuses what cannot work.
func (x *export) check() error {
	if x.format == "" {
		x.format = formatStream
		switch strings.ToLower(filepath.Ext(x.path)) {
		case ".qcow2":
			x.format = "qcow2"
		case ".raw", ".img":
			x.format = "raw"
		}
	}
	switch {
	case !slices.Contains([]string{formatStream, "qcow2", "raw"}, x.format):
		return usage("--format %s: want tws, qcow2 or raw\n  for another one: save as qcow2, then qemu-img convert",
			x.format)
	case inBucket(x.path) && x.format != formatStream:
		return usage("only the format tws can go to a bucket: save the image as a file first, and copy it there")
	case x.since != "" && x.format != formatStream:
		return usage("only the format tws can hold differences: leave out --since, or give --format tws")
	case x.since != "" && x.snapshot == "":
		return usage("--since needs the newer snapshot as well: %s@SNAPSHOT", x.volume)
	case x.path == "" && x.format == "qcow2":
		return usage("a qcow2 image cannot go to standard output: name a file")
	case x.path == "" && x.a.out == os.Stdout && term.IsTerminal(int(os.Stdout.Fd())):
		return usage("this would fill your terminal: name a file, or add > FILE")
	}
	return nil
}

func (x *export) run(ctx context.Context, client *api.Client) error {
	if x.own = x.snapshot == ""; x.own {
		x.snapshot = "export-" + time.Now().UTC().Format("20060102-150405")
		if _, err := client.Snapshots.CreateSnapshots(ctx, &v1.CreateSnapshotsRequest{Name: x.snapshot,
			Volumes: []string{x.volume}, RequestId: uuid.New().String(), Temporary: true}); err != nil {
			return err
		}
		defer func() {
			after, cancel := context.WithTimeout(context.WithoutCancel(ctx), x.a.timeout)
			defer cancel()
			if _, err := client.Snapshots.DeleteSnapshot(after, &v1.DeleteSnapshotRequest{Volume: x.volume,
				Name: x.snapshot}); err != nil {
				fmt.Fprintf(x.a.err, "snapshot %s@%s stays for a day: %v\n"+
					"  delete it earlier: twinsan snapshot delete %[1]s@%[2]s\n", x.volume, x.snapshot, err)
			}
		}()
	}
	out, err := x.open(ctx)
	if err != nil {
		return err
	}
	p := &progress{to: x.a.err, show: x.a.terminal() && x.path != "", what: "saved"}
	err = x.copy(ctx, client, out, p)
	if err = errors.Join(err, out.close(err == nil)); err != nil {
		if refused := (*failure)(nil); x.format == formatStream && x.path != "" && !x.own && out.next() > 0 &&
			ctx.Err() == nil && !errors.As(err, &refused) {
			again := ""
			if x.force {
				again = " without --force"
			}
			err = fmt.Errorf("%w\n  %s keeps what has arrived: repeat the command%s to go on", err, x.path, again)
		}
		return err
	}
	p.end()
	if x.path != "" {
		x.a.next("twinsan volume import NEWNAME %s%s", quote.Word(x.path), x.bucket.text())
	}
	return nil
}

// unreachableMax is how long a transfer tries to go on while no node answers.
const unreachableMax = time.Minute

// copy receives the content. It goes on through the same address when the node comes back.
func (x *export) copy(ctx context.Context, client *api.Client, out exported, p *progress) error {
	var since time.Time // of the first failure without progress
	for {
		from := out.next()
		err := x.receive(ctx, client, out, p)
		if status.Code(err) != codes.Unavailable {
			return err
		}
		if since.IsZero() || out.next() > from {
			since = time.Now()
		}
		if time.Since(since) > unreachableMax || !wait(ctx, time.Second) {
			return err
		}
	}
}

func (x *export) receive(ctx context.Context, client *api.Client, out exported, p *progress) error {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	content, err := client.Transfers.ReadSnapshot(ctx, &v1.ReadSnapshotRequest{Volume: x.volume, Snapshot: x.snapshot,
		Since: x.since, Offset: out.next()})
	if err != nil {
		return err
	}
	for {
		m, err := content.Recv()
		switch {
		case err == io.EOF:
			return nil
		case err != nil:
			return err
		case m.Head != nil:
			err = x.begin(out, m.Head)
			p.total = m.Head.SizeBytes
		case m.Zeros > 0:
			err = out.zeros(m.Offset, m.Zeros)
		default:
			err = out.data(m.Offset, m.Data)
			p.add(m.Offset+uint64(len(m.Data)), len(m.Data))
		}
		if err != nil {
			return err
		}
	}
}

// begin takes the head of an answer. After a break the name of a snapshot may belong to a newer one.
func (x *export) begin(out exported, h *v1.SnapshotHead) error {
	if x.first == nil {
		x.first = h
	}
	if h.Content != x.first.Content || h.SinceContent != x.first.SinceContent {
		return refuse("a snapshot of volume %s was replaced by another one of its name during the export\n  begin "+
			"the export anew", x.volume)
	}
	return out.begin(x, h)
}

// progress prints how far a transfer is, once a second.
type progress struct {
	to    io.Writer
	show  bool
	what  string
	total uint64

	begun, told time.Time
	bytes       uint64
}

// add counts n bytes that end at an offset of the volume.
func (p *progress) add(end uint64, n int) {
	now := time.Now()
	if p.begun.IsZero() {
		p.begun, p.told = now, now
	}
	p.bytes += uint64(n)
	if p.show && now.Sub(p.told) >= time.Second {
		p.told = now
		fmt.Fprintf(p.to, "\r%s  %s %s, %s/s   ", bar(end, p.total), vol.Size(p.bytes), p.what, p.rate(now))
	}
}

func (p *progress) rate(now time.Time) vol.Size {
	return vol.Size(float64(p.bytes) / max(now.Sub(p.begun).Seconds(), 0.001))
}

func (p *progress) end() {
	if p.show {
		fmt.Fprintf(p.to, "\r%s  %s %s, %s/s   \n", bar(1, 1), vol.Size(p.bytes), p.what, p.rate(time.Now()))
	}
}
