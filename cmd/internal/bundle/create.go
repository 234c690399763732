package bundle

import (
	"bytes"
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

// Request says what Create writes. Its errors name the fields as the flags of holdfast bundle create.
type Request struct {
	Name      string
	Hosts     []string // each is HOST or HOST=ZONE; with a Namespace, these are further hosts of all pods
	ConfigDir string   // the cluster's directory is in ConfigDir, and has the cluster's name
	Out       string   // the directory for the bundles
	CAKey     string   // "" means the key in the cluster's directory, which a new cluster gets
	Lifetime  time.Duration
	Renew     bool // Hosts are known machines, and none means all

	Partitions int    // 0 means the coordinators' default
	Namespace  string // a cluster in Kubernetes has a namespace
	Pods       int    // the number of nodes in Kubernetes; 0 means the default
}

// Written is a file in Request.Out.
type Written struct {
	File    string
	For     string // a host, or a description
	Content string
}

// creation collects the files of a request. Nothing is written before all of them are known.
type creation struct {
	Request
	dir     string
	cluster *Cluster
	isNew   bool
	ca      *ca.CA
	trusted []byte // the content of ca.crt; it has two CAs during a rotation
	files   []file
	written []Written
}

// Create writes the bundles of a new cluster, of new machines, or with new certificates. It replaces
// no file but ClusterFile. After an error, all files are as before.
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
		defer func() { _ = lock.Close() }() // the lock has no data to lose
	}
	for _, step := range []func() error{c.openCluster, c.openCA, c.addServers, c.addAdmin} {
		if err := step(); err != nil {
			return nil, err
		}
	}
	if !r.Renew {
		c.files = append(c.files, file{path: filepath.Join(c.dir, ClusterFile), content: c.cluster.encode(), replace: !c.isNew})
	}
	return c.written, writeAll(c.files)
}

func (r Request) validate() error {
	errs := []error{certs.ValidateCluster(r.Name)}
	if r.Lifetime < 0 {
		errs = append(errs, fmt.Errorf("--lifetime %v: want a value above 0", r.Lifetime))
	}
	if n := r.Partitions; n < 0 || n > partition.MaxPartitions || n&(n-1) != 0 {
		errs = append(errs, fmt.Errorf("--partitions %d: want a power of two, 1 to %d", n, partition.MaxPartitions))
	}
	return errors.Join(errs...)
}

func (c *creation) openCluster() (err error) {
	switch {
	case !c.isNew && c.Partitions != 0:
		return fmt.Errorf("--partitions applies only to a new cluster, and %s exists", c.dir)
	case !c.isNew:
		c.cluster, err = Load(c.dir)
		return err
	case c.Renew:
		return fmt.Errorf("this computer has no cluster %s: %s does not exist", c.Name, filepath.Join(c.dir, ClusterFile))
	case net.ParseIP(c.Name) != nil:
		return fmt.Errorf("cluster name %q is an address: put a name, such as shop, before the hosts", c.Name)
	}
	c.cluster = &Cluster{Name: c.Name, Partitions: c.Partitions}
	return nil
}

// openCA creates the CA of a new cluster, unless the request names one.
func (c *creation) openCA() (err error) {
	key := cmp.Or(c.CAKey, filepath.Join(c.dir, certs.CAKeyFile))
	trustedFile := filepath.Join(c.dir, certs.CAFile)
	switch {
	case c.isNew && c.CAKey == "":
		if c.ca, err = ca.New(c.Name, ca.DefaultLifetime); err != nil {
			return err
		}
		secret, err := c.ca.KeyPEM()
		c.trusted = c.ca.CertificatePEM()
		c.files = append(c.files, file{path: key, content: secret}, file{path: trustedFile, content: c.trusted})
		return err
	case c.isNew:
		if c.ca, err = ca.Open(key); err != nil {
			return err
		}
		c.trusted, err = readTrusted(filepath.Join(filepath.Dir(key), certs.CAFile))
		c.files = append(c.files, file{path: trustedFile, content: c.trusted})
		return err
	case !exists(key):
		return fmt.Errorf("%s does not exist: name the key of the cluster's CA with --ca-key", key)
	}
	if c.ca, err = ca.Open(key, c.dir); err != nil {
		return err
	}
	if c.trusted, err = readTrusted(trustedFile); err == nil && !c.ca.IsIn(c.trusted) {
		return fmt.Errorf("%s is the key of another CA than those in %s", key, trustedFile)
	}
	return err
}

// readTrusted reads a ca.crt, which every bundle gets. Some tools put the key of a CA into the file of its certificate.
func readTrusted(path string) ([]byte, error) {
	text, err := os.ReadFile(path)
	if bytes.Contains(text, []byte("PRIVATE KEY-----")) {
		return nil, fmt.Errorf("%s has a private key, which every machine would get: want only certificates", path)
	}
	return text, err
}

func (c *creation) addServers() error {
	if c.Namespace != "" || c.cluster.Kubernetes != nil {
		return c.addSecrets()
	}
	if c.Pods != 0 {
		return errors.New("--nodes needs --kubernetes; machines are named by their hosts")
	}
	nodes, err := c.selectNodes()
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

// selectNodes returns the nodes whose machines get a bundle. It adds new ones to the cluster.
func (c *creation) selectNodes() (nodes []Server, err error) {
	machines, err := parseMachines(c.Hosts)
	switch {
	case err != nil:
		return nil, err
	case len(machines) == 0 && c.Renew:
		return c.cluster.Nodes, nil
	case len(machines) == 0:
		return nil, fmt.Errorf("name the machines, as in: holdfast bundle create %s 10.0.0.1 10.0.0.2 10.0.0.3", c.Name)
	case !c.Renew:
		if nodes, err = c.cluster.addNodes(machines); err == nil && c.isNew {
			c.cluster.placeCoordinators()
		}
		return nodes, err
	}
	for _, m := range machines {
		node, ok := findHost(c.cluster.Nodes, m.Host)
		if !ok {
			return nil, fmt.Errorf("cluster %s has no machine %s: %s lists the hosts", c.Name, m.Host, filepath.Join(c.dir, ClusterFile))
		}
		if m.Zone != "" && m.Zone != node.Zone {
			return nil, fmt.Errorf("--renew does not change the zone of %s: leave =%s out", m.Host, m.Zone)
		}
		nodes = append(nodes, node)
	}
	return nodes, nil
}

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

// addAdmin adds the administrator's bundle to a request for the whole cluster. The computer that creates a
// cluster gets the bundle's files at once.
func (c *creation) addAdmin() error {
	renewsAll := c.Renew && (len(c.Hosts) == 0 || c.cluster.Kubernetes != nil)
	if !c.isNew && !renewsAll {
		return nil
	}
	content := archive{ClusterFile: c.cluster.encode()}
	if err := c.issue(content, "", certs.Client, adminName); err != nil {
		return err
	}
	c.addOutput(adminName+".tar", "administrators", "client "+adminName, content.encode())
	if c.isNew {
		for _, name := range []string{certs.ClientKeyFile, certs.ClientFile} {
			c.files = append(c.files, file{path: filepath.Join(c.dir, name), content: content[name]})
		}
	}
	return nil
}

// adminName is the client that has all permissions.
const adminName = "admin"

// issue adds a directory of certificates to an archive.
func (c *creation) issue(to archive, dir string, role certs.Role, name string, hosts ...string) error {
	identity := certs.Identity{Cluster: c.Name, Role: role, Name: name}
	certificate, key, err := c.ca.Issue(identity, hosts, cmp.Or(c.Lifetime, ca.DefaultLeafLifetime))
	certificateName, keyName := certs.Files(role)
	to[path.Join(dir, certs.CAFile)] = c.trusted
	to[path.Join(dir, certificateName)] = certificate
	to[path.Join(dir, keyName)] = key
	return err
}

func (c *creation) addOutput(suffix, receiver, description string, content []byte) {
	path := filepath.Join(c.Out, c.Name+"-"+suffix)
	c.files = append(c.files, file{path: path, content: content})
	c.written = append(c.written, Written{File: path, For: receiver, Content: description})
}
