package dataplane

import (
	"bytes"
	"context"
	"fmt"
	"io"
	"log/slog"
	"math/rand/v2"
	"net/http"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/holdfast-io/holdfast/dataplane/client"
	"github.com/holdfast-io/holdfast/dataplane/internal/replication/replica"
	"github.com/holdfast-io/holdfast/partition"
	"github.com/holdfast-io/holdfast/transport"
	"github.com/holdfast-io/holdfast/transport/memnet"
)

// testCluster has the nodes n1, n2 and so on in this process. They use fake coordinators, and
// networks in memory. Tests run it in the virtual time of package synctest.
type testCluster struct {
	t            *testing.T
	coordinators *fakeCoordinators
	network      *memnet.Network
	began        time.Time
	client       *http.Client
	dir          string // dir has the data directories of all nodes
	configure    func(*Config)

	mu    sync.Mutex
	nodes map[partition.NodeID]*DataNode // the running nodes
	dirs  map[partition.NodeID]string
}

func newCluster(t *testing.T, nodes, partitions int) *testCluster {
	t.Helper()
	return newConfiguredCluster(t, nodes, partitions, func(*Config) {})
}

// newConfiguredCluster starts a cluster. configure may change the configuration of each node.
func newConfiguredCluster(t *testing.T, nodes, partitions int, configure func(*Config)) *testCluster {
	t.Helper()
	return newClusterAt(t, partition.LatestClusterVersion, nodes, partitions, configure)
}

// newClusterAt is like newConfiguredCluster, but the cluster has the given cluster version.
func newClusterAt(t *testing.T, v partition.ClusterVersion, nodes, partitions int, configure func(*Config)) *testCluster {
	t.Helper()
	c := &testCluster{
		t: t, dir: t.TempDir(), network: memnet.New(), configure: configure, nodes: map[partition.NodeID]*DataNode{}, dirs: map[partition.NodeID]string{},
		client: &http.Client{Transport: memnet.NewHTTPTransport()}, began: time.Now(),
		coordinators: newFakeCoordinators(&partition.Map{
			Version: 1, ClusterID: "test cluster", ClusterVersion: v,
			Settings: partition.Settings{
				Partitions: partitions, ReplicationFactor: min(nodes, 3), MinInSync: min(nodes, 2), ExpectNodes: nodes,
			},
		}),
	}
	c.coordinators.propose = c.applyChange
	t.Cleanup(func() {
		c.client.CloseIdleConnections()
		for id := range c.nodes {
			c.stop(id)
		}
	})

	var starting sync.WaitGroup
	for i := range nodes {
		id := partition.NodeID(fmt.Sprintf("n%d", i+1))
		c.wipe(id)
		starting.Go(func() { c.start(id) })
	}
	starting.Wait()

	c.coordinators.changeMap(func(m *partition.Map) {
		slices.SortFunc(m.Nodes, func(a, b partition.Node) int { return strings.Compare(string(a.ID), string(b.ID)) })
		placed, err := partition.Place(m.Nodes, m.Settings, rand.Uint32)
		if err != nil {
			t.Error(err)
		}
		m.Partitions = placed
	})
	return c
}

// now is the clock of the nodes. Unlike the default one, it follows virtual time.
func (c *testCluster) now() replica.Time { return replica.Time(time.Hour + time.Since(c.began)) }

// goClient returns a Go client of one node.
func (c *testCluster) goClient(id partition.NodeID) *client.Client {
	c.t.Helper()
	user, err := client.New(client.Config{Servers: []string{c.node(id).HTTPAddr()}, Transport: c.client.Transport})
	if err != nil {
		c.t.Fatal(err)
	}
	c.t.Cleanup(user.Close)
	return user
}

// wipe gives a node an empty data directory for its next start.
func (c *testCluster) wipe(id partition.NodeID) {
	c.t.Helper()
	dir, err := os.MkdirTemp(c.dir, string(id)+"-")
	if err != nil {
		c.t.Fatal(err)
	}
	// A node keeps a reserve file that exists. To allocate its 32 MiB took a fifth of these tests' time.
	if err := os.WriteFile(filepath.Join(dir, "reserve"), nil, 0o600); err != nil {
		c.t.Fatal(err)
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	c.dirs[id] = dir
}

func (c *testCluster) start(id partition.NodeID) {
	c.t.Helper()
	level := slog.LevelError
	if os.Getenv("HOLDFAST_TEST_LOG") != "" {
		level = slog.LevelDebug
	}

	c.mu.Lock()
	dir := c.dirs[id]
	c.mu.Unlock()
	config := Config{
		NodeID: id, DataDir: dir, HTTPAddr: "127.0.0.1:0", PeerAddr: string(id) + ":7071", AddressSpace: 4 << 30,
		Coordinators: []string{"none:1"}, Network: transport.New(c.network.Host(string(id))),
		ListenHTTP: memnet.ListenHTTP, DialHTTP: memnet.DialHTTP, Clock: c.now,
		Logger: slog.New(slog.NewTextHandler(os.Stderr, &slog.HandlerOptions{Level: level})).With("node", string(id)),
	}
	config.WALRetention = 32 << 20 // larger WAL segments take longer to allocate and to read than most tests run
	c.configure(&config)

	n, err := start(context.Background(), config, c.coordinators.join)
	if err != nil {
		c.t.Errorf("start %s: %v", id, err)
		return
	}

	c.mu.Lock()
	defer c.mu.Unlock()
	c.nodes[id] = n
}

// stop closes a node. The map stays as it is.
func (c *testCluster) stop(id partition.NodeID) {
	c.t.Helper()
	c.mu.Lock()
	n := c.nodes[id]
	delete(c.nodes, id)
	c.mu.Unlock()
	if err := n.Close(); err != nil {
		c.t.Errorf("close %s: %v", id, err)
	}
}

func (c *testCluster) node(id partition.NodeID) *DataNode {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.nodes[id]
}

// clusterClient returns the fake client of a node.
func (c *testCluster) clusterClient(id partition.NodeID) *fakeClient {
	c.coordinators.mu.Lock()
	defer c.coordinators.mu.Unlock()
	for _, client := range c.coordinators.clients {
		if client.config.NodeID == id {
			return client
		}
	}
	c.t.Fatalf("%s has not joined", id)
	return nil
}

// removeFromInSync removes a node from all in-sync sets, as the coordinators do when they suspect
// it.
func (c *testCluster) removeFromInSync(id partition.NodeID) {
	c.coordinators.changeMap(func(m *partition.Map) {
		for i := range m.Partitions {
			p := m.Partitions[i]
			var left []partition.Replica
			for _, r := range p.Replicas {
				if r.Node != id {
					left = append(left, r)
				}
			}
			if len(left) == len(p.Replicas) || len(left) == 0 {
				continue
			}

			primary := p.Primary
			if primary == id {
				primary = left[0].Node
			}
			m.Partitions[i] = nextConfiguration(m, p, primary, left)
		}
	})
}

// applyChange applies a proposal if the partition is still in the epoch that it names.
func (c *testCluster) applyChange(change partition.Change) {
	c.coordinators.changeMap(func(m *partition.Map) {
		if p := m.Partitions[change.Partition]; p.Epoch == change.Epoch {
			m.Partitions[change.Partition] = nextConfiguration(m, p, change.Primary, change.Replicas)
		}
	})
}

// nextConfiguration returns a partition's configuration in the next epoch. Nodes that are no longer
// in sync become learners, with their current stores.
func nextConfiguration(m *partition.Map, p partition.Configuration, primary partition.NodeID, inSync []partition.Replica) partition.Configuration {
	var learners []partition.Replica
	for _, r := range slices.Concat(p.Replicas, p.Learners) {
		if _, ok := partition.FindReplica(inSync, r.Node); ok {
			continue
		}
		if n, ok := m.Node(r.Node); ok {
			learners = append(learners, partition.Replica{Node: n.ID, Store: n.Store})
		}
	}
	slices.SortFunc(learners, func(a, b partition.Replica) int { return strings.Compare(string(a.Node), string(b.Node)) })
	p.Epoch++
	p.Primary = primary
	p.Replicas = inSync
	p.Learners = learners
	return p
}

// makePrimary makes a node the primary of every partition. It must be in sync everywhere.
func (c *testCluster) makePrimary(id partition.NodeID) {
	c.coordinators.changeMap(func(m *partition.Map) {
		for i, p := range m.Partitions {
			m.Partitions[i] = nextConfiguration(m, p, id, p.Replicas)
		}
	})
}

// isFullyReplicated reports whether every partition has all its replicas in sync.
func (c *testCluster) isFullyReplicated() bool {
	m := c.coordinators.currentMap()
	for _, p := range m.Partitions {
		if len(p.Replicas) < m.Settings.ReplicationFactor {
			return false
		}
	}
	return true
}

// do sends a request for a key to a node, and returns the status and the body of the response.
func (c *testCluster) do(to partition.NodeID, method, key string, body []byte) (int, string) {
	c.t.Helper()
	return c.request(c.node(to), method, "/v1/kv/"+key, body)
}

// request is do for any path.
func (c *testCluster) request(to *DataNode, method, path string, body []byte) (int, string) {
	c.t.Helper()
	request, err := http.NewRequestWithContext(context.Background(), method, "http://"+to.HTTPAddr()+path, bytes.NewReader(body))
	if err != nil {
		c.t.Fatal(err)
	}
	response, err := c.client.Do(request)
	if err != nil {
		c.t.Fatalf("%s %s at %s: %v", method, path, to.cfg.NodeID, err)
	}
	defer response.Body.Close() //nolint:errcheck // the body was only read
	got, err := io.ReadAll(response.Body)
	if err != nil {
		c.t.Fatalf("%s %s at %s: %v", method, path, to.cfg.NodeID, err)
	}
	return response.StatusCode, string(got)
}

// putAll writes the keys from, ..., to-1. It sends them to the nodes in turn.
func (c *testCluster) putAll(from, to int, nodes ...partition.NodeID) {
	c.t.Helper()
	for i := from; i < to; i++ {
		at := nodes[i%len(nodes)]
		if status, body := c.do(at, http.MethodPut, fmt.Sprintf("key-%d", i), fmt.Appendf(nil, "value-%d", i)); status/100 != 2 {
			c.t.Fatalf("put key-%d at %s: got %d %s, want 2xx", i, at, status, body)
		}
	}
}

// checkAll reads each of these keys at every node.
func (c *testCluster) checkAll(from, to int, nodes ...partition.NodeID) {
	c.t.Helper()
	for i := from; i < to; i++ {
		for _, at := range nodes {
			status, body := c.do(at, http.MethodGet, fmt.Sprintf("key-%d", i), nil)
			if want := fmt.Sprintf("value-%d", i); status != http.StatusOK || body != want {
				c.t.Fatalf("get key-%d at %s: got %d %s, want 200 %s", i, at, status, body, want)
			}
		}
	}
}

// putLarge writes count values that are larger than the logs keep, if the cluster has smallLimits.
func (c *testCluster) putLarge(prefix string, count int) {
	c.t.Helper()
	for i := range count {
		if status, body := c.do("n1", http.MethodPut, fmt.Sprint(prefix, i), largeValue); status/100 != 2 {
			c.t.Fatalf("put %s%d: got %d %s, want 2xx", prefix, i, status, body)
		}
	}
}

// checkLarge checks that a node has the values of putLarge.
func (c *testCluster) checkLarge(at partition.NodeID, prefix string, count int) {
	c.t.Helper()
	for i := range count {
		if status, body := c.do(at, http.MethodGet, fmt.Sprint(prefix, i), nil); status != http.StatusOK || body != string(largeValue) {
			c.t.Fatalf("get %s%d at %s: got %d and %d bytes, want 200 and %d", prefix, i, at, status, len(body), len(largeValue))
		}
	}
}

var largeValue = bytes.Repeat([]byte("v"), 2<<10)

// smallLimits makes nodes flush early and keep little log, so that learners need snapshots.
func smallLimits(c *Config) {
	c.MemtableSize = 64 << 10
	c.WALRetention = 16 << 10
}

// metric returns the sum of a node's counters or gauges with that name and these label values. A histogram gives its count.
func (c *testCluster) metric(id partition.NodeID, name string, labels ...string) float64 {
	c.t.Helper()
	families, err := c.node(id).cfg.Gatherer.Gather()
	if err != nil {
		c.t.Fatal(err)
	}

	total := 0.0
	for _, f := range families {
		if f.GetName() != name {
			continue
		}
		for _, m := range f.GetMetric() {
			matches := true
			for i, l := range m.GetLabel() {
				matches = matches && (i >= len(labels) || l.GetValue() == labels[i])
			}
			if matches {
				total += m.GetCounter().GetValue() + m.GetGauge().GetValue() + float64(m.GetHistogram().GetSampleCount())
			}
		}
	}
	return total
}
