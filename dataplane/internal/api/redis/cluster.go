package redis

import (
	"fmt"
	"strings"

	"github.com/holdfast-io/holdfast/dataplane/internal/api/redis/resp"
	"github.com/holdfast-io/holdfast/partition"
)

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
	for _, e := range s.slotTable(m).endpoints {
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
		"cluster_known_nodes", len(t.endpoints),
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
		} else if s.backend.NodeState(primary) != "live" {
			unreachable += slots
		}
	}
	return unreachable, withoutPrimary
}

func clusterKeySlot(_ *conn, args [][]byte) resp.Reply {
	return resp.Int(int(partition.SlotOf(args[2])))
}
