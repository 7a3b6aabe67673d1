package main

import (
	"context"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"net"
	"net/http"
	"net/http/pprof"
	"os"
	runtime "runtime/pprof"
	"time"

	"github.com/spf13/cobra"
	"google.golang.org/grpc"

	"github.com/twinsan/twinsan/api"
	"github.com/twinsan/twinsan/api/rest"
	"github.com/twinsan/twinsan/server"
	"github.com/twinsan/twinsan/server/config"
	"github.com/twinsan/twinsan/server/sitecert"
	"github.com/twinsan/twinsan/web"
)

// daemon runs the node of this machine.
type daemon struct {
	*app
	stderr io.Writer // without the queue of the log
}

func serveCommand(a *app) *cobra.Command {
	d := daemon{a, a.err}
	var witness, check bool
	var debug string
	c := &cobra.Command{
		Use: "serve", Short: "Run this node until SIGTERM", Args: arguments(),
		RunE: func(c *cobra.Command, _ []string) error {
			file, err := config.Load(a.configPath())
			if err != nil {
				return err
			}
			if check {
				return d.checkConfig(c.Context(), file, witness)
			}
			calmMonitor()
			return d.serve(c.Context(), file, witness, debug)
		},
	}
	c.Flags().BoolVar(&check, "check", false, "only check the node's file: print the effective settings, or the "+
		"error")
	c.Flags().BoolVar(&witness, "witness", false, "refuse to run unless this machine joined as a witness")
	c.Flags().StringVar(&debug, "debug-addr", "", "address for pprof, without authentication")
	if err := c.Flags().MarkHidden("debug-addr"); err != nil {
		panic(err)
	}
	return c
}

// serve connects a node with its API, and runs both until ctx ends or the node fails.
func (a daemon) serve(ctx context.Context, file *config.Config, witness bool, debug string) error {
	var level slog.Level
	if err := level.UnmarshalText([]byte(file.Log.Level)); err != nil {
		return err
	}
	logger := a.openLog(level)

	if debug != "" {
		closeDebug, err := serveDebug(debug, logger)
		if err != nil {
			return err
		}
		defer closeDebug()
	}
	node, err := server.Open(ctx, file, server.Options{Logger: logger, Witness: witness, Abandon: a.abandon(logger)})
	if err != nil {
		return fmt.Errorf("start node %s: %w", file.Name, err)
	}
	defer a.watched(node, file.DataDir, logger)() // ends last
	defer node.Close()
	peers := api.NewPeers(node.PeerTLS)
	defer peers.Close()
	node.SetPeers(peers)
	node.Remotes.SetDialer(api.DialCluster)
	service, err := api.Serve(api.Config{
		Backend: api.BackendOf(node), Socket: file.API.Socket, Address: file.API.Address, Detour: file.APIDetour(),
		TLS: node.APITLS(), Web: website(node.Accounts), Peers: peers, Logger: logger,
	})
	if err != nil {
		return err
	}
	defer service.Close()
	if file.API.Certificate != "" {
		own := sitecert.Open(file.API.Certificate, file.API.Key, func(trouble string) {
			node.SiteCertificate(file.API.Certificate, trouble)
		})
		defer own.Close()
		service.ShowSite(own.For)
	}
	server.Notify("READY=1", "STATUS=running")
	logger.Info("node is running", "node", file.Name, "version", server.Build().Version, "api", file.API.Socket)

	select {
	case <-ctx.Done():
		logger.Info("node stops")
		server.Notify("STOPPING=1")
		last, cancel := context.WithTimeout(context.Background(), retireMax)
		defer cancel()
		if err := node.Stopping(last); err != nil {
			logger.Warn("this stop interrupts hosts", "why", err)
		}
		node.Retire(last)
		select {
		case err = <-node.Failed():
		default:
			return nil
		}
	case err = <-node.Failed():
	}
	node.Withdraw()
	server.Notify("STOPPING=1", "STATUS=failed: "+err.Error())
	return fmt.Errorf("node %s failed: %w", file.Name, err)
}

// abandon is the last resort for a node that does not close. It ends the process, so that the service manager can start
// the next one. The log says what the node waited for.
func (a daemon) abandon(logger *slog.Logger) func(error, string) {
	return func(why error, waits string) {
		time.AfterFunc(time.Second, func() { os.Exit(exitFailed) }) // standard error may block, too
		logger.Error("this node does not close, its process ends all the same", "waits", waits, "err", why)
		_ = runtime.Lookup("goroutine").WriteTo(a.stderr, 1) // shows where it hangs
		os.Exit(exitFailed)
	}
}

// website returns the handler for HTTP: the API for programs, and the console for people.
func website(accounts web.Accounts) func(grpc.ClientConnInterface) http.Handler {
	return func(conn grpc.ClientConnInterface) http.Handler {
		mux := http.NewServeMux()
		mux.Handle("/api/", rest.New(conn))
		mux.Handle("/", web.New(conn, accounts))
		return mux
	}
}

// retireMax bounds the work that a node does for the others before it stops.
const retireMax = 20 * time.Second

// serveDebug serves profiles for measurements. It is off by default.
func serveDebug(address string, logger *slog.Logger) (func(), error) {
	l, err := net.Listen("tcp", address)
	if err != nil {
		return nil, err
	}
	mux := http.NewServeMux()
	mux.HandleFunc("/debug/pprof/", pprof.Index)
	mux.HandleFunc("/debug/pprof/cmdline", pprof.Cmdline)
	mux.HandleFunc("/debug/pprof/profile", pprof.Profile)
	mux.HandleFunc("/debug/pprof/symbol", pprof.Symbol)
	mux.HandleFunc("/debug/pprof/trace", pprof.Trace)
	s := &http.Server{Handler: mux, ReadHeaderTimeout: 5 * time.Second}
	done := make(chan struct{})
	go func() {
		defer close(done)
		if err := s.Serve(l); !errors.Is(err, http.ErrServerClosed) {
			logger.Error("profiles ended", "err", err)
		}
	}()
	logger.Warn("profiles are served without authentication", "addr", l.Addr())
	return func() { s.Close(); <-done }, nil
}
