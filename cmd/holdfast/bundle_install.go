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
	"github.com/holdfast-io/holdfast/coordinator/datadir"
	"github.com/holdfast-io/holdfast/transport/certs"
	"github.com/holdfast-io/holdfast/transport/wait"
)

type bundleInstallCommand struct {
	File    string        `arg:"" help:"A .tar file of holdfast bundle create, or - for standard input."`
	Renew   bool          `env:"-" help:"Replace the certificates of an earlier bundle, and keep the configuration. Running servers take them within 10 seconds."`
	Timeout time.Duration `placeholder:"DURATION" default:"30s" help:"Longest wait for the servers to start, and then for a healthy cluster."`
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
		return usageError(fmt.Errorf("bundle %s: %w", c.File, err))
	}
	if b.Config.Node == nil {
		if t.configDir == "" {
			return usageError(errNoConfigDir)
		}
		return c.write(t, b, filepath.Join(t.configDir, b.Cluster), nil)
	}
	owners, err := serviceUsers(t.machineDir, b.Config)
	if err == nil && !c.Renew {
		err = errors.Join(checkAddress(ctx, b.Config.Node.HTTPAddr), checkUnits(ctx))
	}
	if err != nil {
		return usageError(err)
	}
	if err := c.write(t, b, t.machineDir, owners); err != nil || c.Renew {
		return err
	}
	return c.start(ctx, t, b.Config)
}

func (c *bundleInstallCommand) write(t *terminal, b *bundle.Bundle, dir string, owners bundle.Owners) error {
	write := b.Install
	result := "Installed the bundle of cluster %s in %s.\n"
	if c.Renew {
		write = b.Renew
		result = "Replaced the certificates of cluster %s in %s.\n"
	}
	if err := write(dir, owners); err != nil {
		return usageError(err)
	}
	_, err := fmt.Fprintf(t.out, result, b.Cluster, dir)
	return err
}

// The package has these units, and creates their users.
const (
	coordinatorUnit = "holdfast-coordinator"
	nodeUnit        = "holdfast-node"
	coordinatorUser = "holdfast-coordinator"
	nodeUser        = "holdfast"
)

// serviceUsers returns the owners of the servers' certificates in a machine's directory.
func serviceUsers(dir string, config bundle.Config) (bundle.Owners, error) {
	if os.Geteuid() != 0 {
		return nil, errors.New("this is the bundle of a machine: install it there, as root")
	}
	node, err := lookUpOwner(nodeUser)
	if err != nil || config.Coordinator == nil {
		return bundle.Owners{certs.Node: node}, err
	}

	// A coordinator that the unit of 0.3.0 has started still runs as the node's user, and must be able to read
	// renewed certificates. The current unit takes them over at the next start.
	installed, err := os.Stat(filepath.Join(dir, string(certs.Coordinator)))
	if err == nil && datadir.UserOf(installed) == node.UID {
		return bundle.Owners{certs.Node: node, certs.Coordinator: node}, nil
	}

	coordinator, err := lookUpOwner(coordinatorUser)
	return bundle.Owners{certs.Node: node, certs.Coordinator: coordinator}, err
}

func lookUpOwner(name string) (*bundle.Owner, error) {
	u, err := user.Lookup(name)
	if err != nil {
		return nil, fmt.Errorf("%w: install the package first, as in docs/operate/install.md", err)
	}
	uid, uidErr := strconv.Atoi(u.Uid)
	gid, gidErr := strconv.Atoi(u.Gid)
	return &bundle.Owner{UID: uid, GID: gid}, errors.Join(uidErr, gidErr)
}

// checkAddress detects the bundle of another machine.
func checkAddress(ctx context.Context, address string) error {
	host, err := splitAddress(address)
	if err != nil {
		return err
	}
	listener, err := new(net.ListenConfig).Listen(ctx, "tcp", net.JoinHostPort(host, "0"))
	if errors.Is(err, syscall.EADDRNOTAVAIL) {
		return fmt.Errorf("the bundle is for %s, and this machine does not have that address. Behind NAT, create the bundles with host names", host)
	} else if err != nil {
		return err
	}
	return listener.Close()
}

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

// start starts the machine's servers, and waits for them. It never permits a bootstrap: the machine may be
// reinstalled from its old bundle. Coordinators on three machines need no permit, and a single one asks for it.
func (c *bundleInstallCommand) start(ctx context.Context, t *terminal, config bundle.Config) error {
	units := []string{nodeUnit}
	if config.Coordinator != nil {
		units = append(units, coordinatorUnit)
	}
	if err := systemctl(ctx, append([]string{"enable", "--now"}, units...)...); err != nil {
		return err
	}
	own := targetOfConfig(config)
	credentials, err := credentialFlags{}.openCredentials(nil, own.identity)
	if err != nil {
		return err
	}
	defer credentials.close()
	ctx = context.WithValue(ctx, credentialsKey{}, credentials)
	waiting, cancel := context.WithTimeout(ctx, c.Timeout)
	defer cancel()
	for _, server := range own.servers {
		if err := serverStates["startup"].wait(waiting, "https://"+server); err != nil {
			return fmt.Errorf("%w\nThe bundle is installed, but a server does not start. For the reason, run: %s", err, showLog)
		}
	}
	fmt.Fprintf(t.out, "Started %s.\n\n", strings.Join(units, " and "))
	return c.showCluster(ctx, t, config.CoordinatorURLs(), own.servers)
}

// showCluster prints what the cluster waits for, or else its status. So the last machine's command shows
// whether the cluster works.
func (c *bundleInstallCommand) showCluster(ctx context.Context, t *terminal, coordinators, servers []string) error {
	waiting, cancel := context.WithTimeout(ctx, c.Timeout)
	defer cancel()
	for {
		if obstacle := findObstacle(ctx, coordinators); obstacle != "" {
			_, err := fmt.Fprintln(t.out, obstacle)
			return err
		}
		s, err := serverFlags{Server: servers, Timeout: readyRequestTimeout}.getStatus(ctx)
		if (err != nil || s.IsDegraded()) && wait.Sleep(waiting, pollInterval) {
			continue
		}
		if err != nil {
			return fmt.Errorf("%w\nThe servers have started, but have not joined a cluster. Firewalls must allow the ports 7071 and 7081. For the reason, run: %s", err, showLog)
		}
		printStatus(t.out, s)
		return nil
	}
}

// findObstacle returns what an operator must do before the coordinators can bootstrap a cluster, or "". A
// coordinator without a cluster has no RBAC policy, so it responds to a node's certificate with 503, and gives no reason.
func findObstacle(ctx context.Context, coordinators []string) string {
	var missing []string
	for _, coordinator := range coordinators {
		attempt, cancel := context.WithTimeout(ctx, readyRequestTimeout)
		err := getJSON(attempt, coordinator+"/v1/cluster", nil)
		cancel()
		var response *problem
		switch {
		case err == nil:
			return ""
		case !errors.As(err, &response):
			missing = append(missing, "  "+err.Error())
		case len(coordinators) == 1 && response.Status == http.StatusServiceUnavailable:
			return "The only coordinator has no cluster. If it has lost its disk, see the runbook \"A coordinator waits with an empty directory\".\n" +
				"Only to create a new, empty cluster, run once on its machine: holdfast coordinators bootstrap --data-dir " + bundle.DataDir + "/coordinator"
		}
	}
	if len(missing) > 0 {
		return "A new cluster starts when all its coordinators run. Install the bundles of their machines:\n" + strings.Join(missing, "\n")
	}
	return ""
}
