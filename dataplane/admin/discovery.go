package admin

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/holdfast-io/holdfast/dataplane/client"
	"github.com/holdfast-io/holdfast/partition"
	"github.com/holdfast-io/holdfast/partition/mapjson"
)

// maxProbeTimeout limits requests whose responses are useful but not essential.
const maxProbeTimeout = 1500 * time.Millisecond

func (c *Client) probeTimeout() time.Duration { return min(c.config.Timeout/4, maxProbeTimeout) }

// Servers returns the servers listed in the configuration.
func (c *Client) Servers() []*Server {
	servers := make([]*Server, len(c.servers))
	for i, baseURL := range c.servers {
		servers[i] = &Server{client: c, url: baseURL}
	}
	return servers
}

// Server returns the server at an HTTP address, such as one reported by [Client.Nodes]. An address without a scheme
// uses https if the client is configured with certificates, or if its first server uses https.
func (c *Client) Server(address string) (*Server, error) {
	scheme := "http"
	if c.config.Certificates != nil || strings.HasPrefix(c.servers[0], "https://") {
		scheme = "https"
	}

	baseURL, err := client.ParseServer(address, scheme)
	if err != nil {
		return nil, withClass(ErrInvalid, err)
	}
	return &Server{client: c, url: baseURL}, nil
}

// AllNodes returns every data node at its advertised address, except those that the cluster has replaced.
func (c *Client) AllNodes(ctx context.Context) ([]*Server, error) {
	nodes, err := c.sortedNodes(ctx)
	if err != nil {
		return nil, err
	}
	return c.advertised(nodes)
}

// EntryNodes returns the data nodes through which to transfer keys: those among the configured servers or, if only
// coordinators are configured, all nodes of the cluster.
func (c *Client) EntryNodes(ctx context.Context) ([]*Server, error) {
	nodes, err := c.sortedNodes(ctx)
	if err != nil {
		return nil, err
	}
	if _, configured := c.splitByRole(ctx); len(configured) > 0 {
		return configured, nil
	}
	return c.advertised(nodes)
}

// advertised returns the nodes at the addresses under which they have registered.
func (c *Client) advertised(nodes *mapjson.Nodes) ([]*Server, error) {
	if len(nodes.Nodes) == 0 {
		return nil, withClass(ErrUnavailable, errors.New("no node has joined the cluster yet"))
	}

	var servers []*Server
	for _, node := range nodes.Nodes {
		if node.Membership == partition.Replaced {
			continue // the node has been down for long, and may never return
		}
		if node.HTTPAddr == "" {
			return nil, withClass(ErrInvalid, fmt.Errorf("this requires data nodes, but %s is a server on the cluster "+
				"library, whose data only its application can reach; see docs/use/library.md", node.ID))
		}
		server, err := c.Server(node.HTTPAddr)
		if err != nil {
			return nil, fmt.Errorf("node %s: %w", node.ID, err)
		}
		servers = append(servers, server)
	}
	return servers, nil
}

// coordinators returns the coordinators in the order in which to try them. Configured addresses come before advertised
// ones, because the latter are unreachable through a forwarded port or from outside a container network. If the
// client can reach no coordinator, it uses the configured nodes instead, which relay commands as they do for the console.
func (c *Client) coordinators(ctx context.Context) ([]*Server, error) {
	if c.config.SkipDiscovery {
		return c.Servers(), nil
	}
	cluster, err := c.Cluster(ctx)
	if err != nil {
		return nil, err
	}

	servers, nodes := c.splitByRole(ctx)

	// With TLS, a command must go to a server that proves to be a coordinator.
	relays := slices.DeleteFunc(nodes, func(s *Server) bool { return strings.HasPrefix(s.url, "https://") })
	canRelay := len(servers) == 0 && len(relays) > 0 && cluster.Leader != ""

	for _, coordinator := range cluster.Coordinators {
		server, err := c.Server(coordinator.HTTPAddr)
		if err != nil {
			continue // the coordinator's address is not known yet
		}
		if !slices.ContainsFunc(servers, func(s *Server) bool { return s.url == server.url }) {
			servers = append(servers, server)
		}
	}

	if len(servers) == 0 {
		err := errors.New("the server does not know the address of any coordinator; connect to a coordinator directly")
		return nil, withClass(ErrUnavailable, err)
	}
	if canRelay && !c.reachesAny(ctx, servers, cluster.ID) {
		for _, node := range relays {
			node.isRelay = true
		}
		return relays, nil
	}
	return servers, nil
}

// reachesAny reports whether any of the servers responds promptly. A server of another cluster does not count, because
// a loopback address that a container advertises may belong to a different cluster on the client's machine.
func (c *Client) reachesAny(ctx context.Context, servers []*Server, clusterID string) bool {
	ctx, cancel := context.WithTimeout(ctx, c.probeTimeout())
	defer cancel()

	var isReached atomic.Bool
	var probes sync.WaitGroup
	for _, server := range servers {
		probes.Go(func() {
			var view mapjson.Cluster
			sender, _ := server.request(ctx, http.MethodGet, "/v1/cluster", &view) // an error leaves the ID empty
			if sender != (Sender{}) && (view.ID == "" || view.ID == clusterID) {
				isReached.Store(true)
				cancel()
			}
		})
	}
	probes.Wait()
	return isReached.Load()
}

// splitByRole separates the configured servers that identify themselves as coordinators from all others, which include
// the servers that do not respond.
func (c *Client) splitByRole(ctx context.Context) (coordinators, others []*Server) {
	ctx, cancel := context.WithTimeout(ctx, c.probeTimeout())
	defer cancel()

	servers := c.Servers()
	senders := make([]Sender, len(servers))
	var probes sync.WaitGroup
	for i, server := range servers {
		// Even an error response identifies its sender.
		probes.Go(func() { senders[i], _ = server.request(ctx, http.MethodHead, "/v1/cluster", nil) })
	}
	probes.Wait()

	for i, server := range servers {
		if senders[i].Coordinator != "" {
			coordinators = append(coordinators, server)
		} else {
			others = append(others, server)
		}
	}
	return coordinators, others
}
