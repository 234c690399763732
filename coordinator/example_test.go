package coordinator_test

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"net"
	"os"
	"path/filepath"
	"sync"
	"time"

	"github.com/holdfast-io/holdfast/coordinator"
	"github.com/holdfast-io/holdfast/coordinator/cluster"
	"github.com/holdfast-io/holdfast/partition"
)

// instance is one process of a service that needs no other servers: it runs a coordinator and a node. To keep
// the example short, the three instances run in one process and call each other directly. There is one
// partition, and each write sends all of its values.
type instance struct {
	coordinator *coordinator.Coordinator
	node        *cluster.Client
	others      map[partition.NodeID]*instance

	writing sync.Mutex // held while this instance writes
	mu      sync.Mutex
	content content
}

// content is what a write has stored.
type content struct {
	sequence uint64
	values   map[string]string
}

// start starts the coordinator first, because Join waits for the coordinators.
func (p *instance) start(ctx context.Context, id, dir string, coordinators map[string]string) (err error) {
	p.coordinator, err = coordinator.Start(ctx, coordinator.Config{
		ID: id, DataDir: filepath.Join(dir, id), PeerAddr: coordinators[id], InitialCluster: coordinators, Application: "shop",
		Settings: partition.Settings{Partitions: 1},
	})
	if err != nil {
		return err
	}

	config := cluster.Config{NodeID: partition.NodeID("node-" + id), Application: "shop", Protocol: &cluster.ProtocolConfig{}}
	for _, addr := range coordinators {
		config.Coordinators = append(config.Coordinators, addr)
	}
	if p.node, err = cluster.Join(ctx, config); err != nil {
		return errors.Join(err, p.coordinator.Close(ctx))
	}

	p.node.Protocol().OnTakeover(func(_ context.Context, w *cluster.Write) error { return p.replicate(w, p.read().values) })
	p.node.Protocol().OnCopy(func(_ context.Context, e cluster.CopyEvent) error {
		p.keepNewest(p.others[e.CopyFrom.ID].read())
		return nil
	})
	return nil
}

// stop hands everything over and stops the instance. If ctx is done, nothing is handed over, as in a crash.
func (p *instance) stop(ctx context.Context) {
	if ctx.Err() == nil {
		_ = p.node.Leave(ctx)
	}
	_ = p.node.Close(ctx)
	_ = p.coordinator.Close(ctx)
}

// put writes a value. This instance must be the primary.
func (p *instance) put(ctx context.Context, key, value string) error {
	p.writing.Lock()
	defer p.writing.Unlock()
	place, err := p.node.GetPartition(key)
	if err != nil {
		return err
	}
	return p.node.Protocol().Write(ctx, place, func(_ context.Context, w *cluster.Write) error {
		values := maps.Clone(p.read().values)
		values[key] = value
		return p.replicate(w, values)
	})
}

// replicate stores values on all targets of a write, and here last.
func (p *instance) replicate(w *cluster.Write, values map[string]string) error {
	for _, target := range w.Targets() {
		switch err := p.others[target.ID].store(w, values); {
		case errors.Is(err, cluster.ErrStaleEpoch), errors.Is(err, cluster.ErrNotReplica):
			return err
		case err != nil:
			w.MarkFailed(target)
		}
	}
	return p.store(w, values)
}

func (p *instance) store(w *cluster.Write, values map[string]string) error {
	p.mu.Lock()
	defer p.mu.Unlock()
	if err := p.node.Protocol().Accept(w.Partition, w.Epoch); err != nil {
		return err
	}
	if w.Sequence > p.content.sequence {
		p.content = content{w.Sequence, values}
	}
	return nil
}

// keepNewest stores a copy, unless a newer write has arrived.
func (p *instance) keepNewest(c content) {
	p.mu.Lock()
	defer p.mu.Unlock()
	if c.sequence > p.content.sequence {
		p.content = c
	}
}

func (p *instance) read() content {
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.content
}

// Three instances each run a coordinator and a node. When one crashes with both, the other two elect a new
// leader of the coordinators, take over its partitions, and continue writing.
func ExampleStart() {
	ctx := context.Background()
	dir, _ := os.MkdirTemp("", "shop")
	defer os.RemoveAll(dir)
	coordinators := map[string]string{"c1": freePort(), "c2": freePort(), "c3": freePort()}
	instances := map[partition.NodeID]*instance{}
	for id := range coordinators {
		instances[partition.NodeID("node-"+id)] = &instance{others: instances, content: content{values: map[string]string{}}}
	}
	var starting sync.WaitGroup // the first start needs all coordinators
	for id := range coordinators {
		starting.Go(func() {
			if err := instances[partition.NodeID("node-"+id)].start(ctx, id, dir, coordinators); err != nil {
				panic(err)
			}
		})
	}
	starting.Wait()

	first := write(ctx, instances, "greeting", "hello")
	crashed, end := context.WithCancel(ctx)
	end()
	first.stop(crashed)

	second := write(ctx, instances, "greeting", "hello again")
	write(ctx, instances, "name", "world")
	fmt.Println("written by another instance:", second != first)
	for _, p := range instances {
		if p != first {
			fmt.Println(p.read().values["greeting"], p.read().values["name"])
			defer p.stop(crashed)
		}
	}
	// Output:
	// written by another instance: true
	// hello again world
	// hello again world
}

// write tries all instances until the primary has written the value, and returns that one.
func write(ctx context.Context, instances map[partition.NodeID]*instance, key, value string) *instance {
	for {
		for _, p := range instances {
			if p.put(ctx, key, value) == nil {
				return p
			}
		}
		time.Sleep(10 * time.Millisecond) // a server waits for the next map: see Client.WaitMap
	}
}

// freePort returns an address on which nothing listens.
func freePort() string {
	l, err := new(net.ListenConfig).Listen(context.Background(), "tcp", "127.0.0.1:0")
	if err != nil {
		panic(err)
	}
	defer l.Close()
	return l.Addr().String()
}
