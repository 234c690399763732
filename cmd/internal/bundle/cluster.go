// Package bundle sets up a secure cluster. Create writes a bundle for each machine and one for the
// administrator, or the secrets for Kubernetes. A Bundle installs itself on a machine or on a user's computer.
// The commands holdfast bundle create and holdfast bundle install call the package.
//
// A bundle never has the CA's key, and never a permit to bootstrap: a bundle outlives the disks of its machine.
// The package starts no server, and uses no network.
package bundle

import (
	"bytes"
	"errors"
	"fmt"
	"io/fs"
	"net"
	"net/netip"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"gopkg.in/yaml.v3"

	"github.com/holdfast-io/holdfast/partition"
	"github.com/holdfast-io/holdfast/transport"
	"github.com/holdfast-io/holdfast/transport/certs"
)

// ClusterFile has the Cluster. It is in the cluster's directory, beside the administrator's certificate and the CA.
const ClusterFile = "cluster.yaml"

// Cluster is what the administrator's computer knows of a cluster. It has either Nodes or Kubernetes.
type Cluster struct {
	Name         string      `yaml:"name"`
	Partitions   int         `yaml:"partitions,omitempty"`
	Coordinators []Server    `yaml:"coordinators,omitempty"`
	Nodes        []Server    `yaml:"nodes,omitempty"`
	LastNode     int         `yaml:"last-node,omitempty"` // the number in the newest node's ID; no ID is used twice
	Kubernetes   *Kubernetes `yaml:"kubernetes,omitempty"`
}

// Server is a node or a coordinator. Servers with the same host share a machine.
type Server struct {
	ID   string `yaml:"id"`
	Host string `yaml:"host"`
	Zone string `yaml:"zone,omitempty"`
}

// The ports of a machine.
const (
	NodePort            = "7070"
	nodePeerPort        = "7071"
	CoordinatorPort     = "7080"
	coordinatorPeerPort = "7081"
	redisPort           = "6379"
)

// groupSize is the number of coordinators of a cluster that has as many machines.
const groupSize = 3

// Addresses returns the address of a port at each server.
func Addresses(servers []Server, port string) (addresses []string) {
	for _, s := range servers {
		addresses = append(addresses, net.JoinHostPort(s.Host, port))
	}
	return addresses
}

// Names returns the clusters that a user's configuration directory has.
func Names(configDir string) (names []string) {
	entries, _ := os.ReadDir(configDir) // a directory that the user cannot read has no clusters for that user
	for _, entry := range entries {
		if _, err := os.Stat(filepath.Join(configDir, entry.Name(), ClusterFile)); err == nil {
			names = append(names, entry.Name())
		}
	}
	return names
}

// Load reads the cluster in a directory.
func Load(dir string) (*Cluster, error) {
	path := filepath.Join(dir, ClusterFile)
	text, err := os.ReadFile(path)
	if err != nil {
		return nil, err
	}
	c, err := decodeCluster(text)
	if err != nil {
		return nil, fmt.Errorf("%s: %w", path, err)
	}
	return c, nil
}

func decodeCluster(text []byte) (*Cluster, error) {
	decoder := yaml.NewDecoder(bytes.NewReader(text))
	decoder.KnownFields(true)
	c := &Cluster{}
	if err := decoder.Decode(c); err != nil {
		return nil, err
	}
	if c.Kubernetes == nil && (len(c.Nodes) == 0 || len(c.Coordinators) == 0) {
		return nil, errors.New("want at least one node and one coordinator")
	}
	return c, certs.ValidateCluster(c.Name)
}

// encodeYAML returns a comment and a value. It takes only types that always have an encoding.
func encodeYAML(comment string, value any) []byte {
	b := bytes.NewBufferString(comment)
	encoder := yaml.NewEncoder(b)
	encoder.SetIndent(2)
	if err := errors.Join(encoder.Encode(value), encoder.Close()); err != nil {
		panic(err)
	}
	return b.Bytes()
}

func (c *Cluster) encode() []byte {
	return encodeYAML("# Client commands ask these nodes, and new bundles name these coordinators. Delete a server that you have removed.\n", c)
}

// parseMachine parses HOST or HOST=ZONE. Each host gets one spelling, so that two spellings cannot pass for two machines.
func parseMachine(text string) (Server, error) {
	if strings.Contains(text, ",") {
		return Server{}, fmt.Errorf("%q: separate the hosts with spaces, not commas", text)
	}
	host, zone, hasZone := strings.Cut(text, "=")
	if hasZone && (zone == "" || len(zone) > partition.MaxNameSize) {
		return Server{}, fmt.Errorf("%q: want a zone of 1 to %d bytes after =", text, partition.MaxNameSize)
	}
	if ip, err := netip.ParseAddr(strings.TrimSuffix(strings.TrimPrefix(host, "["), "]")); err == nil {
		if ip = ip.Unmap(); ip.Zone() != "" || !(ip.IsGlobalUnicast() || ip.IsLoopback()) {
			return Server{}, fmt.Errorf("host %q: want an address at which other machines reach this one", host)
		}
		return Server{Host: ip.String(), Zone: zone}, nil
	}
	isNumeric := strings.Trim(host, "0123456789.") == "" // such as 10.0.0.300
	if !certs.IsHostName(host) || isNumeric {
		return Server{}, fmt.Errorf("host %q: want a host name or an IP address, without a user, a scheme or a port", host)
	}
	return Server{Host: strings.ToLower(host), Zone: zone}, nil
}

// parseMachines reports all errors at once.
func parseMachines(texts []string) (machines []Server, err error) {
	var errs []error
	for _, text := range texts {
		m, err := parseMachine(text)
		if _, isRepeated := findHost(machines, m.Host); err == nil && isRepeated {
			err = fmt.Errorf("host %s is repeated: name each machine once", m.Host)
		}
		errs = append(errs, err)
		machines = append(machines, m)
	}
	return machines, errors.Join(errs...)
}

func findHost(servers []Server, host string) (Server, bool) {
	if i := slices.IndexFunc(servers, func(s Server) bool { return s.Host == host }); i >= 0 {
		return servers[i], true
	}
	return Server{}, false
}

// addNodes gives each machine a node, and returns the nodes.
func (c *Cluster) addNodes(machines []Server) (added []Server, err error) {
	for _, m := range machines {
		if known, ok := findHost(c.Nodes, m.Host); ok {
			return nil, fmt.Errorf("cluster %s already has %s as node %s: name only new machines, or use --renew for new certificates", c.Name, m.Host, known.ID)
		}
		c.LastNode++
		m.ID = fmt.Sprint("n", c.LastNode)
		c.Nodes = append(c.Nodes, m)
		added = append(added, m)
		first := c.Nodes[0]
		if (m.Zone == "") != (first.Zone == "") {
			return nil, fmt.Errorf("only one of %s and %s has a zone: write HOST=ZONE for all machines, or for none", first.Host, m.Host)
		}
		if isLoopback(m) != isLoopback(first) {
			return nil, fmt.Errorf("only one of %s and %s is a loopback address, which other machines cannot reach", first.Host, m.Host)
		}
	}
	return added, nil
}

func isLoopback(s Server) bool { return transport.IsLoopback(net.JoinHostPort(s.Host, NodePort)) }

// placeCoordinators chooses the first machines, in as many zones as there are. Two coordinators would tolerate no
// failure either, so fewer than three machines get one.
func (c *Cluster) placeCoordinators() {
	var firstInZone, others []Server
	for _, n := range c.Nodes {
		if slices.ContainsFunc(firstInZone, func(s Server) bool { return s.Zone == n.Zone }) {
			others = append(others, n)
		} else {
			firstInZone = append(firstInZone, n)
		}
	}
	size := groupSize
	if len(c.Nodes) < groupSize {
		size = 1
	}
	for _, n := range slices.Concat(firstInZone, others)[:size] {
		c.Coordinators = append(c.Coordinators, Server{ID: "c" + strings.TrimPrefix(n.ID, "n"), Host: n.Host})
	}
}

// exists also reports true for a path that it cannot examine, so that the caller's next step gets the error.
func exists(path string) bool {
	_, err := os.Lstat(path)
	return !errors.Is(err, fs.ErrNotExist)
}
