package coordinatortest_test

import (
	"context"
	"errors"
	"maps"
	"sync"
	"testing"
	"testing/synctest"

	"go.uber.org/goleak"

	"github.com/holdfast-io/holdfast/coordinator/cluster"
	"github.com/holdfast-io/holdfast/coordinator/coordinatortest"
	"github.com/holdfast-io/holdfast/partition"
)

func TestMain(m *testing.M) { goleak.VerifyTestMain(m) }

// server is the server under test. It keeps the values of one partition in memory. To keep
// the test short, it calls its peers directly and never copies a partition. A complete
// server is in coordinator/cluster/example/bbolt.
type server struct {
	client *cluster.Client
	peers  map[partition.NodeID]*server
	mu     sync.Mutex
	values map[string]string
}

// start starts a server as a node of the cluster.
func start(t *testing.T, g *coordinatortest.Group, node partition.NodeID, peers map[partition.NodeID]*server) *server {
	t.Helper()
	client, err := cluster.Join(t.Context(), g.ClusterConfig(node))
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = client.Close(context.Background()) })
	s := &server{client: client, peers: peers}
	peers[node] = s
	return s
}

// put writes a value to all replicas. This server must be the primary.
func (s *server) put(ctx context.Context, key, value string) error {
	p, err := s.client.GetPartition(key)
	if err != nil {
		return err
	}
	return s.client.Protocol().Write(ctx, p, func(_ context.Context, w *cluster.Write) error {
		return s.replicate(w, map[string]string{key: value})
	})
}

// replicate stores values on all targets of a write, and on this server last.
func (s *server) replicate(w *cluster.Write, values map[string]string) error {
	for _, node := range w.Targets() {
		switch err := s.peers[node.ID].store(w.Partition, w.Epoch, values); {
		case errors.Is(err, cluster.ErrStaleEpoch), errors.Is(err, cluster.ErrNotReplica):
			return err // the partition has changed: Write decides whether to retry the write
		case err != nil:
			w.MarkFailed(node)
		}
	}
	return s.store(w.Partition, w.Epoch, values)
}

// store stores values that the primary sent.
func (s *server) store(p *cluster.Partition, epoch partition.Epoch, values map[string]string) error {
	s.mu.Lock()
	defer s.mu.Unlock()
	if err := s.client.Protocol().Accept(p, epoch); err != nil {
		return err
	}
	if s.values == nil {
		s.values = map[string]string{}
	}
	maps.Copy(s.values, values)
	return nil
}

func (s *server) all() map[string]string {
	s.mu.Lock()
	defer s.mu.Unlock()
	return maps.Clone(s.values)
}

// When the primary is killed, the other server takes over with all acknowledged values.
func TestFailover(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		g := coordinatortest.New(t, 3)
		g.Settings = partition.Settings{Partitions: 1, ReplicationFactor: 2, MinInSync: 1}
		g.Start()

		servers := map[partition.NodeID]*server{}
		takeovers := make(chan partition.NodeID, 2)
		for _, node := range []partition.NodeID{"n1", "n2"} {
			s := start(t, g, node, servers)
			s.client.Protocol().OnTakeover(func(_ context.Context, w *cluster.Write) error {
				takeovers <- node
				return s.replicate(w, s.all())
			})
		}

		var primary, secondary *server
		coordinatortest.Eventually(t, "both servers to know their roles", func() bool {
			for _, s := range servers {
				switch p, err := s.client.GetPartition("greeting"); {
				case err != nil:
				case s.client.IsPrimary(p):
					primary = s
				case s.client.IsReplica(p):
					secondary = s
				}
			}
			return primary != nil && secondary != nil
		})

		if err := primary.put(t.Context(), "greeting", "hello"); err != nil {
			t.Fatal(err)
		}
		if got := <-takeovers; got != primary.client.NodeID() {
			t.Errorf("%s took over first, want %s", got, primary.client.NodeID())
		}

		_ = primary.client.Close(t.Context()) // the coordinators see a crash
		coordinatortest.Eventually(t, "the other server to accept writes", func() bool {
			return secondary.put(t.Context(), "name", "world") == nil
		})
		if got := <-takeovers; got != secondary.client.NodeID() {
			t.Errorf("%s took over after the crash, want %s", got, secondary.client.NodeID())
		}
		if got := secondary.all()["greeting"]; got != "hello" {
			t.Errorf("got %q after the crash, want the acknowledged value", got)
		}
	})
}
