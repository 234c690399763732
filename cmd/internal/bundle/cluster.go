// Package bundle implements "holdfast bundle", which sets up a secure cluster. A bundle is a file with certificates and
// a configuration. Create writes one bundle per machine, or the secrets for Kubernetes, and one bundle for the
// administrator. Bundle.Install unpacks a bundle at its destination.
//
// A bundle never contains the CA's key. Nor does it permit a coordinator to bootstrap a new cluster, because it may be
// installed again after its machine has lost its disks. The package neither starts servers nor uses the network.
package bundle

import (
	"bytes"
	"errors"
	"fmt"
	"net"
	"net/netip"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"go.yaml.in/yaml/v3"

	"github.com/holdfast-io/holdfast/partition"
	"github.com/holdfast-io/holdfast/transport"
	"github.com/holdfast-io/holdfast/transport/certs"
	"github.com/holdfast-io/holdfast/transport/textfile"
)

// ClusterFile stores a Cluster. It lies in the cluster's directory, next to the administrator's certificate and the CA.
const ClusterFile = "cluster.yaml"

// Cluster is the description of a cluster that the administrator's computer keeps. Either Nodes or Kubernetes is set.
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

// Every machine uses the same ports.
const (
	NodePort            = "7070"
	nodePeerPort        = "7071"
	CoordinatorPort     = "7080"
	coordinatorPeerPort = "7081"
	redisPort           = "6379"
)

// coordinatorCount is the number of coordinators, provided that there are enough machines.
const coordinatorCount = 3

// Addresses combines each server's host with a port.
func Addresses(servers []Server, port string) (addresses []string) {
	for _, s := range servers {
		addresses = append(addresses, net.JoinHostPort(s.Host, port))
	}
	return addresses
}

// Names lists the clusters in a user's configuration directory.
func Names(configDir string) (names []string) {
	entries, _ := os.ReadDir(configDir) // an unreadable directory counts as empty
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
	text, err := textfile.Read(path)
	if err != nil {
		return nil, err
	}
	c, err := decodeCluster(text)
	if err != nil {
		return nil, fmt.Errorf("%s: %w", path, err)
	}
	return c, nil
}

// decodeCluster decodes and validates the content of a ClusterFile.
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
	if err := certs.ValidateCluster(c.Name); err != nil {
		return nil, err
	}
	return c, nil
}

// encodeYAML returns a comment followed by a value's YAML. It panics if the value's type cannot be encoded.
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
	const comment = "# Client commands connect to these nodes, and new bundles list these coordinators. " +
		"Delete the entries of servers that you remove.\n"
	return encodeYAML(comment, c)
}

// parseMachine parses HOST or HOST=ZONE. It normalizes the host, so that two spellings cannot pass for two machines.
func parseMachine(text string) (Server, error) {
	if strings.Contains(text, ",") {
		return Server{}, fmt.Errorf("%q: separate the hosts with spaces, not commas", text)
	}
	host, zone, hasZone := strings.Cut(text, "=")
	if hasZone && (zone == "" || len(zone) > partition.MaxNameSize) {
		return Server{}, fmt.Errorf("%q: want a zone of 1 to %d bytes after =", text, partition.MaxNameSize)
	}
	if err := partition.CheckPlaceName(zone); err != nil {
		return Server{}, fmt.Errorf("zone %w", err)
	}

	withoutBrackets := strings.TrimSuffix(strings.TrimPrefix(host, "["), "]")
	if ip, err := netip.ParseAddr(withoutBrackets); err == nil {
		ip = ip.Unmap()
		isUsable := ip.Zone() == "" && (ip.IsGlobalUnicast() || ip.IsLoopback())
		if !isUsable {
			return Server{}, fmt.Errorf("host %q: want an address at which other machines reach this one", host)
		}
		return Server{Host: ip.String(), Zone: zone}, nil
	}

	isNumeric := strings.Trim(host, "0123456789.") == "" // a mistyped address, such as 10.0.0.300
	if !certs.IsHostName(host) || isNumeric {
		return Server{}, fmt.Errorf("host %q: want a host name or an IP address, without a user, a scheme or a port",
			host)
	}
	return Server{Host: strings.ToLower(host), Zone: zone}, nil
}

// parseMachines parses a list of distinct machines, and reports all errors at once.
func parseMachines(texts []string) (machines []Server, err error) {
	var errs []error
	for _, text := range texts {
		m, err := parseMachine(text)
		if err != nil {
			errs = append(errs, err)
			continue
		}
		if _, isRepeated := findHost(machines, m.Host); isRepeated {
			errs = append(errs, fmt.Errorf("host %s is repeated: name each machine once", m.Host))
		}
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

// addNodes adds one node per machine to the cluster, and returns the new nodes.
func (c *Cluster) addNodes(machines []Server) (added []Server, err error) {
	for _, m := range machines {
		if known, ok := findHost(c.Nodes, m.Host); ok {
			return nil, fmt.Errorf("cluster %s already has %s as node %s: "+
				"name only new machines, or use --renew for new certificates", c.Name, m.Host, known.ID)
		}
		c.LastNode++
		m.ID = fmt.Sprint("n", c.LastNode)
		c.Nodes = append(c.Nodes, m)
		added = append(added, m)

		if err := checkCompatible(c.Nodes[0], m); err != nil {
			return nil, err
		}
	}
	return added, nil
}

// checkCompatible returns an error if two machines cannot be in the same cluster.
func checkCompatible(a, b Server) error {
	if (a.Zone == "") != (b.Zone == "") {
		return fmt.Errorf("only one of %s and %s has a zone: write HOST=ZONE for all machines, or for none",
			a.Host, b.Host)
	}
	if isLoopback(a) != isLoopback(b) {
		return fmt.Errorf("only one of %s and %s is a loopback address, which other machines cannot reach",
			a.Host, b.Host)
	}
	return nil
}

func isLoopback(s Server) bool { return transport.IsLoopbackHost(s.Host) }

// placeCoordinators puts the coordinators on the first machines, spread over as many zones as possible. With fewer
// than three machines it places only one, since two coordinators would not tolerate a failure either.
func (c *Cluster) placeCoordinators() {
	var firstInZone, others []Server
	for _, n := range c.Nodes {
		if slices.ContainsFunc(firstInZone, func(s Server) bool { return s.Zone == n.Zone }) {
			others = append(others, n)
		} else {
			firstInZone = append(firstInZone, n)
		}
	}

	size := coordinatorCount
	if len(c.Nodes) < coordinatorCount {
		size = 1
	}
	for _, n := range slices.Concat(firstInZone, others)[:size] {
		id := "c" + strings.TrimPrefix(n.ID, "n") // c4 shares a machine with n4
		c.Coordinators = append(c.Coordinators, Server{ID: id, Host: n.Host})
	}
}
