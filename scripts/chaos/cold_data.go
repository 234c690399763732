package main

import (
	"bytes"
	"context"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"sync"
	"time"

	"github.com/holdfast-io/holdfast/scripts/internal/bench"
	"github.com/holdfast-io/holdfast/scripts/internal/cluster"
	"github.com/holdfast-io/holdfast/transport/wait"
)

const (
	// The ballast makes the data exceed the memory. No client reads it, and its keys sort before all others.
	ballastPrefix, ballastEnd = "ballast-", "ballast."
	ballastValueSize          = 15 << 10
	// coldValueSize spreads the checked keys over many pages.
	coldValueSize = 800

	evictionInterval = 2 * time.Second
	coldReadsMetric  = "holdfast_storage_cold_reads_total"
)

// wantedColdReads has the fewest cold reads of a conclusive run, by reader. These readers work only for clients,
// so they read checked keys.
var wantedColdReads = map[string]float64{"request": 1000, "list": 100}

// saveBallast saves a cluster whose average node has 1.5 times as much data as memory. This cluster has no slow
// disks or links, and no tiny memtables, because the writes would take many minutes with those.
func saveBallast(ctx context.Context, like *cluster.Options, dir string) error {
	keys := int(like.Machine.Memory) * 3 / 2 * like.Nodes / min(3, like.Nodes) / ballastValueSize
	fmt.Printf("write %d MiB of ballast\n", keys*ballastValueSize>>20)
	o := cluster.Options{
		Binary:     like.Binary,
		Nodes:      like.Nodes,
		Partitions: like.Partitions,
		NodeFlags:  []string{"--memtable-size", "32MiB", "--wal-retention", "32MiB"},
	}
	return cluster.Run(ctx, o, func(c *cluster.Cluster) error {
		if err := c.LiftThrottle(ctx); err != nil { // a repair must end within recoveryTimeout
			return err
		}
		value := bytes.Repeat([]byte("b"), ballastValueSize)
		if err := bench.FillStore(ctx, c.HTTPAddresses(), ballastPrefix, keys, 32, value); err != nil {
			return err
		}
		if err := c.WaitFullyReplicated(ctx); err != nil {
			return err
		}
		return c.Save(ctx, dir)
	})
}

// startWithBallast starts a cluster on rented machines.
func startWithBallast(ctx context.Context, c *cluster.Cluster) error {
	ctx, cancel := context.WithTimeout(ctx, 10*time.Minute)
	defer cancel()
	dir := filepath.Join(c.Options.Dir, "ballast")
	defer os.RemoveAll(dir)
	if err := saveBallast(ctx, &c.Options, dir); err != nil {
		return err
	}
	return c.WithoutLimits(func() error {
		if err := c.StartFrom(ctx, dir); err != nil {
			return err
		}
		if err := moveCoordinators(ctx, c); err != nil {
			return err
		}
		if err := bench.WaitFlushed(ctx, c, time.Second); err != nil {
			return err
		}
		return checkExceedsMemory(ctx, c)
	})
}

// moveCoordinators replaces the addresses of the saved group. Otherwise it would reject a replaced coordinator.
func moveCoordinators(ctx context.Context, c *cluster.Cluster) error {
	for _, m := range c.Coordinators {
		err := c.Wait(ctx, m.Name+" has its new address", func(ctx context.Context) error {
			return c.Send(ctx, c.MoveCoordinator(m))
		})
		if err != nil {
			return err
		}
	}
	return nil
}

func checkExceedsMemory(ctx context.Context, c *cluster.Cluster) error {
	return forEach(c.Nodes, func(m *cluster.Member) error {
		metrics, err := m.Metrics(ctx)
		if data := int64(metrics.Sum("holdfast_storage_data_bytes")); err == nil && data <= c.Options.Machine.Memory {
			return inconclusive("%s has %d MiB of data, want more than its memory", m.Name, data>>20)
		}
		return err
	})
}

// coldReads adds up the cold reads of all nodes by reader, across their restarts.
type coldReads struct {
	mu   sync.Mutex
	sums map[string]float64
}

// provoke evicts a node's page cache repeatedly, and counts its cold reads, until ctx is done. The kernel alone
// would never evict the few keys that the clients use.
func (c *coldReads) provoke(ctx context.Context, m *cluster.Member, nodes []*cluster.Member) error {
	var last cluster.Metrics
	for wait.Sleep(ctx, evictionInterval) {
		// An eviction would discard what the sender of a snapshot has read ahead.
		if !slices.ContainsFunc(nodes, receivesSnapshot) {
			if err := m.Machine.Cgroup.EvictCache(); err != nil {
				return err
			}
		}
		now, err := m.Metrics(ctx)
		if err != nil {
			continue // a fault has hit the node
		}
		if last != nil {
			c.add(last, now)
		}
		last = now
	}
	return nil
}

func receivesSnapshot(m *cluster.Member) bool {
	files, _ := filepath.Glob(filepath.Join(m.Data, "partitions", "*.receiving")) // the pattern is valid
	return m.Running() && len(files) > 0
}

func (c *coldReads) add(before, after cluster.Metrics) {
	c.mu.Lock()
	defer c.mu.Unlock()
	for reader := range wantedColdReads {
		increase := after.Sum(coldReadsMetric, "reader", reader) - before.Sum(coldReadsMetric, "reader", reader)
		c.sums[reader] += max(0, increase) // a restart resets the counter
	}
}

func (c *coldReads) String() string {
	c.mu.Lock()
	defer c.mu.Unlock()
	return fmt.Sprintf("cold reads of checked keys: %.0f for requests, %.0f for lists", c.sums["request"], c.sums["list"])
}

// checkEnough returns an error if the checked keys were rarely read from the disks. That depends on the faults,
// because nothing is evicted while a snapshot is sent.
func (c *coldReads) checkEnough() error {
	c.mu.Lock()
	defer c.mu.Unlock()
	for reader, want := range wantedColdReads {
		if c.sums[reader] < want {
			return inconclusive("%s{reader=%q} rose by %.0f, want at least %.0f", coldReadsMetric, reader, c.sums[reader], want)
		}
	}
	return nil
}
