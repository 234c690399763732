package main

import (
	"cmp"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"time"

	"github.com/holdfast-io/holdfast/cmd/internal/bundle"
	"github.com/holdfast-io/holdfast/transport/certs"
)

// A bundle is a file with the certificates and the configuration of one machine, or of the administrator.
type bundleCommand struct {
	Create  bundleCreateCommand  `cmd:"" help:"Write the certificates and the configuration of a new cluster, or of new machines."`
	Install bundleInstallCommand `cmd:"" help:"Install a machine's bundle and start its servers, or install the administrator's bundle."`
}

type bundleCreateCommand struct {
	Name  string   `arg:"" help:"Name of the cluster, such as shop."`
	Hosts []string `arg:"" optional:"" name:"host" help:"Host name or IP address of each machine, or HOST=ZONE. Every machine runs a node, and three machines of a new cluster also run a coordinator."`

	Out        directory     `env:"-" placeholder:"DIR" computed:"the current directory" help:"Directory for the bundles. It is created if it does not exist."`
	Renew      bool          `env:"-" help:"Write bundles with new certificates for the named machines or, if none is named, for all machines and the administrator."`
	Partitions int           `env:"-" placeholder:"N" computed:"256" limit:"a power of two, 1 to 16384" help:"Number of partitions of a new cluster."`
	Kubernetes string        `env:"-" placeholder:"NAMESPACE" help:"Write the secrets for the Helm chart. Any hosts are added to every pod's certificate, for example the name of a load balancer."`
	Nodes      int           `env:"-" placeholder:"N" computed:"3" limit:"1 to 1000" help:"Number of nodes in Kubernetes."`
	CAKey      directory     `name:"ca-key" env:"-" placeholder:"FILE" computed:"ca.key in ~/.config/holdfast/NAME, generated for a new cluster" help:"Key of the CA."`
	Lifetime   time.Duration `env:"-" placeholder:"DURATION" computed:"5 years" help:"Time after which the certificates expire."`
}

// errNoConfigDir means that there is nowhere to store the user's clusters.
var errNoConfigDir = errors.New("there is no configuration directory: set HOME or XDG_CONFIG_HOME to an absolute path")

// Run writes the bundles and explains how to install them.
func (c *bundleCreateCommand) Run(t *terminal) error {
	if t.configDir == "" {
		return usageError(errNoConfigDir)
	}

	// Find out now whether the cluster is new, because Create writes its ClusterFile.
	dir := filepath.Join(t.configDir, c.Name)
	_, statErr := os.Stat(filepath.Join(dir, bundle.ClusterFile))
	isNew := statErr != nil

	written, err := bundle.Create(bundle.Request{
		Name:       c.Name,
		Hosts:      c.Hosts,
		ConfigDir:  t.configDir,
		Out:        cmp.Or(string(c.Out), "."),
		CAKey:      string(c.CAKey),
		Lifetime:   c.Lifetime,
		Renew:      c.Renew,
		Partitions: c.Partitions,
		Namespace:  c.Kubernetes,
		Pods:       c.Nodes,
		OnSigned:   t.warnOfCAExpiry,
	})
	if err != nil {
		return usageError(err)
	}

	if isNew {
		c.printNewCluster(t, dir)
	}
	return c.printBundles(t, written)
}

// printNewCluster tells the user where the new cluster's files are, and how to look after them.
func (c *bundleCreateCommand) printNewCluster(t *terminal, dir string) {
	fmt.Fprintf(t.out, "Created the new cluster %s in %s.\n", c.Name, dir)
	if len(t.clusterNames()) > 1 {
		fmt.Fprintln(t.out, "With several clusters, commands now require --cluster or HOLDFAST_CLUSTER.")
	}
	if c.CAKey == "" {
		fmt.Fprintf(t.out,
			"Back up that directory and keep it off the servers: anyone with its %s can add nodes.\n",
			certs.CAKeyFile)
	}
	fmt.Fprintln(t.out)
}

// printBundles lists the files, followed by the command that installs them.
func (c *bundleCreateCommand) printBundles(t *terminal, written []bundle.Written) error {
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
	_, err := fmt.Fprintf(t.out, "\nInstall a .tar file with: %s\n"+
		"The files contain private keys: delete them afterwards.\n", install)
	return err
}
