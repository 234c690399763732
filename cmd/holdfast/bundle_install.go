package main

import (
	"context"
	"errors"
	"fmt"
	"net"
	"net/http"
	"os"
	"os/exec"
	"os/user"
	"path/filepath"
	"strconv"
	"strings"
	"syscall"
	"time"

	"github.com/holdfast-io/holdfast/cmd/internal/bundle"
	"github.com/holdfast-io/holdfast/dataplane/admin"
	"github.com/holdfast-io/holdfast/transport/certs"
	"github.com/holdfast-io/holdfast/transport/wait"
)

type bundleInstallCommand struct {
	File    string        `arg:"" help:"A .tar file from holdfast bundle create, or - for standard input."`
	Renew   bool          `env:"-" help:"Replace the certificates of an earlier bundle, and keep the configuration. Running servers load them within 10 seconds."`
	Timeout time.Duration `placeholder:"DURATION" default:"30s" help:"Maximum time to wait for the servers to start, and again for the cluster to become healthy."`
}

// Run installs a bundle.
func (c *bundleInstallCommand) Run(ctx context.Context, t *terminal) error {
	input, err := t.openInput(c.File)
	if err != nil {
		return err
	}
	defer input.Close()
	b, err := readInterruptibly(ctx, func() (*bundle.Bundle, error) { return bundle.Read(input) })
	if err != nil {
		return usageErrorf("bundle %s: %w", c.File, err)
	}

	if b.Config.Node == nil { // a bundle without a node is the administrator's
		if t.configDir == "" {
			return usageError(errNoConfigDir)
		}
		var currentUser bundle.Owners // without owners, the files belong to the user of this process
		return c.write(t, b, filepath.Join(t.configDir, b.Cluster), currentUser)
	}
	return c.installOnMachine(ctx, t, b)
}

// installOnMachine installs a machine's bundle. Unless this is a renewal, it also starts the servers.
func (c *bundleInstallCommand) installOnMachine(ctx context.Context, t *terminal, b *bundle.Bundle) error {
	owners, err := certificateOwners(b.Config)
	if err != nil {
		return usageError(err)
	}
	if c.Renew {
		return c.write(t, b, t.machineDir, owners)
	}

	if err := errors.Join(checkAddress(ctx, b.Config.Node.HTTPAddr), checkUnits(ctx)); err != nil {
		return usageError(err)
	}
	if err := c.write(t, b, t.machineDir, owners); err != nil {
		return err
	}
	return c.start(ctx, t, b.Config)
}

// write installs the bundle's files in dir or, with --renew, replaces only the certificates there.
func (c *bundleInstallCommand) write(t *terminal, b *bundle.Bundle, dir string, owners bundle.Owners) error {
	if c.Renew {
		return renewCertificates(t, b, dir, owners)
	}

	if err := b.Install(dir, owners); err != nil {
		return usageError(err)
	}
	_, err := fmt.Fprintf(t.out, "Installed the bundle of cluster %s in %s.\n", b.Cluster, dir)
	return err
}

// renewCertificates replaces the certificates in dir and its subdirectories. Because a bundle knows nothing of what an
// operator has added there by hand, it warns of what the renewal drops or leaves out.
func renewCertificates(t *terminal, b *bundle.Bundle, dir string, owners bundle.Owners) error {
	// These lists only serve the warnings, and most files contain no certificates, so errors are ignored.
	paths, _ := filepath.Glob(filepath.Join(dir, "*"))
	paths = append(paths, dir)
	before := map[string][]certs.Certificate{}
	for _, path := range paths {
		before[path], _ = certs.List(path)
	}

	if err := b.Renew(dir, owners); err != nil {
		return usageError(err)
	}

	for _, path := range paths {
		t.warnOfDroppedNames(path, before[path])
		for _, old := range before[path] {
			if old.File != certs.CAFile && !b.HasCertificateOf(old.Owner) {
				fmt.Fprintf(t.err, "Warning: the bundle does not renew the certificate of %s in %s; "+
					"use holdfast cert with --overwrite.\n", safeText(old.Owner), path)
			}
		}
	}
	_, err := fmt.Fprintf(t.out, "Replaced the certificates of cluster %s in %s.\n", b.Cluster, dir)
	return err
}

// The deb and rpm packages install these systemd units and create these users.
const (
	coordinatorUnit = "holdfast-coordinator"
	nodeUnit        = "holdfast-node"
	coordinatorUser = "holdfast-coordinator"
	nodeUser        = "holdfast"
)

// certificateOwners returns the owners of the servers' certificates on a machine.
func certificateOwners(config bundle.Config) (bundle.Owners, error) {
	if os.Geteuid() != 0 {
		return nil, errors.New("this is the bundle of a machine: install it there, as root")
	}
	node, err := lookUpOwner(nodeUser)
	if err != nil {
		return nil, err
	}
	if config.Coordinator == nil {
		return bundle.Owners{certs.Node: node}, nil
	}

	coordinator, err := lookUpOwner(coordinatorUser)
	if err != nil {
		return nil, err
	}
	return bundle.Owners{certs.Node: node, certs.Coordinator: coordinator}, nil
}

func lookUpOwner(name string) (*bundle.Owner, error) {
	u, err := user.Lookup(name)
	if err != nil {
		return nil, fmt.Errorf("%w: install the package first, as in docs/operate/install.md", err)
	}
	uid, uidErr := strconv.Atoi(u.Uid)
	gid, gidErr := strconv.Atoi(u.Gid)
	if err := errors.Join(uidErr, gidErr); err != nil {
		return nil, err
	}
	return &bundle.Owner{UID: uid, GID: gid}, nil
}

// checkAddress detects a bundle that is meant for another machine, by trying to listen on its host.
func checkAddress(ctx context.Context, address string) error {
	host, err := parseHost(address)
	if err != nil {
		return err
	}

	listener, err := new(net.ListenConfig).Listen(ctx, "tcp", net.JoinHostPort(host, "0"))
	if errors.Is(err, syscall.EADDRNOTAVAIL) {
		return fmt.Errorf("the bundle is for %s, and this machine does not have that address. "+
			"Behind NAT, create the bundles with host names", host)
	}
	if err != nil {
		return err
	}
	return listener.Close()
}

// checkUnits returns an error unless systemd knows the units of both servers.
func checkUnits(ctx context.Context) error {
	if err := systemctl(ctx, "cat", coordinatorUnit, nodeUnit); err != nil {
		return fmt.Errorf("the servers need systemd and the package's units, as in docs/operate/install.md: %w", err)
	}
	return nil
}

func systemctl(ctx context.Context, args ...string) error {
	var errOut strings.Builder
	cmd := exec.CommandContext(ctx, "systemctl", args...) //nolint:gosec // the arguments are constants
	cmd.Stderr = &errOut
	if err := cmd.Run(); err != nil {
		return fmt.Errorf("systemctl %s: %w: %s", strings.Join(args, " "), err, strings.TrimSpace(errOut.String()))
	}
	return nil
}

// start starts the machine's servers and waits for them.
//
// It never gives a coordinator the permit to bootstrap a new cluster, because the machine may have been reinstalled
// from its old bundle. Coordinators on three machines bootstrap without a permit, and for a single coordinator,
// findObstacle tells the operator how to grant one.
func (c *bundleInstallCommand) start(ctx context.Context, t *terminal, config bundle.Config) error {
	units := []string{nodeUnit}
	if config.Coordinator != nil {
		units = append(units, coordinatorUnit)
	}
	if err := systemctl(ctx, append([]string{"enable", "--now"}, units...)...); err != nil {
		return err
	}

	own := targetOfConfig(config)
	clientConfig := admin.Config{Servers: own.servers, Timeout: readyRequestTimeout}
	cluster, disconnect, err := credentialFlags{}.connect(clientConfig, own.identity)
	if err != nil {
		return err
	}
	defer disconnect()

	if err := c.waitStarted(ctx, cluster.Servers()); err != nil {
		return fmt.Errorf("%w\nThe bundle is installed, but a server does not start. To see why, run: %s",
			err, journalctlLine)
	}
	fmt.Fprintf(t.out, "Started %s.\n\n", strings.Join(units, " and "))
	return c.waitAndReport(ctx, t, cluster, config.CoordinatorURLs())
}

// waitStarted waits until all servers have started, for up to --timeout in total.
func (c *bundleInstallCommand) waitStarted(ctx context.Context, servers []*admin.Server) error {
	ctx, cancel := context.WithTimeout(ctx, c.Timeout)
	defer cancel()
	for _, server := range servers {
		if err := serverStates["startup"].wait(ctx, server); err != nil {
			return err
		}
	}
	return nil
}

// waitAndReport waits for a healthy cluster, and prints its status or what the operator must do first. Installing the
// last machine therefore shows whether the whole cluster works.
func (c *bundleInstallCommand) waitAndReport(
	ctx context.Context, t *terminal, cluster *admin.Client, coordinators []string,
) error {
	// Only the pauses use the timeout, so that it never cuts off the request whose result is shown.
	pauseCtx, cancel := context.WithTimeout(ctx, c.Timeout)
	defer cancel()
	for {
		if obstacle := findObstacle(ctx, cluster, coordinators); obstacle != "" {
			_, err := fmt.Fprintln(t.out, obstacle)
			return err
		}

		s, err := cluster.Status(ctx)
		isHealthy := err == nil && !s.IsDegraded()
		if !isHealthy && wait.Sleep(pauseCtx, pollInterval) {
			continue
		}

		// The cluster is healthy or the time is up, so the last response is final.
		if err != nil {
			return fmt.Errorf("%w\nThe servers have started, but have not joined a cluster. "+
				"Firewalls must allow the ports 7071 and 7081. To see why, run: %s", err, journalctlLine)
		}
		printStatus(t.out, s)
		return nil
	}
}

// findObstacle returns what an operator must do before the coordinators can bootstrap a cluster, or "" if nothing.
// It must infer the reason, because a coordinator without a cluster lacks an RBAC policy and therefore answers a
// node's certificate with a bare 503.
func findObstacle(ctx context.Context, cluster *admin.Client, coordinators []string) string {
	var missing []string
	for _, address := range coordinators {
		coordinator, err := cluster.Server(address)
		if err != nil {
			return err.Error()
		}

		switch _, err := coordinator.Cluster(ctx); {
		case err == nil:
			return "" // the cluster exists already
		case isUnanswered(err):
			missing = append(missing, "  "+err.Error())
		case len(coordinators) == 1 && responseStatus(err) == http.StatusServiceUnavailable:
			return "The only coordinator has no cluster. " +
				"If it has lost its disk, see the runbook \"A coordinator waits with an empty directory\".\n" +
				"Only to create a new, empty cluster, run once on its machine: " +
				"holdfast coordinators bootstrap --data-dir " + bundle.DataDir + "/coordinator"
		}
	}

	if len(missing) > 0 {
		return "A new cluster starts when all its coordinators run. Install the bundles of their machines:\n" +
			strings.Join(missing, "\n")
	}
	return ""
}
