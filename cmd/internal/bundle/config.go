package bundle

import (
	"fmt"
	"net"
	"net/netip"
	"path"

	"go.yaml.in/yaml/v3"
)

// These paths must match those in the systemd units.
const (
	MachineDir = "/etc/holdfast"
	ConfigFile = "holdfast.yaml" // relative to MachineDir
	DataDir    = "/var/lib/holdfast"
)

// Config is the part of a machine's ConfigFile that identifies its servers. A field is nil if the machine does not run
// that server.
type Config struct {
	Coordinator *ServerConfig `yaml:"coordinator,omitempty"`
	Node        *ServerConfig `yaml:"node,omitempty"`
}

// ServerConfig holds the flags of "holdfast node" or "holdfast coordinator".
type ServerConfig struct {
	ID                string `yaml:"id"`
	ClusterName       string `yaml:"cluster-name"`
	CertsDir          string `yaml:"certs-dir"`
	DataDir           string `yaml:"data-dir"`
	HTTPAddr          string `yaml:"http-addr"`
	PeerAddr          string `yaml:"peer-addr"`
	AdvertiseHTTPAddr string `yaml:"advertise-http-addr,omitempty"`
	AdvertisePeerAddr string `yaml:"advertise-peer-addr,omitempty"`

	// Other holds the remaining flags. They are untyped, because a file may write a list as a sequence or a string.
	Other map[string]any `yaml:",inline"`
}

// DecodeConfig decodes a machine's ConfigFile.
func DecodeConfig(text []byte) (c Config, err error) {
	err = yaml.Unmarshal(text, &c)
	return c, err
}

// CoordinatorURLs returns the HTTP addresses of the coordinators that a bundle's node connects to.
func (c Config) CoordinatorURLs() (urls []string) {
	peers, _ := c.Node.Other["coordinators"].([]any) // configOf always writes a sequence
	for _, peer := range peers {
		if host, _, err := net.SplitHostPort(fmt.Sprint(peer)); err == nil {
			urls = append(urls, "https://"+net.JoinHostPort(host, CoordinatorPort))
		}
	}
	return urls
}

// configOf returns the configuration of a node's machine.
func (c *Cluster) configOf(node Server) Config {
	config := Config{Node: c.nodeConfig(node)}
	if coordinator, ok := findHost(c.Coordinators, node.Host); ok {
		config.Coordinator = c.coordinatorConfig(coordinator)
	}
	return config
}

func (c *Cluster) nodeConfig(node Server) *ServerConfig {
	config := c.serverConfig("node", node, NodePort, nodePeerPort)
	config.Other["redis-addr"] = net.JoinHostPort(listenHost(node), redisPort)
	config.Other["coordinators"] = Addresses(c.Coordinators, coordinatorPeerPort)
	if node.Zone != "" {
		config.Other["zone"] = node.Zone
	}
	return config
}

func (c *Cluster) coordinatorConfig(coordinator Server) *ServerConfig {
	initial := map[string]string{}
	for _, s := range c.Coordinators {
		initial[s.ID] = net.JoinHostPort(s.Host, coordinatorPeerPort)
	}

	config := c.serverConfig("coordinator", coordinator, CoordinatorPort, coordinatorPeerPort)
	config.Other["initial-cluster"] = initial
	if c.Partitions != 0 {
		config.Other["partitions"] = c.Partitions
	}

	const defaultReplicas = 3
	if len(c.Nodes) < defaultReplicas { // the default replication factor would not fit
		config.Other["replication-factor"] = len(c.Nodes)
	}
	return config
}

// serverConfig returns the flags that nodes and coordinators have in common. role names the server's subdirectories.
func (c *Cluster) serverConfig(role string, s Server, httpPort, peerPort string) *ServerConfig {
	host := listenHost(s)
	config := &ServerConfig{
		ID:          s.ID,
		ClusterName: c.Name,
		CertsDir:    path.Join(MachineDir, role),
		DataDir:     path.Join(DataDir, role),
		HTTPAddr:    net.JoinHostPort(host, httpPort),
		PeerAddr:    net.JoinHostPort(host, peerPort),
		Other:       map[string]any{},
	}

	if host != s.Host { // the server listens on all interfaces
		config.AdvertiseHTTPAddr = net.JoinHostPort(s.Host, httpPort)
		config.AdvertisePeerAddr = net.JoinHostPort(s.Host, peerPort)
	}
	return config
}

// listenHost returns the host that a server listens on. For a host name it returns "", meaning all interfaces,
// because a name often resolves to a loopback address on its own machine.
func listenHost(s Server) string {
	if _, err := netip.ParseAddr(s.Host); err != nil {
		return ""
	}
	return s.Host
}

func (c Config) encode() []byte {
	const comment = "# The keys are the flags that \"holdfast coordinator --help\" and \"holdfast node --help\" list.\n"
	return encodeYAML(comment, c)
}
