package dataplane

import (
	"cmp"
	"context"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/holdfast-io/holdfast/coordinator/mapclient"
	"github.com/holdfast-io/holdfast/partition"
)

// fakeCoordinators has the map of a test cluster, and gives it to all clients. Tests change the
// map.
type fakeCoordinators struct {
	mu      sync.Mutex
	changed chan struct{} // closed with each new map
	current *partition.Map
	clients []*fakeClient
	propose func(partition.Change) // propose handles the nodes' proposals; called without mu
	// isDown means that no node has contact with a coordinator.
	isDown atomic.Bool
	// isFrozen means that the coordinators wait for holdfast recover map.
	isFrozen atomic.Bool
}

// fakeClient is the clusterClient of one node.
type fakeClient struct {
	coordinators *fakeCoordinators
	config       mapclient.Config
	rejected     atomic.Pointer[error]         // the result of Err
	lastMap      atomic.Pointer[partition.Map] // if set, the node receives no later map
}

func newFakeCoordinators(m *partition.Map) *fakeCoordinators {
	return &fakeCoordinators{changed: make(chan struct{}), current: m}
}

// join registers a node. The map gets its address and incarnation, and a higher epoch for all
// partitions of a node that it has already.
func (f *fakeCoordinators) join(_ context.Context, c mapclient.Config) (clusterClient, error) {
	client := &fakeClient{coordinators: f, config: c}
	f.changeMap(func(next *partition.Map) {
		n := partition.Node{
			ID:                c.NodeID,
			Store:             c.Store,
			IncarnationNumber: c.Incarnation.Number,
			IncarnationID:     c.Incarnation.ID,
			HTTPAddr:          c.HTTPAddr,
			PeerAddr:          c.PeerAddr,
			Services:          c.Services,
		}
		for i := range next.Nodes {
			if next.Nodes[i].ID == c.NodeID {
				next.Nodes[i] = n
				raiseEpochs(next, n)
				return
			}
		}
		next.Nodes = append(next.Nodes, n)
	}, client)
	return client, nil
}

// raiseEpochs raises the epoch of all partitions of a node that has restarted, and updates its
// store where it is a learner.
func raiseEpochs(m *partition.Map, n partition.Node) {
	for i := range m.Partitions {
		p := &m.Partitions[i]
		if !p.Contains(n.ID) {
			continue
		}
		p.Epoch++
		p.Learners = append([]partition.Replica(nil), p.Learners...)
		for j := range p.Learners {
			if p.Learners[j].Node == n.ID {
				p.Learners[j].Store = n.Store
			}
		}
	}
}

// changeMap applies a change to a copy of the map, and gives the result to all clients, including
// those that join.
func (f *fakeCoordinators) changeMap(change func(next *partition.Map), joining ...*fakeClient) {
	f.mu.Lock()
	defer f.mu.Unlock()
	next := *f.current
	next.Version++
	next.Nodes = append([]partition.Node(nil), next.Nodes...)
	next.Partitions = append([]partition.Configuration(nil), next.Partitions...)
	change(&next)
	f.current = &next
	f.clients = append(f.clients, joining...)
	for _, c := range f.clients {
		if c.lastMap.Load() == nil {
			c.config.OnMap(&next)
		}
	}
	close(f.changed)
	f.changed = make(chan struct{})
}

// loseReplica makes a node's marked replica a learner, if the report is of the current epoch.
func (f *fakeCoordinators) loseReplica(self partition.Replica, report mapclient.CorruptReplica) {
	f.changeMap(func(m *partition.Map) {
		c := &m.Partitions[report.Partition]
		if c.Epoch != report.Epoch {
			return
		}
		c.Epoch++
		c.Replicas = slices.DeleteFunc(slices.Clone(c.Replicas), func(r partition.Replica) bool { return r == self })
		c.Learners = []partition.Replica{self}
		if c.Primary == self.Node {
			c.Primary = c.Replicas[0].Node
		}
	})
}

func (f *fakeCoordinators) currentMap() *partition.Map {
	f.mu.Lock()
	defer f.mu.Unlock()
	return f.current
}

func (c *fakeClient) Map() *partition.Map {
	return cmp.Or(c.lastMap.Load(), c.coordinators.currentMap())
}

func (c *fakeClient) WaitMap(ctx context.Context, after uint64) error {
	for {
		c.coordinators.mu.Lock()
		version := cmp.Or(c.lastMap.Load(), c.coordinators.current).Version
		changed := c.coordinators.changed
		c.coordinators.mu.Unlock()
		if version > after {
			return nil
		}
		select {
		case <-changed:
		case <-ctx.Done():
			return ctx.Err()
		}
	}
}

func (c *fakeClient) ClusterID() string { return "test cluster" }

func (c *fakeClient) RecordBackup(context.Context, partition.BackupReport) bool { return true }

func (c *fakeClient) RecordDeletions(context.Context, partition.NodeID, []partition.Deletion) bool {
	return true
}

func (c *fakeClient) ProposeNotify(change partition.Change, _ func()) {
	if c.coordinators.isDown.Load() {
		return
	}
	if c.coordinators.propose != nil {
		c.coordinators.propose(change)
	}
}

func (c *fakeClient) Err() error {
	if err := c.rejected.Load(); err != nil {
		return *err
	}
	return nil
}

func (c *fakeClient) Status() mapclient.Status {
	if c.coordinators.isDown.Load() {
		return mapclient.Status{}
	}
	return mapclient.Status{Leader: "c1", LeaderAt: time.Now(), IsFrozen: c.coordinators.isFrozen.Load()}
}

func (c *fakeClient) Close(context.Context) error {
	c.coordinators.mu.Lock()
	defer c.coordinators.mu.Unlock()
	for i, other := range c.coordinators.clients {
		if other == c {
			c.coordinators.clients = append(c.coordinators.clients[:i], c.coordinators.clients[i+1:]...)
			break
		}
	}
	return nil
}

// fence does what mapclient.Client does when the map names another incarnation of the node.
func (c *fakeClient) fence(err error) {
	c.rejected.Store(&err)
	c.config.OnFenced(err)
}

func (c *fakeClient) RecordStandby(context.Context, partition.StandbyReport) error { return nil }

// heartbeat returns what the node would report to the coordinators now.
func (n *DataNode) heartbeat() mapclient.Report {
	return n.cluster.client().(*fakeClient).config.Report()
}
