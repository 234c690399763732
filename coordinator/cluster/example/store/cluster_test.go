package main

import (
	"context"
	"fmt"
	"math/rand/v2"
	"net/http"
	"net/http/httptest"
	"strings"
	"sync"
	"testing"
	"time"

	"go.uber.org/goleak"

	"github.com/holdfast-io/holdfast/coordinator/cluster"
	"github.com/holdfast-io/holdfast/coordinator/coordinatortest"
	"github.com/holdfast-io/holdfast/partition"
	"github.com/holdfast-io/holdfast/transport/memnet"
	"github.com/holdfast-io/holdfast/transport/wait"
)

func TestMain(m *testing.M) { goleak.VerifyTestMain(m) }

// omittedRules are the rules that the servers of a test break. The zero value breaks none.
type omittedRules struct {
	learnersGetNoWrites bool // writes go only to in-sync replicas
	copiesAtOnce        bool // learners copy before the primary has opened the copy
	nothingIsFenced     bool // receivers do not call Accept
	noTakeover          bool // a new primary does not update the replicas
	copiesOverwrite     bool // copied values replace those with a higher sequence
	acceptsAllMessages  bool // receivers do not check for which process a message is
}

// testCluster is a cluster of servers for tests that inject faults.
type testCluster struct {
	t       *testing.T
	g       *coordinatortest.Group
	omitted omittedRules
	history history
	started time.Time

	mu    sync.Mutex
	nodes map[partition.NodeID]*node // the running ones
}

// node is a running server.
type node struct {
	*server
	http           *httptest.Server
	store          partition.StoreID
	incarnation    partition.Incarnation
	stopBackground context.CancelFunc // stopBackground stops the goroutines in wg
	wg             sync.WaitGroup
}

func newTestCluster(t *testing.T, without omittedRules, nodes int) *testCluster {
	w := &testCluster{t: t, g: coordinatortest.New(t, 3), omitted: without, started: time.Now(), nodes: map[partition.NodeID]*node{}}
	w.history.acked = map[string]uint64{}
	w.g.Start()
	t.Cleanup(func() {
		for _, n := range w.all() {
			n.end()
		}
	})
	for n := 1; n <= nodes; n++ {
		w.start(partition.NodeID(fmt.Sprintf("n%d", n)), nil)
	}
	w.waitHealthy("after the start")
	return w
}

// slowTransport delays writes by up to maxDelay, and copies by 50 to 150 ms.
type slowTransport struct {
	http.RoundTripper
	maxDelay time.Duration // of a write
}

func (s slowTransport) RoundTrip(r *http.Request) (*http.Response, error) {
	if strings.HasSuffix(r.URL.Path, "/write") {
		wait.Sleep(r.Context(), rand.N(s.maxDelay))
	}
	response, err := s.RoundTripper.RoundTrip(r)
	if strings.HasSuffix(r.URL.Path, "/copy") {
		wait.Sleep(r.Context(), 50*time.Millisecond+rand.N(100*time.Millisecond))
	}
	return response, err
}

func (s slowTransport) CloseIdleConnections() {
	s.RoundTripper.(*http.Transport).CloseIdleConnections()
}

// start starts a server: with the data of old, as from a disk, or empty if old is nil.
func (w *testCluster) start(id partition.NodeID, old *node) {
	w.t.Helper()
	w.startAt("", id, old)
}

// startAt is start with the address on which the server listens, or "" for a free one.
func (w *testCluster) startAt(addr string, id partition.NodeID, old *node) {
	w.t.Helper()
	ctx, cancel := context.WithTimeout(w.t.Context(), coordinatortest.Timeout)
	defer cancel()
	var handler http.Handler
	var ready sync.WaitGroup
	ready.Add(1)
	web := memnet.NewHTTPServerAt(addr, http.HandlerFunc(func(rw http.ResponseWriter, r *http.Request) {
		ready.Wait()
		handler.ServeHTTP(rw, r)
	}))
	n := &node{http: web, store: partition.StoreID(1 + rand.Uint64N(1<<62)), incarnation: partition.Incarnation{Number: 1, ID: partition.IncarnationID(1 + rand.Uint64N(1<<62))}}
	config := w.g.ClusterConfig(id)
	config.PeerAddr = string(id) + ":1"
	if old != nil {
		n.store = old.store
		n.incarnation.Number = old.incarnation.Number + 1
		config.AcceptedIncarnation = old.incarnation
		config.StoredReplicas = old.inSync()
	}
	config.Store = n.store
	config.Incarnation = n.incarnation
	peers := slowTransport{memnet.NewHTTPTransport(), 8 * time.Millisecond}
	if w.omitted.copiesAtOnce { // slower writes, so that the copy misses some
		peers.maxDelay = 100 * time.Millisecond
	}
	s, err := join(ctx, config, web.Listener.Addr().String(), peers)
	if err != nil {
		w.t.Fatal(err)
	}
	n.server = s
	if old != nil {
		for i := range s.replicas {
			s.replicas[i].snapshotSequence = old.replicas[i].snapshotSequence
			s.replicas[i].values = old.replicas[i].content()
		}
	}
	w.registerHooks(n)
	handler = s.handler()
	ready.Done()
	w.mu.Lock()
	w.nodes[id] = n
	w.mu.Unlock()
}

// inSync returns the server's in-sync replicas.
func (n *node) inSync() (out []cluster.StoredReplica) {
	m := n.client.Map()
	for i := range m.Partitions {
		if p := &m.Partitions[i]; p.InSync(n.client.NodeID()) {
			out = append(out, cluster.StoredReplica{Partition: p.ID, Epoch: p.Epoch, Lineage: p.Lineage})
		}
	}
	return out
}

// registerHooks registers the hooks of a server, without the omitted rules.
func (w *testCluster) registerHooks(n *node) {
	if w.omitted.learnersGetNoWrites {
		n.targets = func(one *cluster.Write) []*cluster.Node { return n.client.GetReplicas(one.Partition) }
	}
	if w.omitted.nothingIsFenced {
		for i := range n.replicas {
			n.replicas[i].accept = func(partition.Epoch) error { return nil }
		}
	}
	if w.omitted.acceptsAllMessages {
		n.checkReceiver = func(string) error { return nil }
	}
	if !w.omitted.noTakeover {
		n.client.OnTakeover(n.takeOver)
	}
	learn := n.copyPartition
	if w.omitted.copiesOverwrite {
		learn = func(ctx context.Context, e cluster.PartitionEvent) error {
			content := map[binaryText]value{}
			if err := n.send(ctx, e.CopyFrom, e.Partition, "copy", nil, &content); err != nil {
				return err
			}
			own := &n.replicas[e.Partition]
			own.mu.Lock()
			defer own.mu.Unlock()
			own.values = content
			return nil
		}
	}
	ctx, stop := context.WithCancel(context.Background())
	n.stopBackground = stop
	if w.omitted.copiesAtOnce {
		n.wg.Go(func() { n.copyAtOnce(ctx) })
		learn = func(_ context.Context, e cluster.PartitionEvent) error {
			own := &n.replicas[e.Partition]
			own.mu.Lock()
			defer own.mu.Unlock()
			if own.snapshotSequence == 0 {
				return errOlder // not copied yet
			}
			return nil
		}
	}
	n.client.OnDrop(n.dropPartition)
	n.wg.Go(func() { n.proposeSelf(ctx) })
	if w.omitted.copiesAtOnce {
		n.wg.Go(func() {
			wait.Sleep(ctx, 300*time.Millisecond) // the primary opens the copy only after the hook is registered
			n.client.OnPartitionEvent(learn)
		})
		return
	}
	n.client.OnPartitionEvent(learn)
}

// copyAtOnce copies each partition as soon as the map names this node as a learner.
func (n *node) copyAtOnce(ctx context.Context) {
	for ctx.Err() == nil {
		version := n.client.Map().Version
		for i := range n.replicas {
			p, err := n.client.GetPartitionByID(partition.ID(i))
			if err != nil || n.client.GetPrimary(p) == nil || !p.Configuration.IsLearner(n.client.NodeID()) || n.replicas[i].snapshotSequence > 0 {
				continue
			}
			content := map[binaryText]value{}
			if n.send(ctx, n.client.GetPrimary(p), p.Number, "copy", nil, &content) == nil {
				_ = n.replicas[i].replace(snapshot{Epoch: p.Epoch, Sequence: 1, Values: content})
			}
		}
		_ = n.client.WaitMap(ctx, version)
	}
}

// proposeSelf proposes this node as in sync whenever it is a learner. The coordinators
// must ignore this, because only the primary may promote a learner.
func (n *node) proposeSelf(ctx context.Context) {
	for ctx.Err() == nil {
		version := n.client.Map().Version
		for i := range n.replicas {
			p, err := n.client.GetPartitionByID(partition.ID(i))
			if err != nil || !p.Configuration.IsLearner(n.client.NodeID()) {
				continue
			}
			if self, named := n.client.Self(); named {
				n.client.Propose(changeAdding(p, self))
			}
		}
		_ = n.client.WaitMap(ctx, version)
	}
}

// end stops the server. To the coordinators, this looks like a crash.
func (n *node) end() {
	n.stopBackground()
	n.http.CloseClientConnections()
	n.server.close()
	n.wg.Wait()
	n.http.Close()
}

// kill stops a server and returns it.
func (w *testCluster) kill(id partition.NodeID) *node {
	w.mu.Lock()
	n := w.nodes[id]
	delete(w.nodes, id)
	w.mu.Unlock()
	n.end()
	return n
}

func (w *testCluster) all() []*node {
	w.mu.Lock()
	defer w.mu.Unlock()
	var out []*node
	for _, n := range w.nodes {
		out = append(out, n)
	}
	return out
}

// any returns a random running server.
func (w *testCluster) any() *node {
	all := w.all()
	return all[rand.IntN(len(all))]
}

// waitHealthy waits until every partition has all its replicas, no move is left, and all
// servers have the same map.
func (w *testCluster) waitHealthy(when string) {
	w.t.Helper()
	coordinatortest.Eventually(w.t, "all replicas "+when, func() bool {
		version := uint64(0)
		for _, n := range w.all() {
			m := n.client.Map()
			if version == 0 {
				version = m.Version
			}
			h := n.client.Health()
			if !m.Placed() || len(m.Moves) > 0 || h.Degraded > 0 || h.NoPrimary > 0 || m.Version != version {
				return false
			}
		}
		return true
	})
}
