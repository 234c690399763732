package cluster_test

import (
	"context"
	"maps"
	"slices"
	"sync"
	"testing"
	"time"

	"github.com/holdfast-io/holdfast/coordinator/cluster"
	"github.com/holdfast-io/holdfast/coordinator/coordinatortest"
	"github.com/holdfast-io/holdfast/partition"
)

// nodeStore is the storage of one node: values with their sequences.
type nodeStore struct {
	c      *cluster.Client
	mu     sync.Mutex
	values map[string]stored
}

type stored struct {
	sequence uint64
	value    string
}

// store stores one value of a write or copy, as a receiver must do it.
func (s *nodeStore) store(id partition.ID, epoch partition.Epoch, key string, v stored) error {
	p, err := s.c.GetPartitionByID(id)
	if err != nil {
		return err
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	if err := s.c.Protocol().Accept(p, epoch); err != nil {
		return err
	}
	if s.values[key].sequence < v.sequence {
		s.values[key] = v
	}
	return nil
}

func (s *nodeStore) get(key string) string {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.values[key].value
}

// of returns a copy of the values of one partition.
func (s *nodeStore) of(id partition.ID) map[string]stored {
	s.mu.Lock()
	defer s.mu.Unlock()
	out := maps.Clone(s.values)
	maps.DeleteFunc(out, func(key string, _ stored) bool { return partition.OfString(key, 8) != id })
	return out
}

// testApp is a replicated application: the storage of all its nodes.
type testApp struct {
	latency time.Duration // of a write to one node

	mu    sync.Mutex
	nodes map[partition.NodeID]*nodeStore
}

func newApp(nodes ...*cluster.Client) *testApp {
	app := &testApp{nodes: map[partition.NodeID]*nodeStore{}}
	for _, c := range nodes {
		app.add(c)
	}
	return app
}

func (app *testApp) add(c *cluster.Client) *nodeStore {
	app.mu.Lock()
	defer app.mu.Unlock()
	s := &nodeStore{c: c, values: map[string]stored{}}
	app.nodes[c.NodeID()] = s
	return s
}

func (app *testApp) at(id partition.NodeID) *nodeStore {
	app.mu.Lock()
	defer app.mu.Unlock()
	return app.nodes[id]
}

// copyFromPrimary registers the hook that copies partitions to a node.
func (app *testApp) copyFromPrimary(s *nodeStore) {
	s.c.Protocol().OnCopy(func(_ context.Context, e cluster.CopyEvent) error {
		for key, v := range app.at(e.CopyFrom.ID).of(e.Partition) {
			if err := s.store(e.Partition, e.Epoch, key, v); err != nil {
				return err
			}
		}
		return nil
	})
}

// put writes a key at a node. The nodes in dead do not store it.
func (app *testApp) put(ctx context.Context, at *nodeStore, key, value string, dead ...partition.NodeID) error {
	p, err := at.c.GetPartition(key)
	if err != nil {
		return err
	}
	return at.c.Protocol().Write(ctx, p, func(_ context.Context, w *cluster.Write) error {
		v := stored{w.Sequence, value}
		for _, n := range w.Targets() {
			time.Sleep(app.latency) //nolint:forbidigo // virtual time
			if slices.Contains(dead, n.ID) {
				w.MarkFailed(n)
			} else if err := app.at(n.ID).store(p.Number, w.Epoch, key, v); err != nil {
				return err
			}
		}
		return at.store(p.Number, w.Epoch, key, v)
	})
}

// putEventually tries all nodes until one acknowledges the write.
func (app *testApp) putEventually(t *testing.T, key, value string, dead ...partition.NodeID) {
	t.Helper()
	coordinatortest.Eventually(t, key+" to be written", func() bool {
		app.mu.Lock()
		all := slices.Collect(maps.Values(app.nodes))
		app.mu.Unlock()

		for _, s := range all {
			if slices.Contains(dead, s.c.NodeID()) {
				continue
			}
			ctx, cancel := context.WithTimeout(t.Context(), time.Second)
			err := app.put(ctx, s, key, value, dead...)
			cancel()
			if err == nil {
				return true
			}
		}
		return false
	})
}
