package redis

import (
	"crypto/sha256"
	"encoding/hex"
	"net"
	"strconv"

	"github.com/holdfast-io/holdfast/partition"
)

// endpoint is a node to which the clients of a cluster can connect.
type endpoint struct {
	node   partition.NodeID
	id     string // 40 hexadecimal digits, as clients expect
	host   string
	port   int
	isSelf bool
	ranges []slotRange
}

// slotRange includes both of its ends.
type slotRange struct {
	first, last int
}

// addr returns the address as Redis writes it, which is without brackets even for IPv6.
func (e *endpoint) addr() string { return e.host + ":" + strconv.Itoa(e.port) }

// redisNodeID derives the ID by which Redis clients know a node.
func redisNodeID(m *partition.Map, node partition.NodeID) string {
	sum := sha256.Sum256([]byte(m.ClusterID + "/" + string(node)))
	return hex.EncodeToString(sum[:20])
}

// endpointOf returns the endpoint of a node, or nil if the node lacks a cluster port or is unreachable from here.
func (s *Server) endpointOf(m *partition.Map, id partition.NodeID) *endpoint {
	node, ok := m.Node(id)
	if !ok || s.backend.NodeState(id) != "live" {
		return nil
	}

	host, portText, _ := net.SplitHostPort(node.Services[ClusterService]) // after an error, the port is empty
	port, err := strconv.Atoi(portText)
	if err != nil {
		return nil
	}
	return &endpoint{node: id, id: redisNodeID(m, id), host: host, port: port, isSelf: id == s.backend.Self()}
}

// slotTable assigns each slot to the node that cluster clients should ask for it.
type slotTable struct {
	endpoints []*endpoint
	owners    []*endpoint // indexed by partition; empty if there are no endpoints
}

// slotTable assigns each partition to its primary. If the primary is down, it uses another replica, or else any node.
func (s *Server) slotTable(m *partition.Map) (t slotTable) {
	byNode := map[partition.NodeID]*endpoint{}
	for i := range m.Nodes {
		if e := s.endpointOf(m, m.Nodes[i].ID); e != nil {
			byNode[e.node] = e
			t.endpoints = append(t.endpoints, e)
		}
	}
	if len(t.endpoints) == 0 {
		return t
	}

	for id := range m.Partitions {
		owner := preferredEndpoint(&m.Partitions[id], byNode)
		if owner == nil {
			owner = t.endpoints[id%len(t.endpoints)]
		}

		// Begin a new range, or extend the owner's last one.
		width := partition.Slots / len(m.Partitions)
		if id == 0 || t.owners[id-1] != owner {
			owner.ranges = append(owner.ranges, slotRange{first: id * width})
		}
		owner.ranges[len(owner.ranges)-1].last = (id+1)*width - 1
		t.owners = append(t.owners, owner)
	}
	return t
}

// preferredEndpoint returns the endpoint of a partition's primary, or else of another replica, or else nil.
func preferredEndpoint(c *partition.Configuration, byNode map[partition.NodeID]*endpoint) *endpoint {
	if e := byNode[c.Primary]; e != nil {
		return e
	}
	for _, r := range c.Replicas {
		if e := byNode[r.Node]; e != nil {
			return e
		}
	}
	return nil
}

// isOwn reports whether the table assigns a partition to this node.
func (t *slotTable) isOwn(id partition.ID) bool {
	return int(id) < len(t.owners) && t.owners[id].isSelf
}

// configurationOf returns the configuration of a slot's partition. The partitions of m must be placed.
func configurationOf(m *partition.Map, slot int) *partition.Configuration {
	return &m.Partitions[slot*len(m.Partitions)/partition.Slots]
}
