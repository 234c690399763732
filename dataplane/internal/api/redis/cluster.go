package redis

import (
	"crypto/sha256"
	"encoding/hex"
	"errors"
	"fmt"
	"net"
	"slices"
	"strconv"
	"strings"
	"sync"
	"time"

	"github.com/holdfast-io/holdfast/dataplane/internal/api/redis/resp"
	"github.com/holdfast-io/holdfast/partition"
	"github.com/holdfast-io/holdfast/partition/mapjson"
	"github.com/holdfast-io/holdfast/transport/wait"
)

// Cluster clients send each command to the node that serves its slot. They learn the slots from the CLUSTER commands,
// which describe a slotTable derived from the partition map, and MOVED corrects them when the map has changed.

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
	if !ok || s.backend.NodeState(id) != mapjson.NodeLive {
		return nil
	}
	return s.advertisedEndpoint(m, node.ID, node.Services[ClusterService])
}

// advertisedEndpoint returns the endpoint for the address of a node's cluster port, or nil if it has none.
func (s *Server) advertisedEndpoint(m *partition.Map, id partition.NodeID, addr string) *endpoint {
	host, portText, _ := net.SplitHostPort(addr) // after an error, the port is empty
	port, err := strconv.Atoi(portText)
	if err != nil {
		return nil
	}
	return &endpoint{node: id, id: redisNodeID(m, id), host: host, port: port, isSelf: id == s.backend.Self()}
}

// slotTable assigns each slot to the node that cluster clients should ask for it.
type slotTable struct {
	endpoints []*endpoint
	failed    []*endpoint // these nodes are unreachable from here, and have no slots
	owners    []*endpoint // indexed by partition; empty if there are no endpoints
}

// slotTable assigns each partition to its primary. If the primary is down, it uses another replica, or else any node.
func (s *Server) slotTable(m *partition.Map) (t slotTable) {
	byNode := map[partition.NodeID]*endpoint{}
	for i := range m.Nodes {
		node := &m.Nodes[i]
		switch e := s.advertisedEndpoint(m, node.ID, node.Services[ClusterService]); {
		case e == nil:
		case s.backend.NodeState(node.ID) == mapjson.NodeLive:
			byNode[e.node] = e
			t.endpoints = append(t.endpoints, e)
		default:
			t.failed = append(t.failed, e)
		}
	}
	// A successor may have taken over the address of a failed node, and clients must not confuse the two.
	t.failed = slices.DeleteFunc(t.failed, func(failed *endpoint) bool {
		return slices.ContainsFunc(t.endpoints, func(e *endpoint) bool { return e.host == failed.host && e.port == failed.port })
	})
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

// These sizes bound the memory of a description of the cluster, in bytes.
const (
	bytesPerPartition = 10 * resp.ItemBytes
	bytesPerNode      = 32 * resp.ItemBytes
)

// forClusterPort returns a command that the StandalonePort rejects, as a standalone Redis does. If it succeeded,
// clients would move to the ClusterPort, which offers only one database, and some would also rename their keys.
func forClusterPort(name string, arity int, run func(*conn, [][]byte) resp.Reply, summary string) *command {
	return withoutKeys(name, arity, noFlags, func(c *conn, args [][]byte) resp.Reply {
		if c.port != ClusterPort {
			return c.server.clusterDisabled()
		}
		return run(c, args)
	}, summary)
}

// clusterDisabled returns Redis's error, which clients search for, followed by the address of the ClusterPort. The text
// must not contain "cluster mode", which JuiceFS takes for the sign of a cluster.
func (s *Server) clusterDisabled() resp.Reply {
	where := "which --redis-cluster-addr sets"
	if m := s.backend.Map(); m != nil {
		if self, ok := m.Node(s.backend.Self()); ok && self.Services[ClusterService] != "" {
			where = self.Services[ClusterService]
		}
	}
	return resp.Error("ERR This instance has cluster support disabled on this port; " +
		"connect cluster clients to the cluster port, " + where)
}

// withMap returns the handler of a command that describes the cluster. The handler obtains the partition map and
// reserves memory for the reply before it calls describe.
func withMap(describe func(*Server, *partition.Map) resp.Reply) func(*conn, [][]byte) resp.Reply {
	return func(c *conn, _ [][]byte) resp.Reply {
		call := c.newCall()
		m, failure := call.Map()
		if failure != nil {
			return c.errorReplyWithoutMoved(failure)
		}

		if err := c.replyMemory.hold(len(m.Partitions)*bytesPerPartition + len(m.Nodes)*bytesPerNode); err != nil {
			return c.errorReplyWithoutMoved(err)
		}
		return describe(c.server, m)
	}
}

func (s *Server) clusterSlots(m *partition.Map) resp.Reply {
	var items []resp.Reply
	t := s.slotTable(m)
	width := partition.Slots / len(m.Partitions)

	// Consecutive partitions with the same owner form one range.
	for first, end := 0, 0; first < len(t.owners); first = end {
		e := t.owners[first]
		for end < len(t.owners) && t.owners[end] == e {
			end++
		}
		node := resp.Array(resp.Text(e.host), resp.Int(e.port), resp.Text(e.id), resp.Map())
		items = append(items, resp.Array(resp.Int(first*width), resp.Int(end*width-1), node))
	}
	return resp.Array(items...)
}

func (s *Server) clusterShards(m *partition.Map) resp.Reply {
	var shards []resp.Reply
	for _, e := range s.slotTable(m).endpoints {
		var slots []resp.Reply
		for _, r := range e.ranges {
			slots = append(slots, resp.Int(r.first), resp.Int(r.last))
		}

		node := resp.Map(
			resp.Text("id"), resp.Text(e.id),
			resp.Text("port"), resp.Int(e.port),
			resp.Text("ip"), resp.Text(e.host),
			resp.Text("endpoint"), resp.Text(e.host),
			resp.Text("role"), resp.Text("master"),
			resp.Text("replication-offset"), resp.Int(0),
			resp.Text("health"), resp.Text("online"),
		)
		shard := resp.Map(resp.Text("slots"), resp.Array(slots...), resp.Text("nodes"), resp.Array(node))
		shards = append(shards, shard)
	}
	return resp.Array(shards...)
}

func (s *Server) clusterNodes(m *partition.Map) resp.Reply {
	var text strings.Builder
	t := s.slotTable(m)
	for _, e := range t.endpoints {
		flags := "master"
		if e.isSelf {
			flags = "myself,master"
		}

		// The constant columns are the port of Redis's cluster bus, the node's master, and its last ping and pong.
		fmt.Fprintf(&text, "%s %s@0 %s - 0 0 %d connected", e.id, e.addr(), flags, m.Version)
		for _, r := range e.ranges {
			fmt.Fprintf(&text, " %d", r.first)
			if r.last > r.first {
				fmt.Fprintf(&text, "-%d", r.last)
			}
		}
		text.WriteByte('\n')
	}

	// Lettuce 6 follows MOVED only to the nodes that were listed when it started.
	for _, e := range t.failed {
		fmt.Fprintf(&text, "%s %s@0 master,fail - 0 0 %d disconnected\n", e.id, e.addr(), m.Version)
	}
	return resp.Verbatim(text.String())
}

func (s *Server) clusterMyID(m *partition.Map) resp.Reply {
	return resp.Text(redisNodeID(m, s.backend.Self()))
}

// clusterInfo implements CLUSTER INFO. A node without a map reports a failed cluster without slots, not an error.
func (c *conn) clusterInfo([][]byte) resp.Reply {
	var t slotTable
	state := "fail"
	var slots, unreachable, withoutPrimary int
	epoch := uint64(0)

	call := c.newCall()
	if m, failure := call.Map(); failure == nil {
		t = c.server.slotTable(m)
		state = "ok"
		slots = partition.Slots
		epoch = m.Version
		unreachable, withoutPrimary = c.server.countFailedSlots(m)
	}
	if c.server.backend.Isolated() != nil {
		state = "fail"
	}

	nodesWithSlots := 0
	for _, e := range t.endpoints {
		if len(e.ranges) > 0 {
			nodesWithSlots++
		}
	}
	return resp.Verbatim(infoLines(
		"cluster_state", state,
		"cluster_slots_assigned", slots,
		"cluster_slots_ok", slots-unreachable-withoutPrimary,
		"cluster_slots_pfail", unreachable,
		"cluster_slots_fail", withoutPrimary,
		"cluster_known_nodes", len(t.endpoints)+len(t.failed),
		"cluster_size", nodesWithSlots,
		"cluster_current_epoch", epoch,
		"cluster_my_epoch", epoch,
	))
}

// countFailedSlots counts the slots whose primary this node cannot reach, and those that have none.
func (s *Server) countFailedSlots(m *partition.Map) (unreachable, withoutPrimary int) {
	for i := range m.Partitions {
		slots := partition.Slots / len(m.Partitions)
		if primary := m.Partitions[i].Primary; primary == "" {
			withoutPrimary += slots
		} else if s.backend.NodeState(primary) != mapjson.NodeLive {
			unreachable += slots
		}
	}
	return unreachable, withoutPrimary
}

func clusterKeySlot(_ *conn, args [][]byte) resp.Reply {
	return resp.Int(int(partition.SlotOf(args[2])))
}

// mapSpreadTime is how long a new map may take to reach the other nodes.
const mapSpreadTime = 50 * time.Millisecond

// movedError sends the client to another node.
type movedError struct{ replyError }

func moved(slot int, addr string) movedError {
	return movedError{replyError("MOVED " + strconv.Itoa(slot) + " " + addr)}
}

func isMoved(err error) bool { return errors.As(err, new(movedError)) }

// redirect returns MOVED if another node is the primary of a slot. If that node is down, redirect returns nil, and
// this node forwards the command itself. After a change of the map, redirect may block for up to mapSpreadTime.
func (s *Server) redirect(slot int) error {
	primary, untilSpread := s.observePrimary(slot)
	if untilSpread > 0 {
		// Give a new map time to spread. A primary without it would send the client back, and clients give up after a
		// few redirections.
		wait.Sleep(s.ctx, untilSpread)
		primary, _ = s.observePrimary(slot) // a command waits only once, even if another map has arrived
	}

	if primary == nil {
		return nil
	}
	return moved(slot, primary.addr())
}

// observePrimary returns the primary of a slot, or nil unless that is another node which clients can reach. It also
// records the map in newestMap, and returns how much longer the map may take to reach the other nodes.
func (s *Server) observePrimary(slot int) (primary *endpoint, untilSpread time.Duration) {
	m := s.backend.Map()
	if m != nil && m.Placed() {
		primary = s.remoteEndpoint(m, configurationOf(m, slot).Primary)
	}
	if primary == nil {
		return nil, 0
	}
	return primary, mapSpreadTime - s.newestMap.observe(m.Version)
}

// remoteEndpoint is like endpointOf, but returns nil for this node.
func (s *Server) remoteEndpoint(m *partition.Map, id partition.NodeID) *endpoint {
	if id == s.backend.Self() {
		return nil
	}
	return s.endpointOf(m, id)
}

// otherAddr returns the address of another live node for a slot, or "". It prefers the slot's primary, and then
// other primaries, because a node that is stuck or about to stop may look live but is soon primary of no partition.
func (s *Server) otherAddr(slot int) string {
	m := s.backend.Map()
	if m == nil || !m.Placed() {
		return ""
	}

	first := int(configurationOf(m, slot).ID)
	for i := range m.Partitions {
		primary := m.Partitions[(first+i)%len(m.Partitions)].Primary
		if e := s.remoteEndpoint(m, primary); e != nil {
			return e.addr()
		}
	}
	for i := range m.Nodes {
		if e := s.remoteEndpoint(m, m.Nodes[i].ID); e != nil {
			return e.addr()
		}
	}
	return ""
}

// mapAge records when the server first saw the newest map. It is safe for concurrent use.
type mapAge struct {
	mu      sync.Mutex // guards the other fields
	version uint64
	seenAt  time.Time
}

// observe records the version of a map, and returns for how long the newest one has been known.
func (a *mapAge) observe(version uint64) (age time.Duration) {
	a.mu.Lock()
	defer a.mu.Unlock()

	if version > a.version {
		a.version = version
		a.seenAt = time.Now()
	}
	return time.Since(a.seenAt)
}
