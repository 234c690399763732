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
	"github.com/holdfast-io/holdfast/cmd/internal/logging"
	"github.com/holdfast-io/holdfast/coordinator/datadir"
	"github.com/holdfast-io/holdfast/coordinator/mapclient"
	"github.com/holdfast-io/holdfast/dataplane"
	"github.com/holdfast-io/holdfast/partition/mapjson"
	"github.com/holdfast-io/holdfast/transport/certs"
	"github.com/holdfast-io/holdfast/transport/httpguard"
	"github.com/holdfast-io/holdfast/transport/wait"
)

type devCommand struct {
	Nodes     int        `placeholder:"N" default:"3" limit:"at least 1" help:"Number of data nodes."`
	DataDir   directory  `placeholder:"DIR" computed:"a temporary directory, which is deleted at the end" help:"Directory for the data. The next start continues the cluster in it."`
	Secure    bool       `help:"Use TLS, with new certificates for all servers and for a client."`
	Port      int        `hidden:"" env:"-" default:"7070" help:"First port to try."`
	RedisPort int        `hidden:"" env:"-" default:"6379" help:"First port to try for Redis clients."`
	LogLevel  slog.Level `placeholder:"LEVEL" default:"error" limit:"debug, info, warn or error" help:"Lowest level that is logged."`

	originFlags
}

// Run runs the cluster until ctx is done or a node fails.
func (c *devCommand) Run(ctx context.Context, t *terminal) (err error) {
	if c.Nodes < 1 {
		return usageError(fmt.Errorf("--nodes %d: want at least 1", c.Nodes))
	}
	if err := httpguard.ValidateOrigins(c.AllowedOrigins); err != nil {
		return usageError(err)
	}
	signal.Ignore(syscall.SIGPIPE)       // Ctrl-C may terminate the reader of the output first
	if !signal.Ignored(syscall.SIGHUP) { // nohup ignores SIGHUP
		var stop context.CancelFunc
		ctx, stop = signal.NotifyContext(ctx, syscall.SIGHUP) // the terminal closes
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
	logs := logging.New(t.err, c.LogLevel, false)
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
		return usageError(fmt.Errorf("--nodes %d: the cluster in %s has %d; use that number, or another --data-dir", c.Nodes, dir, n))
	}
	config := devcluster.Config{OpenRepository: openRepository, Dir: dir, Layout: layout, Logger: logs.Logger, NewRegistry: newRegistry, Secure: c.Secure, Redis: true, RedisPort: c.RedisPort}
	config.AllowedOrigins = c.AllowedOrigins
	guide := devGuide{Layout: layout, dir: dir, isTemporary: isTemporary, origins: c.AllowedOrigins, clusters: t.clusterNames()}
	if c.Secure {
		if guide.clientDir, err = devcluster.CreateCertificates(dir, layout); err != nil {
			return err
		}
		certificates, err := certs.Open(certs.Config{Dir: guide.clientDir, Role: certs.Client})
		if err != nil {
			return err
		}
		defer certificates.Close()
		ctx = context.WithValue(ctx, credentialsKey{}, credentialsWith(certificates, nil, nil))
	}
	return runDevCluster(ctx, t.out, config, guide)
}

// runDevCluster runs a cluster until ctx is done after a signal, or until a node fails.
func runDevCluster(ctx context.Context, out io.Writer, config devcluster.Config, guide devGuide) (err error) {
	running, fail := context.WithCancelCause(ctx)
	defer fail(nil)
	config.Failed = func(node string, err error) {
		var rejected *mapclient.RejectedError
		if errors.As(err, &rejected) && rejected.Removed { // the user ran holdfast remove
			fmt.Fprintf(out, "\nNode %s was removed from the cluster and has stopped. The other nodes continue.\n", node)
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
		fmt.Fprintf(out, "The disk of %s has only %v free. PUTs fail when less than %v is free.\n", config.Dir, byteSize(free), byteSize(reserve))
	}
	c := devcluster.New(config)
	defer func() { err = errors.Join(err, c.Close()) }()
	if err = c.Start(running); err == nil {
		err = waitUntilReady(running, config.Layout)
	}
	if err == nil {
		guide.redis = c.RedisAddrs()
		guide.print(out)
		<-running.Done()
		fmt.Fprintln(out, "\nStopping the cluster.")
		err = context.Cause(running)
	}
	if ctx.Err() != nil {
		return nil
	}
	return err
}

// waitUntilReady waits until every node serves requests, for at most a minute.
func waitUntilReady(ctx context.Context, layout *devcluster.Layout) error {
	ctx, cancel := context.WithTimeout(ctx, time.Minute)
	defer cancel()
	for _, node := range layout.Nodes {
		for {
			err := checkReady(ctx, credentialsOf(ctx).scheme()+"://"+node.HTTP)
			if err == nil {
				break
			}
			if !wait.Sleep(ctx, 50*time.Millisecond) {
				return fmt.Errorf("node %s is not ready: %w", node.Name, err)
			}
		}
	}
	return nil
}

// checkReady returns an error while a node does not serve requests, or does not know the leading
// coordinator.
func checkReady(ctx context.Context, server string) error {
	if err := getJSON(ctx, server+"/readyz", nil); err != nil {
		return err
	}
	var seen mapjson.Cluster
	if err := getJSON(ctx, server+"/v1/cluster", &seen); err != nil {
		return err
	}
	if seen.Leader == "" {
		return errors.New("it does not know which coordinator leads")
	}
	return nil
}

// devGuide is what holdfast dev tells its user.
type devGuide struct {
	*devcluster.Layout
	dir         string
	isTemporary bool
	clientDir   string   // certificates for clients; "" without TLS
	redis       []string // an address for each node
	origins     []string // the value of --allowed-origins
	clusters    []string // the user's clusters of holdfast bundle
}

// print prints the servers' addresses, and commands to try.
func (g devGuide) print(w io.Writer) {
	scheme := "http"
	curl := "curl"
	redisCLI := "redis-cli"
	if g.clientDir != "" {
		scheme = "https"
		curl = "curl --cacert $c/" + certs.CAFile + " --cert $c/" + certs.ClientFile + " --key $c/" + certs.ClientKeyFile
		redisCLI += " --tls" + strings.TrimPrefix(curl, "curl") // both tools have these flags
	}
	fmt.Fprintf(w, "Holdfast is running: %d coordinators and %s in this process.\n\n", len(g.Coordinators), plural(len(g.Nodes), "node", "nodes"))
	for i, a := range g.Nodes {
		fmt.Fprintf(w, "  %-4s %s://%s  %s://%s\n", a.Name, scheme, a.HTTP, strings.Replace(scheme, "http", "redis", 1), g.redis[i])
	}
	for _, a := range g.Coordinators {
		fmt.Fprintf(w, "  %-4s %s://%s (coordinator)\n", a.Name, scheme, a.HTTP)
	}
	fmt.Fprintf(w, "\nOpen the console in a browser: %s://%s/\n", scheme, g.Nodes[0].HTTP)
	if g.clientDir != "" {
		fmt.Fprintf(w, "The browser must trust %s, and the console asks for a token.\n", filepath.Join(g.clientDir, certs.CAFile))
	}
	if len(g.origins) > 0 {
		fmt.Fprintf(w, "Web pages of %s may use the keys.\n", strings.Join(g.origins, ", "))
	} else {
		fmt.Fprintln(w, "Your own web pages need a flag, such as --allowed-origins http://localhost:5173.")
	}
	deletion := ""
	if g.isTemporary {
		deletion = " It is deleted when the cluster stops."
	}
	fmt.Fprintf(w, "\nThe data is in %s.%s Send requests to any node:\n\n", g.dir, deletion)
	node := func(i int) string { return scheme + "://" + g.Nodes[i%len(g.Nodes)].HTTP }
	if g.clientDir != "" { // the directory has the admin's certificate
		fmt.Fprintf(w, "  c=%s\n", g.clientDir)
	}
	fmt.Fprintf(w, "  %s -X PUT -d 'hello' %s/v1/kv/greeting\n", curl, node(0))
	fmt.Fprintf(w, "  %s -i -H 'Holdfast-Explain: 1' %s/v1/kv/greeting\n", curl, node(1))
	fmt.Fprintf(w, "  %s %s/v1/locate/greeting\n", curl, node(2))
	_, port, _ := net.SplitHostPort(g.redis[0])
	fmt.Fprintf(w, "  %s -p %s get greeting\n", redisCLI, port)
	if g.clientDir != "" {
		fmt.Fprintf(w, "\nFor holdfast commands in another terminal:\n\n  export HOLDFAST_CERTS_DIR=%s\n\nholdfast token create --role admin creates a token for other clients.\n", g.clientDir)
	}
	if len(g.clusters) > 0 {
		fmt.Fprintf(w, "\nThis user also has %s. So that holdfast commands in another terminal mean this cluster:\n\n  export HOLDFAST_SERVER=%s\n", strings.Join(g.clusters, ", "), g.Nodes[0].HTTP)
	}
	fmt.Fprintln(w, "\nPress Ctrl-C to stop.")
}
