package main

import (
	"context"
	"errors"
	"fmt"
	"net"
	"os"
	"os/exec"
	"os/user"
	"path/filepath"
	"strconv"
	"strings"
	"syscall"
	"time"

	"github.com/holdfast-io/holdfast/cmd/internal/bundle"
	"github.com/holdfast-io/holdfast/partition/mapjson"
	"github.com/holdfast-io/holdfast/transport/certs"
	"github.com/holdfast-io/holdfast/transport/wait"
)

type bundleCommand struct {
	Create  bundleCreateCommand  `cmd:"" help:"Write the certificates and the configuration of a new cluster, or of new machines."`
	Install bundleInstallCommand `cmd:"" help:"Install a machine's bundle and start its servers, or install the administrator's bundle."`
}

type bundleCreateCommand struct {
	Name  string   `arg:"" help:"Name of the cluster, such as shop."`
	Hosts []string `arg:"" optional:"" name:"host" help:"Host name or IP address of each machine, or HOST=ZONE. Each gets a node. Three machines of a new cluster also get a coordinator."`

	Out        directory     `env:"-" placeholder:"DIR" default:"." help:"Directory for the bundles. It is created if it does not exist."`
	Renew      bool          `env:"-" help:"Write bundles with new certificates for the named machines. Without hosts: for all, and for the administrator."`
	Partitions int           `env:"-" placeholder:"N" computed:"256" limit:"a power of two, 1 to 16384" help:"Number of partitions of a new cluster."`
	Kubernetes string        `env:"-" placeholder:"NAMESPACE" help:"Write the secrets for the Helm chart. The hosts are then further names of all pods, such as that of a load balancer."`
	Nodes      int           `env:"-" placeholder:"N" computed:"3" limit:"1 to 1000" help:"Number of nodes in Kubernetes."`
	CAKey      directory     `name:"ca-key" env:"-" placeholder:"FILE" computed:"ca.key in ~/.config/holdfast/NAME, which a new cluster gets" help:"Key of the CA."`
	Lifetime   time.Duration `env:"-" placeholder:"DURATION" computed:"5 years" help:"Time after which the certificates expire."`
}

// errNoConfigDir means that the user has no place for clusters.
var errNoConfigDir = errors.New("there is no configuration directory: set HOME or XDG_CONFIG_HOME to an absolute path")

// Run writes the bundles, and says what to do with them.
func (c *bundleCreateCommand) Run(t *terminal) error {
	if t.configDir == "" {
		return usageError(errNoConfigDir)
	}
	dir := filepath.Join(t.configDir, c.Name)
	_, notKnown := os.Stat(filepath.Join(dir, bundle.ClusterFile))
	written, err := bundle.Create(bundle.Request{
		Name: c.Name, Hosts: c.Hosts, ConfigDir: t.configDir, Out: string(c.Out), CAKey: string(c.CAKey), Lifetime: c.Lifetime,
		Renew: c.Renew, Partitions: c.Partitions, Namespace: c.Kubernetes, Pods: c.Nodes,
	})
	if err != nil {
		return usageError(err)
	}
	if notKnown != nil {
		fmt.Fprintf(t.out, "Created the new cluster %s in %s.\n", c.Name, dir)
		if len(t.clusterNames()) > 1 {
			fmt.Fprintln(t.out, "This user has several clusters, so commands now need --cluster or HOLDFAST_CLUSTER.")
		}
		if c.CAKey == "" {
			fmt.Fprintf(t.out, "Back that directory up, and keep it off the servers: whoever has its %s can add nodes.\n", certs.CAKeyFile)
		}
		fmt.Fprintln(t.out)
	}
	rows := table{{"FILE", "FOR", "CONTENT"}}
	for _, w := range written {
		rows.add(w.File, w.For, w.Content)
	}
	if err := rows.print(t.out); err != nil {
		return err
	}
	install := "holdfast bundle install FILE"
	if c.Renew {
		install = "holdfast bundle install --renew FILE"
	}
	_, err = fmt.Fprintf(t.out, "\nInstall a .tar file with: %s\nThe files contain private keys: delete them afterwards.\n", install)
	return err
}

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
	owner, err := serviceUser()
	if err == nil && !c.Renew {
		err = errors.Join(checkAddress(ctx, b.Config.Node.HTTPAddr), checkUnits(ctx))
	}
	if err != nil {
		return usageError(err)
	}
	if err := c.write(t, b, t.machineDir, owner); err != nil || c.Renew {
		return err
	}
	return c.start(ctx, t, b.Config)
}

func (c *bundleInstallCommand) write(t *terminal, b *bundle.Bundle, dir string, owner *bundle.Owner) error {
	write := b.Install
	result := "Installed the bundle of cluster %s in %s.\n"
	if c.Renew {
		write = b.Renew
		result = "Replaced the certificates of cluster %s in %s.\n"
	}
	if err := write(dir, owner); err != nil {
		return usageError(err)
	}
	_, err := fmt.Fprintf(t.out, result, b.Cluster, dir)
	return err
}

// The package has these units, and creates their user.
const (
	coordinatorUnit = "holdfast-coordinator"
	nodeUnit        = "holdfast-node"
	unitUser        = "holdfast"
)

// serviceUser returns the owner of the servers' certificates.
func serviceUser() (*bundle.Owner, error) {
	if os.Geteuid() != 0 {
		return nil, errors.New("this is the bundle of a machine: install it there, as root")
	}
	u, err := user.Lookup(unitUser)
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
			return fmt.Errorf("%w\nThe servers have started, but have not joined a cluster. Check that firewalls allow the ports 7071 and 7081, and run: %s", err, showLog)
		}
		printStatus(t.out, s)
		return nil
	}
}

// findObstacle returns what an operator must do before the coordinators can bootstrap a cluster, or "".
func findObstacle(ctx context.Context, coordinators []string) string {
	var missing []string
	obstacle := ""
	for _, coordinator := range coordinators {
		var seen mapjson.Cluster
		attempt, cancel := context.WithTimeout(ctx, readyRequestTimeout)
		err := getJSON(attempt, coordinator+"/v1/cluster", &seen)
		cancel()
		switch {
		case seen.ID != "":
			return ""
		case seen.BootstrapBlocked != "":
			obstacle = "No cluster was created: " + seen.BootstrapBlocked
		case err != nil && !errors.As(err, new(*problem)):
			missing = append(missing, "  "+err.Error())
		}
	}
	if obstacle == "" && len(missing) > 0 {
		return "A new cluster starts when all its coordinators run. Install the bundles of their machines:\n" + strings.Join(missing, "\n")
	}
	return obstacle
}
