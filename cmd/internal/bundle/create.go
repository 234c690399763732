package bundle

import (
	"cmp"
	"errors"
	"fmt"
	"net"
	"os"
	"path"
	"path/filepath"
	"time"

	"github.com/gofrs/flock"

	"github.com/holdfast-io/holdfast/coordinator/access/ca"
	"github.com/holdfast-io/holdfast/partition"
	"github.com/holdfast-io/holdfast/transport/certs"
)

// Request describes the bundles to create. Errors refer to its fields by the flags of "holdfast bundle create".
type Request struct {
	Name      string
	ConfigDir string // the parent of the cluster's directory, which is named after the cluster
	Out       string // the directory for the bundles

	// OnSigned, if set, receives the time at which the CA expires, once the bundles are written.
	OnSigned func(caExpiry time.Time)

	// Hosts lists the machines as HOST or HOST=ZONE. In Kubernetes, it lists additional host names for all pods.
	Hosts []string

	// Renew issues new certificates for the existing machines in Hosts, or for all machines if Hosts is empty.
	Renew bool

	// CAKey is the path of the CA's key. It defaults to the key in the cluster's directory, which is generated along
	// with a new cluster.
	CAKey string

	Lifetime   time.Duration // the lifetime of the certificates, or 0 for the default
	Partitions int           // the number of partitions, or 0 for the default
	Namespace  string        // the Kubernetes namespace, or "" for a cluster on machines
	Pods       int           // the number of nodes in Kubernetes, or 0 for the default
}

// Written describes a file that Create has put into Request.Out.
type Written struct {
	File    string
	For     string // the host or the audience that the file is meant for
	Content string // a summary of what the file contains
}

// creation collects the files of a request in memory, so that nothing is written unless every step succeeds.
type creation struct {
	Request
	dir        string // the cluster's directory within ConfigDir
	cluster    *Cluster
	isNew      bool // dir contained no ClusterFile, so this request creates the cluster
	ca         *ca.CA
	trustedPEM []byte    // the content of ca.crt, which lists two CAs during a rotation
	files      []file    // everything to write, both to dir and to Out
	outputs    []Written // the result of Create, which describes only the files for Out
}

// Create writes the bundles for a new cluster, for additional machines, or for renewed certificates. The only file
// that it ever replaces is ClusterFile. If it fails, it leaves all files as they were.
func Create(r Request) ([]Written, error) {
	if err := r.validate(); err != nil {
		return nil, err
	}

	c := &creation{Request: r, dir: filepath.Join(r.ConfigDir, r.Name)}
	c.isNew = !exists(filepath.Join(c.dir, ClusterFile))
	if !c.isNew {
		// Without the lock, two commands could give the same ID to two machines.
		lock := flock.New(c.dir, flock.SetFlag(os.O_RDONLY))
		if err := lock.Lock(); err != nil {
			return nil, err
		}
		defer func() { _ = lock.Close() }() // nothing is written through the lock, so nothing can be lost
	}

	if err := c.collectFiles(); err != nil {
		return nil, err
	}
	if err := writeAll(c.files); err != nil {
		return nil, err
	}
	if r.OnSigned != nil {
		r.OnSigned(c.ca.Expiry())
	}
	return c.outputs, nil
}

func (r Request) validate() error {
	errs := []error{certs.ValidateCluster(r.Name)}
	if r.Lifetime < 0 {
		errs = append(errs, fmt.Errorf("--lifetime %v: want a value above 0", r.Lifetime))
	}

	n := r.Partitions
	isZeroOrPowerOfTwo := n >= 0 && n&(n-1) == 0
	if !isZeroOrPowerOfTwo || n > partition.MaxPartitions {
		errs = append(errs, fmt.Errorf("--partitions %d: want a power of two, 1 to %d", n, partition.MaxPartitions))
	}
	return errors.Join(errs...)
}

// collectFiles fills c.files and c.outputs.
func (c *creation) collectFiles() error {
	if err := c.openCluster(); err != nil {
		return err
	}
	if err := c.openCA(); err != nil {
		return err
	}

	// The servers come first, because the administrator's bundle and ClusterFile list them.
	if err := c.addServers(); err != nil {
		return err
	}
	if err := c.addAdmin(); err != nil {
		return err
	}
	if !c.Renew { // a renewal does not change the cluster's description
		clusterFile := filepath.Join(c.dir, ClusterFile)
		c.files = append(c.files, file{path: clusterFile, content: c.cluster.encode(), replace: !c.isNew})
	}
	return nil
}

// openCluster sets c.cluster to the stored description of the cluster or, for a new cluster, to one without servers.
func (c *creation) openCluster() (err error) {
	if !c.isNew {
		if c.Partitions != 0 {
			return fmt.Errorf("--partitions applies only to a new cluster, and %s exists", c.dir)
		}
		c.cluster, err = Load(c.dir)
		return err
	}

	switch {
	case c.Renew:
		return fmt.Errorf("this computer has no cluster %s: %s does not exist",
			c.Name, filepath.Join(c.dir, ClusterFile))
	case net.ParseIP(c.Name) != nil:
		return fmt.Errorf("cluster name %q is an address: put a name, such as shop, before the hosts", c.Name)
	}

	c.cluster = &Cluster{Name: c.Name, Partitions: c.Partitions}
	return nil
}

// addServers adds the bundles of the machines, or the secrets for Kubernetes.
func (c *creation) addServers() error {
	if c.Namespace != "" || c.cluster.Kubernetes != nil {
		return c.addSecrets()
	}
	if c.Pods != 0 {
		return errors.New("--nodes needs --kubernetes; machines are named by their hosts")
	}

	machines, err := parseMachines(c.Hosts)
	if err != nil {
		return err
	}
	var nodes []Server
	if c.Renew {
		nodes, err = c.nodesToRenew(machines)
	} else {
		nodes, err = c.extendCluster(machines)
	}
	if err != nil {
		return err
	}

	for _, node := range nodes {
		if err := c.addMachine(node); err != nil {
			return err
		}
	}
	return nil
}

// extendCluster adds a node on each machine to the cluster's description, and returns those nodes. In a new cluster,
// it also places the coordinators.
func (c *creation) extendCluster(machines []Server) ([]Server, error) {
	if len(machines) == 0 {
		return nil, fmt.Errorf("name the machines, as in: holdfast bundle create %s 10.0.0.1 10.0.0.2 10.0.0.3", c.Name)
	}

	nodes, err := c.cluster.addNodes(machines)
	if err != nil {
		return nil, err
	}
	if c.isNew {
		c.cluster.placeCoordinators()
	}
	return nodes, nil
}

// nodesToRenew returns the existing nodes on the given machines, or all nodes if no machine is given.
func (c *creation) nodesToRenew(machines []Server) ([]Server, error) {
	if len(machines) == 0 {
		return c.cluster.Nodes, nil
	}

	var nodes []Server
	for _, m := range machines {
		node, ok := findHost(c.cluster.Nodes, m.Host)
		if !ok {
			return nil, fmt.Errorf("cluster %s has no machine %s: %s lists the hosts",
				c.Name, m.Host, filepath.Join(c.dir, ClusterFile))
		}
		if m.Zone != "" && m.Zone != node.Zone {
			return nil, fmt.Errorf("--renew does not change the zone of %s: leave =%s out", m.Host, m.Zone)
		}
		nodes = append(nodes, node)
	}
	return nodes, nil
}

// addMachine adds the bundle of a node's machine, which also covers the coordinator there, if any.
func (c *creation) addMachine(node Server) error {
	config := c.cluster.configOf(node)
	content := archive{ConfigFile: config.encode()}
	description := "node " + node.ID
	if err := c.issue(content, "node", certs.Node, node.ID, node.Host); err != nil {
		return err
	}

	if config.Coordinator != nil {
		description += ", coordinator " + config.Coordinator.ID
		if err := c.issue(content, "coordinator", certs.Coordinator, config.Coordinator.ID, node.Host); err != nil {
			return err
		}
	}

	c.addOutput(node.ID+".tar", node.Host, description, content.encode())
	return nil
}

// addAdmin adds the administrator's bundle if the request covers the whole cluster. For a new cluster, it also installs
// the administrator's certificate on this computer.
func (c *creation) addAdmin() error {
	// In Kubernetes, Hosts does not select machines, so a renewal always covers the whole cluster.
	renewsAll := c.Renew && (len(c.Hosts) == 0 || c.cluster.Kubernetes != nil)
	if !c.isNew && !renewsAll {
		return nil
	}

	content := archive{ClusterFile: c.cluster.encode()}
	if err := c.issue(content, archiveRoot, certs.Client, adminName); err != nil {
		return err
	}
	c.addOutput(adminName+".tar", "administrators", "client "+adminName, content.encode())

	if c.isNew {
		c.addToClusterDir(certs.ClientKeyFile, content[certs.ClientKeyFile])
		c.addToClusterDir(certs.ClientFile, content[certs.ClientFile])
	}
	return nil
}

// adminName is the name of the client that is granted all permissions.
const adminName = "admin"

// issue signs a certificate and adds it to a directory of the archive, along with its key and ca.crt.
func (c *creation) issue(to archive, dir string, role certs.Role, name string, hosts ...string) error {
	identity := certs.Identity{Cluster: c.Name, Role: role, Name: name}
	certificate, key, err := c.ca.Issue(identity, hosts, cmp.Or(c.Lifetime, ca.DefaultLeafLifetime))
	if err != nil {
		return err
	}

	certificateName, keyName := certs.Files(role)
	to[path.Join(dir, certs.CAFile)] = c.trustedPEM
	to[path.Join(dir, certificateName)] = certificate
	to[path.Join(dir, keyName)] = key
	return nil
}

func (c *creation) addToClusterDir(name string, content []byte) {
	c.files = append(c.files, file{path: filepath.Join(c.dir, name), content: content})
}

// addOutput adds a file for Request.Out, along with its entry in Create's result.
func (c *creation) addOutput(suffix, audience, description string, content []byte) {
	name := filepath.Join(c.Out, c.Name+"-"+suffix)
	c.files = append(c.files, file{path: name, content: content})
	c.outputs = append(c.outputs, Written{File: name, For: audience, Content: description})
}
