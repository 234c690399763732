package main

import (
	"context"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"net"
	"os"
	"os/signal"
	"path/filepath"
	"strings"
	"syscall"
	"time"

	"github.com/holdfast-io/holdfast/cmd/internal/devcluster"
	"github.com/holdfast-io/holdfast/coordinator/datadir"
	"github.com/holdfast-io/holdfast/coordinator/mapclient"
	"github.com/holdfast-io/holdfast/dataplane"
	"github.com/holdfast-io/holdfast/dataplane/admin"
	"github.com/holdfast-io/holdfast/transport/certs"
	"github.com/holdfast-io/holdfast/transport/httpguard"
	"github.com/holdfast-io/holdfast/transport/wait"
)

type devCommand struct {
	Nodes     int        `placeholder:"N" default:"3" limit:"at least 1" help:"Number of data nodes."`
	DataDir   directory  `placeholder:"DIR" computed:"a temporary directory, which is deleted at the end" help:"Data directory, which preserves the cluster across restarts."`
	Secure    bool       `help:"Use TLS, with new certificates for all servers and for a client."`
	Port      int        `hidden:"" env:"-" default:"7070" help:"First port to try."`
	RedisPort int        `hidden:"" env:"-" default:"6379" help:"First port to try for Redis clients."`
	LogLevel  slog.Level `placeholder:"LEVEL" default:"error" limit:"debug, info, warn or error" help:"Minimum log level."`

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

	logs := newTextLog(t, c.LogLevel)
	defer logs.Close()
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

	guide := devGuide{
		Layout:      layout,
		dir:         dir,
		isTemporary: isTemporary,
		origins:     c.AllowedOrigins,
		clusters:    t.clusterNames(),
	}
	isSecure := c.Secure || c.SignedTokens
	if isSecure {
		if guide.clientDir, err = devcluster.CreateCertificates(dir, layout); err != nil {
			return err
		}
	}
	if c.SignedTokens {
		guide.issuerKey = filepath.Join(guide.clientDir, "issuer.pem")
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
	return runDevCluster(ctx, t.out, config, guide)
}

// runDevCluster runs a cluster until a signal cancels ctx, which is not an error, or until a node fails.
func runDevCluster(ctx context.Context, out io.Writer, config devcluster.Config, guide devGuide) (err error) {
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
	err = serveDevCluster(running, out, servers, guide)
	if ctx.Err() != nil {
		return nil // the user stopped the cluster, so err only reports the cancellation
	}
	return err
}

// serveDevCluster starts the servers, prints the guide once they are ready, and blocks until ctx is done.
func serveDevCluster(ctx context.Context, out io.Writer, servers *devcluster.Cluster, guide devGuide) error {
	cluster, disconnect, err := connectToDevCluster(guide.Layout, guide.clientDir)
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
	if guide.issuerKey != "" {
		if err := devcluster.AddIssuer(ctx, cluster, guide.issuerKey); err != nil {
			return fmt.Errorf("add the issuer of signed tokens: %w", err)
		}
	}

	guide.redis = servers.RedisAddrs()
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

// devGuide holds the details for the instructions that "holdfast dev" prints at startup.
type devGuide struct {
	*devcluster.Layout
	dir         string
	isTemporary bool
	clientDir   string   // the directory of the admin's certificate, or "" without TLS
	issuerKey   string   // the file of the key that signs tokens, or ""
	redis       []string // the Redis address of each node
	origins     []string // the value of --allowed-origins
	clusters    []string // the other clusters that the user has installed from bundles
}

// print prints the servers' addresses, and commands to try.
func (g devGuide) print(w io.Writer) {
	g.printAddresses(w)
	g.printExamples(w)
	g.printEnvironment(w)
	fmt.Fprintln(w, "\nPress Ctrl-C to stop.")
}

func (g devGuide) usesTLS() bool { return g.clientDir != "" }

// schemes returns the URL schemes for HTTP and Redis clients, which depend on whether the cluster uses TLS.
func (g devGuide) schemes() (httpScheme, redisScheme string) {
	if g.usesTLS() {
		return "https", "rediss"
	}
	return "http", "redis"
}

// printAddresses lists the servers, and explains how browsers reach them.
func (g devGuide) printAddresses(w io.Writer) {
	scheme, redisScheme := g.schemes()

	fmt.Fprintf(w, "Holdfast is running: %d coordinators and %s in this process.\n\n",
		len(g.Coordinators), plural(len(g.Nodes), "node", "nodes"))
	for i, a := range g.Nodes {
		fmt.Fprintf(w, "  %-4s %s://%s  %s://%s\n", a.Name, scheme, a.HTTP, redisScheme, g.redis[i])
	}
	for _, a := range g.Coordinators {
		fmt.Fprintf(w, "  %-4s %s://%s (coordinator)\n", a.Name, scheme, a.HTTP)
	}

	fmt.Fprintf(w, "\nOpen the console in a browser: %s://%s/\n", scheme, g.Nodes[0].HTTP)
	if g.usesTLS() {
		caFile := filepath.Join(g.clientDir, certs.CAFile)
		fmt.Fprintf(w, "The browser must trust %s, and the console asks for a token.\n", caFile)
	}
	if len(g.origins) > 0 {
		fmt.Fprintf(w, "Web pages of %s may use the keys.\n", strings.Join(g.origins, ", "))
	} else {
		fmt.Fprintln(w, "Your own web pages need a flag, such as --allowed-origins http://localhost:5173.")
	}
}

// printExamples names the data directory, and prints requests to try.
func (g devGuide) printExamples(w io.Writer) {
	deletion := ""
	if g.isTemporary {
		deletion = " It is deleted when the cluster stops."
	}
	fmt.Fprintf(w, "\nThe data is in %s.%s Send requests to any node:\n\n", g.dir, deletion)

	curl := "curl"
	redisCLI := "redis-cli"
	if g.usesTLS() {
		fmt.Fprintf(w, "  c=%s\n", g.clientDir)
		tlsFlags := fmt.Sprintf(" --cacert $c/%s --cert $c/%s --key $c/%s",
			certs.CAFile, certs.ClientFile, certs.ClientKeyFile)
		curl += tlsFlags
		redisCLI += " --tls" + tlsFlags
	}

	scheme, _ := g.schemes()
	nodeURL := func(i int) string { return scheme + "://" + g.Nodes[i%len(g.Nodes)].HTTP }
	fmt.Fprintf(w, "  %s -X PUT -d 'hello' %s/v1/kv/greeting\n", curl, nodeURL(0))
	fmt.Fprintf(w, "  %s -i -H 'Holdfast-Explain: 1' %s/v1/kv/greeting\n", curl, nodeURL(1))
	fmt.Fprintf(w, "  %s %s/v1/locate/greeting\n", curl, nodeURL(2))
	_, port, _ := net.SplitHostPort(g.redis[0]) // the address is valid, because the node listens at it
	fmt.Fprintf(w, "  %s -p %s get greeting\n", redisCLI, port)
}

// printEnvironment prints the variables that direct holdfast commands to this cluster, if any are required.
func (g devGuide) printEnvironment(w io.Writer) {
	if g.usesTLS() {
		fmt.Fprint(w, "\nFor holdfast commands in another terminal:\n\n")
		fmt.Fprintf(w, "  export HOLDFAST_CERTS_DIR=%s\n\n", g.clientDir)
		fmt.Fprintln(w, "holdfast token create --role admin creates a token for other clients.")
	}
	if g.issuerKey != "" {
		g.printSignIn(w, "https://"+g.Nodes[0].HTTP)
	}
	if len(g.clusters) > 0 {
		fmt.Fprintf(w, "\nYou have also installed %s. To direct holdfast commands to this cluster instead:\n\n",
			strings.Join(g.clusters, ", "))
		fmt.Fprintf(w, "  export HOLDFAST_SERVER=%s\n", g.Nodes[0].HTTP)
	}
}

// printSignIn prints the commands that sign a token and use it at a node.
func (g devGuide) printSignIn(w io.Writer, nodeURL string) {
	fmt.Fprintf(w, "\nSigned tokens have the role %s, which gives each subject the keys under %s:\n\n",
		devcluster.IssuerRole, devcluster.IssuerPrefix)
	fmt.Fprintf(w, "  t=$(holdfast token sign ada --key %s)\n", g.issuerKey)
	fmt.Fprintf(w, "  curl -g --cacert $c/%s --oauth2-bearer $t -X PUT -d 'hello' '%s/v1/kv/users/{ada}/note'\n",
		certs.CAFile, nodeURL)
}
