package simulation

import (
	"errors"
	"math/rand/v2"
	"sync"
	"sync/atomic"
	"time"

	"github.com/holdfast-io/holdfast/coordinator/ownership"
	"github.com/holdfast-io/holdfast/coordinator/protocol"
	"github.com/holdfast-io/holdfast/coordinator/state"
	"github.com/holdfast-io/holdfast/partition"
)

// coordinators stand for a Raft group: the real state machine, and a stream of its maps.
type coordinators struct {
	live         func() []partition.NodeID // the nodes whose processes run
	losesReplies atomic.Bool

	mu      sync.Mutex
	machine *state.Machine
	index   uint64
	term    uint64
	links   map[*link]partition.Stamp // the map that each client has
	backups []backup
	// mapsAfter delays the maps after a recovery, because a coordinator sends none until its own
	// mark of the restore is gone. Its keepalives go on.
	mapsAfter time.Time
}

// backup is a copy of the coordinators' data directories.
type backup struct {
	snapshot []byte
	index    uint64
}

func newCoordinators(s partition.Settings) *coordinators {
	c := &coordinators{machine: state.New(), term: 1, links: map[*link]partition.Stamp{}}
	c.apply(state.CreateCluster{ClusterID: "c", Application: "simulation", Settings: s})
	return c
}

// apply applies a command and sends the new map.
func (c *coordinators) apply(command state.Command) state.Result {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.applyLocked(command)
}

func (c *coordinators) applyLocked(command state.Command) state.Result {
	c.index++
	r := c.machine.Apply(c.index, state.WithTerm(command, c.term))
	for l := range c.links {
		if rand.IntN(10) > 0 { // else the client skips this map
			c.sendMap(l)
		}
	}
	return r
}

func (c *coordinators) currentMap() *partition.Map {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.machine.Map()
}

// sendMap sends the newest map to a client, as coordinator.mapStream does.
func (c *coordinators) sendMap(l *link) {
	have, m := c.links[l], c.machine.Map()
	switch {
	case have == m.Stamp():
	case c.machine.CompareStamp(have) != state.KnownStamp:
		c.index++
		c.machine.Apply(c.index, state.ReportForeignMap{Stamp: have})
	case have.Version > 0 && (c.machine.FrozenMap().Since != 0 || time.Now().Before(c.mapsAfter)):
	default:
		c.links[l] = m.Stamp()
		l.deliver(protocol.Encode(protocol.MapSnapshot{Map: m}))
	}
}

// sendKeepalives is called four times a second.
func (c *coordinators) sendKeepalives() {
	c.mu.Lock()
	defer c.mu.Unlock()
	for l := range c.links {
		c.sendMap(l)
		l.deliver(protocol.Encode(protocol.Keepalive{Version: c.machine.Map().Version, Leader: "c1", FrozenSince: c.machine.FrozenMap().Since}))
	}
}

// message handles a message that needs no reply.
func (c *coordinators) message(from *link, body []byte) {
	m, err := protocol.Decode(body)
	if err != nil {
		panic(err)
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	switch m := m.(type) {
	case protocol.Follow:
		if delete(c.links, from); !m.Stop {
			c.links[from] = m.Stamp
			c.sendMap(from)
		}
	case protocol.CopyHints:
		for to := range c.links {
			if to.client == m.To && rand.IntN(20) > 0 {
				to.deliver(body)
			}
		}
	}
}

// request handles a request.
func (c *coordinators) request(from *link, body []byte) []byte {
	m, err := protocol.Decode(body)
	if err == nil {
		m, err = protocol.Decode(m.(protocol.TimedRequest).Request)
	}
	if err != nil {
		panic(err)
	}
	if _, registers := m.(protocol.Register); registers && from.hasLostAddress() {
		// Real coordinators hear the other process. Restored ones would otherwise let the two replace each other.
		return protocol.Encode(protocol.Reply{Code: protocol.Refused, Text: "another incarnation of the node runs"})
	}
	live := c.live()
	c.mu.Lock()
	defer c.mu.Unlock()
	reply := protocol.Reply{Code: protocol.OK}
	switch m := m.(type) {
	case protocol.Register:
		reply = c.register(&m, live)
	case protocol.ProposeChanges:
		for i := range m.Changes {
			m.Changes[i].Proposer = from.client.Node
		}
		c.applyLocked(state.ChangePartitions{Changes: m.Changes})
	case protocol.RenewOwnership:
		n, known := c.machine.Map().Node(from.client.Node)
		reply.Ownership = ownership.Answer{NodeRenewed: known && n.Incarnation() == from.client.Incarnation}
	}
	reply.Version = c.machine.Map().Version
	return protocol.Encode(reply)
}

func (c *coordinators) register(m *protocol.Register, live []partition.NodeID) protocol.Reply {
	if n, known := c.machine.Map().Node(m.Node.ID); known && m.SupersededMapVersion != 0 && n.Incarnation() != m.Node.Incarnation() {
		return protocol.Reply{Code: protocol.Refused, Text: "superseded"}
	}
	r := c.applyLocked(state.RegisterNode{
		Node: m.Node, Replicas: m.Replicas, LiveNodes: live, AcceptedIncarnation: m.AcceptedIncarnation, AcceptedMapVersion: m.AcceptedMapVersion,
		LaterIncarnations: m.LaterIncarnations, Stateless: m.Stateless, MapStamp: m.MapStamp, Settings: m.Settings, StartsEmpty: m.StartsEmpty,
	})
	switch {
	case r.Err == nil:
		return protocol.Reply{Code: protocol.OK}
	case errors.Is(r.Err, state.ErrMapFrozen):
		return protocol.Reply{Code: protocol.Wait, Text: r.Err.Error()}
	case errors.Is(r.Err, state.ErrPreviousMayRun):
		return protocol.Reply{Code: protocol.Retry, Text: r.Err.Error()}
	}
	return protocol.Reply{Code: protocol.Refused, Text: r.Err.Error()}
}

// backUp copies the coordinators' data.
func (c *coordinators) backUp() {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.machine.FrozenMap().Since == 0 {
		c.backups = append(c.backups, backup{c.machine.Snapshot(), c.index})
	}
}

// restore goes back to a backup. All connections break.
func (c *coordinators) restore() {
	c.mu.Lock()
	defer c.mu.Unlock()
	if len(c.backups) == 0 || c.machine.FrozenMap().Since != 0 {
		return
	}
	b := c.backups[rand.IntN(len(c.backups))]
	m, err := state.Restore(b.snapshot)
	if err != nil {
		panic(err)
	}
	last := state.RaftPosition{Term: c.term, Index: b.index}
	c.machine, c.index, c.backups = m, b.index, nil
	c.term++
	for l := range c.links {
		delete(c.links, l)
		l.deliver(nil)
	}
	c.applyLocked(state.ReportRestore{LastEntry: last})
}

// recoverMap is the operator's holdfast recover-map, once all nodes have reported. It returns the
// partitions that may have lost writes.
func (c *coordinators) recoverMap() (lost []partition.ID, done bool) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.machine.FrozenMap().Since == 0 {
		return nil, true
	}
	plan, err := c.machine.PlanRecovery(nil)
	if err != nil || len(plan.MissingNodes)+len(plan.UnapprovedNodes) > 0 {
		return nil, false
	}
	for i := range plan.Partitions {
		if plan.Partitions[i].MayLose != "" {
			lost = append(lost, partition.ID(i))
		}
	}
	c.mapsAfter = time.Now().Add(upTo(2 * time.Second))
	return lost, c.applyLocked(state.RecoverMap{ReportsRevision: plan.ReportsRevision}).Err == nil
}
