package main

import (
	"context"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"sync"

	"github.com/holdfast-io/holdfast/coordinator/access/signedtoken"
	"github.com/holdfast-io/holdfast/scripts/internal/cluster"
	"github.com/holdfast-io/holdfast/scripts/internal/machine"
	"github.com/holdfast-io/holdfast/transport/certs"
)

// coordinatorLimit is the memory that the Helm chart requests for a coordinator.
const coordinatorLimit = 256 * mib

// target is the cluster under attack.
type target struct {
	*cluster.Cluster
	binary string
	limit  int64             // the memory limit of a node, in bytes, or 0 for none
	nodes  []*cluster.Member // the three nodes that get requests
	token  string            // a token with all permissions
	roots  *x509.CertPool

	nodeFlags []string
	sharesCPU bool // the servers have the same priority as their clients

	issuerKey *signedtoken.PrivateKey

	mu      sync.Mutex
	cgroups map[string]*machine.Cgroup // by process
	peak    sample                     // the highest share of a limit since takePeak
}

// sample is the memory of a process outside the page cache.
type sample struct {
	name           string
	bytes, sockets int64
	share          float64 // bytes divided by the limit
}

// serve starts a cluster with TLS and tokens, calls use, and stops the cluster.
func (t *target) serve(ctx context.Context, dir string, use func() error) (err error) {
	t.cgroups = map[string]*machine.Cgroup{}
	t.roots = x509.NewCertPool()
	defer func() {
		for _, cgroup := range t.cgroups {
			err = errors.Join(err, cgroup.Close())
		}
	}()

	o := cluster.Options{Binary: t.binary, Dir: dir, Coordinators: 1, Partitions: 16, Secure: true, Redis: true, Place: t.place}
	o.NodeFlags = []string{"--max-connection-age=1h"} // the witness must keep its connections during the mix
	o.NodeFlags = append(o.NodeFlags, t.nodeFlags...)
	return cluster.Run(ctx, o, func(c *cluster.Cluster) error {
		t.Cluster = c
		t.nodes = slices.Clone(c.Nodes)
		if err := errors.Join(c.WaitBalanced(ctx), t.createCredentials(ctx), t.createIssuer(ctx)); err != nil {
			return err
		}
		return use()
	})
}

// place gives a process a cgroup. Servers get a higher priority than their clients, which would normally run on other
// machines: a starved server times out before it runs out of memory, and that would prove nothing.
func (t *target) place(name string) (host string, command []string, err error) {
	nice := []string{"nice", "-n", "-5"}
	if t.sharesCPU {
		nice = nil
	}
	if t.limitOf(name) == 0 {
		return "127.0.0.1", nice, nil
	}

	cgroup, err := machine.NewCgroup(t.limitOf(name))
	if err != nil {
		return "", nil, err
	}
	t.mu.Lock()
	defer t.mu.Unlock()
	t.cgroups[name] = cgroup
	return "127.0.0.1", append(cgroup.Command(), nice...), cgroup.CountSockets()
}

func (t *target) limitOf(name string) int64 {
	if strings.HasPrefix(name, "c") {
		return coordinatorLimit
	}
	return t.limit
}

func (t *target) createCredentials(ctx context.Context) error {
	pem, err := os.ReadFile(filepath.Join(t.ClientCerts, certs.CAFile))
	if err != nil {
		return err
	}
	t.roots.AppendCertsFromPEM(pem)
	if t.token, err = t.run(ctx, "token", "create", "--role", "admin", "--ttl", "24h"); err != nil {
		return err
	}

	// A large policy makes the responses of the RBAC routes large.
	for role := range 16 {
		args := []string{"role", "set", fmt.Sprint("filler", role)}
		for grant := range 40 {
			args = append(args, fmt.Sprintf("--grant=read:%01000d", grant))
		}
		if _, err := t.run(ctx, args...); err != nil {
			return err
		}
	}
	return nil
}

// run runs a command of the binary as the administrator, and returns its output.
func (t *target) run(ctx context.Context, args ...string) (string, error) {
	var messages strings.Builder
	command := exec.CommandContext(ctx, t.binary, args...)
	command.Env = append(os.Environ(), "HOLDFAST_SERVER="+t.Coordinators[0].HTTP, "HOLDFAST_CERTS_DIR="+t.ClientCerts)
	command.Stderr = &messages
	out, err := command.Output()
	if err != nil {
		return "", fmt.Errorf("holdfast %s %s: %w: %s", args[0], args[1], err, &messages)
	}
	return strings.TrimSpace(string(out)), nil
}

// burstSize returns a number of clients with which a copy of the largest value for each would exceed the limit.
func (t *target) burstSize(a *attack) int {
	if a.isFlood {
		return 4500
	}
	return max(200, int(t.limit/maxValue+16))
}

func (t *target) node(number int) *cluster.Member { return t.nodes[number%len(t.nodes)] }

// dial connects from one of 250 addresses, because a single address does not get all of a server's connections.
func dial(ctx context.Context, addr string, number int) (net.Conn, error) {
	if number == routedSource {
		return dialFrom(ctx, addr, nil)
	}
	return dialFrom(ctx, addr, &net.TCPAddr{IP: net.IPv4(127, 0, 1, byte(1+number%250))})
}

func dialFrom(ctx context.Context, addr string, source net.Addr) (net.Conn, error) {
	dialer := net.Dialer{LocalAddr: source}
	c, err := dialer.DialContext(ctx, "tcp", addr)
	if err != nil {
		return nil, err
	}
	return c, c.(*net.TCPConn).SetLinger(0) // closed connections would use up the ports
}

// tlsConfig selects the cheapest key exchange, because a run makes 300,000 handshakes.
func (t *target) tlsConfig() *tls.Config {
	return &tls.Config{
		RootCAs: t.roots, ServerName: "127.0.0.1", MinVersion: tls.VersionTLS12, CurvePreferences: []tls.CurveID{tls.X25519},
	}
}

func (t *target) dialTLS(ctx context.Context, addr string, number int, protocols ...string) (*tls.Conn, error) {
	raw, err := dial(ctx, addr, number)
	if err != nil {
		return nil, err
	}
	config := t.tlsConfig()
	config.NextProtos = protocols
	c := tls.Client(raw, config)
	if err := c.HandshakeContext(ctx); err != nil {
		return nil, errors.Join(err, raw.Close())
	}
	return c, nil
}

// sampleMemory updates the peak, and returns it.
func (t *target) sampleMemory() sample {
	t.mu.Lock()
	defer t.mu.Unlock()
	for name, cgroup := range t.cgroups {
		anonymous, sockets, err := cgroup.Memory()
		if err != nil {
			panic(err) // the cgroup exists until the end of serve
		}
		bytes := anonymous + sockets
		if share := float64(bytes) / float64(t.limitOf(name)); share > t.peak.share {
			t.peak = sample{name, bytes, sockets, share}
		}
	}
	return t.peak
}

func (t *target) takePeak() sample {
	t.mu.Lock()
	defer t.mu.Unlock()
	peak := t.peak
	t.peak = sample{}
	return peak
}

// checkKills returns an error if the kernel has killed a process, which may also be a script worker.
func (t *target) checkKills() (errs error) {
	t.mu.Lock()
	defer t.mu.Unlock()
	for name, cgroup := range t.cgroups {
		kills, err := cgroup.OOMKills()
		if kills > 0 {
			err = fmt.Errorf("%s has had %d OOM kills", name, kills)
		}
		errs = errors.Join(errs, err)
	}
	return errs
}

func (t *target) backupDir() string { return filepath.Join(t.Options.Dir, "backups") }

// beginMaintenance schedules backups, and starts a node to which replicas then move.
func (t *target) beginMaintenance(ctx context.Context) error {
	if err := os.Mkdir(t.backupDir(), 0o700); err != nil {
		return err
	}
	if _, err := t.run(ctx, "backup", "init", t.backupDir()); err != nil {
		return err
	}
	if _, err := t.run(ctx, "backup", "schedule", "set", t.backupDir(), "--every", "30s", "--keep", "1"); err != nil {
		return err
	}
	_, err := t.Join()
	return err
}

// checkMaintenance returns an error until the moves and a backup are complete.
func (t *target) checkMaintenance(ctx context.Context) error {
	if err := t.Balanced(ctx, len(t.Nodes)); err != nil {
		return err
	}
	_, err := t.run(ctx, "backup", "verify", t.backupDir())
	return err
}
