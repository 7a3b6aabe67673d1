package main

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"time"

	"github.com/spf13/cobra"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/twinsan/twinsan/api"
	"github.com/twinsan/twinsan/quote"
	"github.com/twinsan/twinsan/server"
	"github.com/twinsan/twinsan/server/config"
)

// run executes one command line and returns the exit code.
func (a *app) run(ctx context.Context, args []string) int {
	root := a.command()
	root.SetArgs(args)
	root.SetIn(a.in)
	root.SetOut(a.out)
	root.SetErr(a.err)
	a.interrupted = ctx.Done()
	defer a.closeLog()
	err := root.ExecuteContext(ctx)
	if err == nil {
		return exitDone
	}
	code, text := explain(err)
	if text != "" {
		fmt.Fprintln(a.err, "twinsan: "+quote.Lines(text))
	}
	return code
}

// explain turns an error into an exit code and a text for people.
func explain(err error) (int, string) {
	if f, ok := errors.AsType[*failure](err); ok {
		if f.err == nil {
			return f.code, ""
		}
		_, text := explain(f.err)
		return f.code, text
	}
	switch {
	case errors.Is(err, server.ErrRefused), errors.Is(err, server.ErrExists):
		return exitRefused, err.Error()
	case errors.Is(err, server.ErrInvalid):
		return exitUsage, err.Error()
	}
	if _, ok := errors.AsType[*config.Error](err); ok {
		return exitUsage, err.Error()
	}
	if s, ok := status.FromError(err); ok && s.Code() != codes.OK {
		text := api.Text(err)
		switch s.Code() {
		case codes.InvalidArgument:
			return exitUsage, text
		case codes.FailedPrecondition:
			return exitRefused, text
		case codes.AlreadyExists:
			return exitFailed, text + existing(text)
		case codes.Unavailable:
			if api.RefusedCertificate(s.Message()) {
				return exitFailed, "the node refuses this certificate: it was withdrawn, has expired, or is of " +
					"another cluster\n" +
					"  make a new one, on a data node: twinsan cluster admin-cert --name NAME --out DIR"
			}
			return exitFailed, api.Reason(text) +
				"\n  see whether the nodes run: systemctl status twinsan; ask another node: --api"
		case codes.NotFound:
			return exitFailed, text + listing(text)
		case codes.DeadlineExceeded:
			return exitFailed, "no answer in time: " + text
		}
		if strings.Contains(s.Message(), "string field contains invalid UTF-8") {
			return exitUsage,
				"the command has characters that are not UTF-8: look at the character set of this terminal"
		}
		return exitFailed, text
	}
	return exitFailed, err.Error()
}

// existing returns the next step after a name was refused because an object has it already. message names the object,
// like "there is a volume data already".
func existing(message string) string {
	words := strings.Fields(message)
	if len(words) != 6 || words[0] != "there" || words[5] != "already" {
		return ""
	}
	switch noun, name := words[3], words[4]; noun {
	case "volume":
		return "\n  choose another name, or look at that one: twinsan volume show " + name
	case "host":
		return "\n  to change it: twinsan host set " + name
	case "user":
		return "\n  for another password or role: twinsan user passwd " + name
	}
	return ""
}

// listing returns the command that lists the existing names. message begins with the kind of object that was not found.
func listing(message string) string {
	noun, _, _ := strings.Cut(strings.TrimPrefix(message, "there is no "), " ")
	switch noun {
	case "node", "volume", "snapshot", "host":
		if !strings.Contains(message, "see: ") {
			return "\n  see: twinsan " + noun + " list"
		}
	}
	return ""
}

func (a *app) command() *cobra.Command {
	root := &cobra.Command{
		Use:   "twinsan",
		Short: "A virtual SAN from the disks of two servers",
		Long: `twinsan turns the disks of two or more servers into one highly available SAN.

The first five minutes:
  twinsan demo up              two nodes and a witness on this machine, no root
  twinsan doctor               is this machine ready?
  twinsan init CLUSTER ...     make a cluster with this machine as its first node
  twinsan join ADDRESS ...     add this machine to a cluster
  twinsan status               what is wrong, what it risks, what to do`,
		SilenceUsage:  true,
		SilenceErrors: true,
		Args:          noArguments,
		RunE:          func(c *cobra.Command, _ []string) error { return c.Help() },
		PersistentPreRunE: func(*cobra.Command, []string) error {
			if a.output != "table" && a.output != "json" {
				return usage("-o %s: want table or json", a.output)
			}
			return nil
		},
	}
	root.Version = server.Build().Version
	root.SetVersionTemplate("twinsan {{.Version}}\n")
	root.SetFlagErrorFunc(func(c *cobra.Command, err error) error {
		return usage("%w\n  see: %s --help", err, c.CommandPath())
	})
	f := root.PersistentFlags()
	f.StringVar(&a.address, "api", "", "API of a node: unix:///path or host:port (or set TWINSAN_API)")
	f.StringVar(&a.config, "config", "", "file of the node (default "+config.DefaultPath+")")
	f.StringVar(&a.certs, "certs", "",
		"directory of an administrator's certificate, for host:port (or set TWINSAN_CERTS)")
	f.StringVarP(&a.output, "output", "o", "table", "table or json")
	f.BoolVar(&a.bytes, "bytes", false, "print sizes in bytes")
	f.DurationVar(&a.timeout, "timeout", 30*time.Second, "how long to wait for an answer")
	root.AddCommand(
		statusCommand(a), topCommand(a), eventsCommand(a), doctorCommand(a), supportCommand(a),
		setupCommands{a}.init(), setupCommands{a}.join(), serveCommand(a), demoCommand(a),
		clusterCommand(a), nodeCommand(a), poolCommand(a), deviceCommand(a), volumeCommand(a), snapshotCommand(a),
		hostCommand(a),
		connectCommand(a), operationCommand(a), userCommand(a), accessTokenCommand(a),
		alertCommand(a), remoteCommand(a), replicateCommand(a),
		backupCommand(a),
		upgradeCommand(a), sessionCommand(a), scrubCommand(a),
		storeCommand(a), versionCommand(a), manCommand(),
		watchCommand(a),
	)
	a.completeNames(root)
	return root
}
