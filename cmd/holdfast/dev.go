package main

import (
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"os/signal"
	"path/filepath"
	"syscall"
	"time"

	"github.com/holdfast-io/holdfast/cmd/internal/devcluster"
	"github.com/holdfast-io/holdfast/cmd/internal/logging"
	"github.com/holdfast-io/holdfast/coordinator/datadir"
	"github.com/holdfast-io/holdfast/coordinator/mapclient"
	"github.com/holdfast-io/holdfast/dataplane"
	"github.com/holdfast-io/holdfast/dataplane/admin"
	"github.com/holdfast-io/holdfast/transport/certs"
	"github.com/holdfast-io/holdfast/transport/httpguard"
	"github.com/holdfast-io/holdfast/transport/wait"
)

type devCommand struct {
	Nodes     int           `placeholder:"N" default:"3" limit:"at least 1" help:"Number of data nodes."`
	DataDir   directory     `placeholder:"DIR" computed:"a temporary directory, which is deleted at the end" help:"Data directory, which preserves the cluster across restarts."`
	Listen    string        `placeholder:"HOST" default:"127.0.0.1" help:"Address for HTTP, Redis and the console, without a port. Use 0.0.0.0 in a container. Any address other than loopback opens the cluster to other machines, under any host name."`
	Secure    bool          `help:"Use TLS, with new certificates for all servers and for a client."`
	Port      int           `hidden:"" env:"-" default:"7070" help:"First port to try."`
	RedisPort int           `hidden:"" env:"-" default:"6379" help:"First port to try for Redis clients."`
	LogLevel  logging.Level `placeholder:"LEVEL" default:"error" limit:"trace, debug, info, warn or error" help:"Minimum log level. At trace, the nodes log each request with its key."`

	SignedTokens bool `env:"-" help:"Accept tokens from holdfast token sign, and give each subject its own keys. Implies --secure."`

	originFlags
}

// Run runs the cluster until ctx is done or a node fails.
func (c *devCommand) Run(ctx context.Context, t *terminal) (err error) {
	if c.Nodes < 1 {
		return usageErrorf("--nodes %d: want at least 1", c.Nodes)
	}
	if err := httpguard.ValidateOrigins(c.AllowedOrigins); err != nil {
		return usageError(err)
	}
	host, err := devcluster.ParseHost(c.Listen)
	if err != nil {
		return usageErrorf("--listen %s: %w", c.Listen, err)
	}

	// Shut down cleanly even if Ctrl-C kills the reader of our output first, or if the terminal closes. Under nohup,
	// which ignores SIGHUP, the cluster outlives the terminal.
	signal.Ignore(syscall.SIGPIPE)
	if !signal.Ignored(syscall.SIGHUP) {
		var stop context.CancelFunc
		ctx, stop = signal.NotifyContext(ctx, syscall.SIGHUP)
		defer stop()
	}

	dir := string(c.DataDir)
	isTemporary := c.DataDir == ""
	if isTemporary {
		var remove func() error
		if dir, remove, err = devcluster.CreateTempDir(os.TempDir()); err != nil {
			return err
		}
		defer func() { err = errors.Join(err, remove()) }()
	}

	logs := newTextLog(t, c.LogLevel.Level())
	defer logs.Close()
	t.logUnknownVariables(logs.Logger)
	if err := datadir.Prepare(dir, datadir.Dev); err != nil {
		return usageError(err)
	}
	datadir.Restrict(dir, logs.Logger)

	layout, err := devcluster.LoadLayout(dir, c.Nodes, c.Port)
	if err != nil {
		return err
	}
	if n := len(layout.Nodes); n != c.Nodes {
		return usageErrorf("--nodes %d: the cluster in %s has %d; use that number, or another --data-dir",
			c.Nodes, dir, n)
	}
	layout.MoveTo(host)

	setup := devSetup{
		layout:        layout,
		dir:           dir,
		isTemporary:   isTemporary,
		origins:       c.AllowedOrigins,
		otherClusters: t.clusterNames(),
	}
	isSecure := c.Secure || c.SignedTokens
	if isSecure {
		if setup.clientDir, err = devcluster.CreateCertificates(dir, layout); err != nil {
			return err
		}
	}
	if c.SignedTokens {
		setup.issuerKeyFile = filepath.Join(setup.clientDir, "issuer.pem")
	}

	config := devcluster.Config{
		Dir:            dir,
		Layout:         layout,
		Secure:         isSecure,
		Redis:          true,
		RedisPort:      c.RedisPort,
		AllowedOrigins: c.AllowedOrigins,
		Logger:         logs.Logger,
		NewRegistry:    newRegistry,
		OpenRepository: openRepository,
	}
	return runDevCluster(ctx, t.out, config, setup)
}

// devSetup describes a development cluster to its clients. It is complete before the servers start.
type devSetup struct {
	layout        *devcluster.Layout
	dir           string
	isTemporary   bool     // dir is deleted when the cluster stops
	clientDir     string   // the directory of the admin's certificate, or "" without TLS
	issuerKeyFile string   // the key that signs tokens, or "" without --signed-tokens
	origins       []string // the value of --allowed-origins
	otherClusters []string // the clusters that the user has installed from bundles
}

// runDevCluster runs a cluster until a signal cancels ctx, which is not an error, or until a node fails.
func runDevCluster(ctx context.Context, out io.Writer, config devcluster.Config, setup devSetup) (err error) {
	running, fail := context.WithCancelCause(ctx)
	defer fail(nil)
	config.Failed = func(node string, err error) {
		var rejected *mapclient.RejectedError
		if errors.As(err, &rejected) && rejected.Removed { // the user ran "holdfast remove"
			fmt.Fprintf(out, "\nNode %s was removed from the cluster and has stopped. The other nodes continue.\n",
				node)
			return
		}
		fail(fmt.Errorf("node %s: %w", node, err))
	}

	free, reserve, err := devcluster.DiskReserve(config.Dir)
	if err != nil {
		return err
	}
	config.DiskReserve = reserve
	if reserve < dataplane.DefaultDiskReserve {
		fmt.Fprintf(out, "The disk of %s has only %v free. PUTs fail when less than %v is free.\n",
			config.Dir, byteSize(free), byteSize(reserve))
	}

	servers := devcluster.New(config)
	defer func() { err = errors.Join(err, servers.Close()) }()
	err = serveDevCluster(running, out, servers, setup)
	if ctx.Err() != nil {
		return nil // the user stopped the cluster, so err only reports the cancellation
	}
	return err
}

// serveDevCluster starts the servers, prints the guide once they are ready, and blocks until ctx is done.
func serveDevCluster(ctx context.Context, out io.Writer, servers *devcluster.Cluster, setup devSetup) error {
	cluster, disconnect, err := connectToDevCluster(setup.layout, setup.clientDir)
	if err != nil {
		return err
	}
	defer disconnect()

	if err := servers.Start(ctx); err != nil {
		return err
	}
	if err := waitForDevCluster(ctx, cluster); err != nil {
		return err
	}
	if setup.issuerKeyFile != "" {
		if err := devcluster.AddIssuer(ctx, cluster, setup.issuerKeyFile); err != nil {
			return fmt.Errorf("add the issuer of signed tokens: %w", err)
		}
	}

	guide := devGuide{devSetup: setup, redisAddrs: servers.RedisAddrs()}
	guide.print(out)

	<-ctx.Done()
	fmt.Fprintln(out, "\nStopping the cluster.")
	return context.Cause(ctx)
}

const (
	// devTimeout limits the start of an in-process cluster, and each request to it.
	devTimeout = time.Minute
	// devPollInterval is short, because the user is waiting for the cluster to start.
	devPollInterval = 50 * time.Millisecond
)

// connectToDevCluster returns a client for the nodes of an in-process cluster. clientDir is empty without TLS.
func connectToDevCluster(layout *devcluster.Layout, clientDir string) (_ *admin.Client, disconnect func(), _ error) {
	config := admin.Config{Timeout: devTimeout}
	for _, node := range layout.Nodes {
		config.Servers = append(config.Servers, node.HTTP)
	}
	return connectAs(certs.Config{Dir: clientDir, Role: certs.Client}, config)
}

// waitForDevCluster waits until each of the client's nodes serves requests.
func waitForDevCluster(ctx context.Context, cluster *admin.Client) error {
	ctx, cancel := context.WithTimeout(ctx, devTimeout)
	defer cancel()

	for _, node := range cluster.Servers() {
		for {
			err := checkReady(ctx, node)
			if err == nil {
				break
			}
			if !wait.Sleep(ctx, devPollInterval) {
				return fmt.Errorf("the node at %s is not ready: %w", node.URL(), err)
			}
		}
	}
	return nil
}

// checkReady returns nil if a node serves requests and knows the leading coordinator.
func checkReady(ctx context.Context, node *admin.Server) error {
	if err := node.Check(ctx, admin.Ready); err != nil {
		return err
	}

	seen, err := node.Cluster(ctx)
	if err != nil {
		return err
	}
	if seen.Leader == "" {
		return errors.New("it does not know which coordinator leads")
	}
	return nil
}
