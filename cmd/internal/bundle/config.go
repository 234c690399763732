package bundle

import (
	"fmt"
	"net"
	"net/netip"
	"path"

	"gopkg.in/yaml.v3"
)

// The paths of a machine, as the systemd units have them.
const (
	MachineDir = "/etc/holdfast"
	ConfigFile = "holdfast.yaml" // the file is in MachineDir
	DataDir    = "/var/lib/holdfast"
)

// Config has the flags in a machine's ConfigFile that say who its servers are. The file may have other flags too.
type Config struct {
	Coordinator *ServerConfig `yaml:"coordinator,omitempty"`
	Node        *ServerConfig `yaml:"node,omitempty"`
}

// ServerConfig has flags of holdfast node and holdfast coordinator.
type ServerConfig struct {
	ID                string `yaml:"id"`
	ClusterName       string `yaml:"cluster-name"`
	CertsDir          string `yaml:"certs-dir"`
	DataDir           string `yaml:"data-dir"`
	HTTPAddr          string `yaml:"http-addr"`
	PeerAddr          string `yaml:"peer-addr"`
	AdvertiseHTTPAddr string `yaml:"advertise-http-addr,omitempty"`
	AdvertisePeerAddr string `yaml:"advertise-peer-addr,omitempty"`

	// Other has the remaining flags. A file may write their values in several ways.
	Other map[string]any `yaml:",inline"`
}

// DecodeConfig decodes a machine's ConfigFile.
func DecodeConfig(text []byte) (c Config, err error) {
	err = yaml.Unmarshal(text, &c)
	return c, err
}

// CoordinatorURLs returns the HTTP servers of the coordinators that a bundle's node knows.
func (c Config) CoordinatorURLs() (urls []string) {
	peers, _ := c.Node.Other["coordinators"].([]any) // a bundle has a list
	for _, peer := range peers {
		if host, _, err := net.SplitHostPort(fmt.Sprint(peer)); err == nil {
			urls = append(urls, "https://"+net.JoinHostPort(host, CoordinatorPort))
		}
	}
	return urls
}

// configOf returns the configuration of a node's machine.
func (c *Cluster) configOf(node Server) Config {
	config := Config{Node: c.serverConfig("node", node, NodePort, nodePeerPort)}
	config.Node.Other["redis-addr"] = net.JoinHostPort(listenHost(node), redisPort)
	config.Node.Other["coordinators"] = Addresses(c.Coordinators, coordinatorPeerPort)
	if node.Zone != "" {
		config.Node.Other["zone"] = node.Zone
	}
	coordinator, ok := findHost(c.Coordinators, node.Host)
	if !ok {
		return config
	}
	initial := map[string]string{}
	for _, s := range c.Coordinators {
		initial[s.ID] = net.JoinHostPort(s.Host, coordinatorPeerPort)
	}
	config.Coordinator = c.serverConfig("coordinator", coordinator, CoordinatorPort, coordinatorPeerPort)
	config.Coordinator.Other["initial-cluster"] = initial
	if c.Partitions != 0 {
		config.Coordinator.Other["partitions"] = c.Partitions
	}
	if len(c.Nodes) < groupSize {
		config.Coordinator.Other["replication-factor"] = len(c.Nodes)
	}
	return config
}

func (c *Cluster) serverConfig(role string, s Server, httpPort, peerPort string) *ServerConfig {
	host := listenHost(s)
	config := &ServerConfig{
		ID: s.ID, ClusterName: c.Name, CertsDir: path.Join(MachineDir, role), DataDir: path.Join(DataDir, role),
		HTTPAddr: net.JoinHostPort(host, httpPort), PeerAddr: net.JoinHostPort(host, peerPort), Other: map[string]any{},
	}
	if host != s.Host {
		config.AdvertiseHTTPAddr = net.JoinHostPort(s.Host, httpPort)
		config.AdvertisePeerAddr = net.JoinHostPort(s.Host, peerPort)
	}
	return config
}

// listenHost returns "", which means all interfaces, for a server with a host name. On its own machine,
// a name often resolves to a loopback address.
func listenHost(s Server) string {
	if _, err := netip.ParseAddr(s.Host); err != nil {
		return ""
	}
	return s.Host
}

func (c Config) encode() []byte {
	return encodeYAML("# The keys are the flags that \"holdfast coordinator --help\" and \"holdfast node --help\" list.\n", c)
}
