package main

import (
	"cmp"
	"context"
	"fmt"
	"net"
	"net/http"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"go.yaml.in/yaml/v3"

	"github.com/holdfast-io/holdfast/dataplane/client"
	"github.com/holdfast-io/holdfast/partition"
	"github.com/holdfast-io/holdfast/scripts/internal/cluster"
	"github.com/holdfast-io/holdfast/scripts/internal/workload"
	"github.com/holdfast-io/holdfast/transport/certs"
	"github.com/holdfast-io/holdfast/transport/textfile"
	"github.com/holdfast-io/holdfast/transport/wait"
)

// targetFlags name the user's cluster, like the flags and variables of the holdfast command. Because a run causes load,
// it never chooses an installed cluster that the user has not named.
type targetFlags struct {
	Server    []string `placeholder:"URL" help:"Addresses of the nodes. Default: those of --cluster, or HOLDFAST_SERVER, or 127.0.0.1:7070."`
	Cluster   string   `placeholder:"NAME" help:"Name of a cluster set up with holdfast bundle. Supplies the defaults of --server and --certs-dir. Default: HOLDFAST_CLUSTER."`
	CertsDir  string   `placeholder:"DIR" help:"Directory containing ca.crt, to connect over TLS. If it also contains client.crt, that certificate identifies you. Default: that of --cluster, or HOLDFAST_CERTS_DIR."`
	TokenFile string   `placeholder:"FILE" env:"HOLDFAST_TOKEN_FILE" help:"File containing a bearer token. Default: the token in HOLDFAST_TOKEN."`
}

const (
	nodePort      = "7070"
	probeInterval = 200 * time.Millisecond
	probeTimeout  = 2 * time.Second
)

// target is a cluster that the user has started.
type target struct {
	servers      []*cluster.Member
	certificates *certs.Store  // nil without TLS
	token        *client.Token // nil if there is none
	client       *client.Client
	partitions   int
	version      partition.ClusterVersion // the cluster version when the run began

	isSilent map[*cluster.Member]*atomic.Bool // the server has not responded to the last probe
	failures atomic.Int64                     // how often a server has become silent
}

// connect returns the cluster, which must respond. The caller must close it.
func (f *targetFlags) connect(ctx context.Context) (_ *target, err error) {
	addresses, certsDir, err := f.resolve()
	if err != nil {
		return nil, err
	}

	t := &target{isSilent: map[*cluster.Member]*atomic.Bool{}}
	defer func() {
		if err != nil {
			t.close()
		}
	}()
	scheme := "http"
	if certsDir != "" {
		scheme = "https"
		if t.certificates, err = certs.Open(certs.Config{Dir: certsDir, Role: certs.Client}); err != nil {
			return nil, fmt.Errorf("--certs-dir: %w", err)
		}
	}
	if f.TokenFile != "" {
		t.token = client.TokenFile(f.TokenFile)
	} else if text := os.Getenv("HOLDFAST_TOKEN"); text != "" {
		t.token = client.NewToken(text)
	}
	workload.UseCredentials(t.certificates, t.token)

	for _, address := range addresses {
		url, err := client.ParseServer(address, scheme)
		if err != nil {
			return nil, fmt.Errorf("--server: %w", err)
		}
		m := cluster.External(address, url)
		t.servers = append(t.servers, m)
		t.isSilent[m] = new(atomic.Bool)
	}

	config := client.Config{Servers: addresses, Certificates: t.certificates, Token: t.token, FailFast: true}
	if t.client, err = client.New(config); err != nil {
		return nil, err
	}
	m, err := t.client.Partitions(ctx)
	if err != nil {
		return nil, fmt.Errorf("%w; name the nodes of a running cluster with --server or --cluster", err)
	}
	if t.partitions = len(m.Partitions); t.partitions == 0 {
		return nil, fmt.Errorf("the cluster at %s still waits for its nodes; run holdfast wait-ready first", addresses[0])
	}

	described, err := t.client.Cluster(ctx)
	if err != nil {
		return nil, fmt.Errorf("read the cluster version: %w", err)
	}
	t.version = described.ClusterVersion
	return t, nil
}

// resolve returns the addresses and the directory of the certificates, with the defaults of --cluster.
func (f *targetFlags) resolve() (addresses []string, certsDir string, err error) {
	addresses = f.Server
	certsDir = f.CertsDir
	name := f.Cluster
	if name == "" { // the flag --cluster overrides the variables
		name = os.Getenv("HOLDFAST_CLUSTER")
		certsDir = cmp.Or(certsDir, os.Getenv("HOLDFAST_CERTS_DIR"))
		if list := os.Getenv("HOLDFAST_SERVER"); list != "" && len(addresses) == 0 {
			addresses = strings.Split(list, ",")
		}
	}

	if name != "" {
		configDir := cmp.Or(os.Getenv("XDG_CONFIG_HOME"), filepath.Join(os.Getenv("HOME"), ".config"))
		dir := filepath.Join(configDir, "holdfast", name)
		installed, err := installedNodes(dir)
		if err != nil {
			return nil, "", fmt.Errorf("--cluster %s: %w", name, err)
		}
		certsDir = cmp.Or(certsDir, dir)
		if len(addresses) == 0 {
			addresses = installed
		}
	}

	if len(addresses) == 0 { // this is also the forwarded port of a cluster in Kubernetes
		addresses = []string{net.JoinHostPort("127.0.0.1", nodePort)}
	}
	return addresses, certsDir, nil
}

// installedNodes returns the addresses of the nodes in a directory that holdfast bundle has written.
func installedNodes(dir string) (addresses []string, err error) {
	text, err := textfile.Read(filepath.Join(dir, "cluster.yaml"))
	if err != nil {
		return nil, err
	}
	var installed struct{ Nodes []struct{ Host string } }
	if err := yaml.Unmarshal(text, &installed); err != nil {
		return nil, err
	}

	for _, n := range installed.Nodes {
		addresses = append(addresses, net.JoinHostPort(n.Host, nodePort))
	}
	return addresses, nil
}

func (t *target) close() {
	if t.client != nil {
		t.client.Close()
	}
	if t.certificates != nil {
		t.certificates.Close()
	}
}

// startProbing keeps finding out which servers respond. Otherwise all clients would soon wait for a paused one.
func (t *target) startProbing(ctx context.Context) (stop func()) {
	ctx, cancel := context.WithCancel(ctx)
	var probing sync.WaitGroup
	for _, m := range t.servers {
		probing.Go(func() {
			for wait.Sleep(ctx, probeInterval) {
				t.probe(ctx, m)
			}
		})
	}
	return func() {
		cancel()
		probing.Wait()
	}
}

func (t *target) probe(ctx context.Context, m *cluster.Member) {
	limited, cancel := context.WithTimeout(ctx, probeTimeout)
	defer cancel()
	isSilent := workload.StatusOf(limited, m, "/livez") != http.StatusOK
	if ctx.Err() != nil {
		return
	}

	if wasSilent := t.isSilent[m].Swap(isSilent); isSilent && !wasSilent {
		t.failures.Add(1)
	}
}

func (t *target) responds(m *cluster.Member) bool { return !t.isSilent[m].Load() }

func (t *target) countResponding() (count int) {
	for _, m := range t.servers {
		if t.responds(m) {
			count++
		}
	}
	return count
}
