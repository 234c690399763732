package main

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"path/filepath"
	"strings"
	"syscall"
	"time"

	"github.com/holdfast-io/holdfast/partition/mapjson"
	"github.com/holdfast-io/holdfast/scripts/internal/bench"
	"github.com/holdfast-io/holdfast/scripts/internal/cluster"
	"github.com/holdfast-io/holdfast/scripts/internal/load"
	"github.com/holdfast-io/holdfast/transport/wait"
)

// memoryCommand fills three nodes, overwrites random keys, and kills one node after
// another under load.
type memoryCommand struct {
	Keys        int           `default:"1000000" help:"Number of keys, which are all written first."`
	ValueSize   int           `default:"100" help:"Bytes of a value."`
	Connections int           `default:"64" help:"Connections, spread over all nodes."`
	Reads       float64       `help:"Share of reads after the keys are written, 0 to 1."`
	Duration    time.Duration `default:"10m" help:"Duration of the random writes."`
	Interval    time.Duration `default:"15s" help:"Time between two lines of stats."`
	Kills       int           `default:"3" help:"How many times a node is killed."`
	Down        time.Duration `help:"How long a killed node stays down."`
	Partitions  int           `help:"Number of partitions. Default: the binary's."`
	bench.ClusterFlags
}

// Run starts the cluster and prints the stats of each interval.
func (m *memoryCommand) Run(ctx context.Context) error {
	o := m.Options(3)
	o.Partitions = m.Partitions
	return cluster.Run(ctx, o, func(c *cluster.Cluster) error {
		fmt.Printf("%d keys, values of %d bytes, %d connections\n", m.Keys, m.ValueSize, m.Connections)
		fmt.Println("phase    time   requests/s       p50       p99       max   memory of each node, MiB")
		start := time.Now()
		for i := range 10 { // each line reports a tenth of the keys
			l := m.load(c.HTTPAddresses())
			l.Reads = 0
			l.InOrder = true
			l.Keys = max(m.Keys/10, 1)
			l.FirstKey = m.Keys / 10 * i
			l.Count = l.Keys
			if err := printInterval(ctx, c, "fill", start, l); err != nil {
				return err
			}
		}
		for end := time.Now().Add(m.Duration); time.Now().Before(end); {
			if err := printInterval(ctx, c, "write", start, m.load(c.HTTPAddresses())); err != nil {
				return err
			}
		}
		for i := range m.Kills {
			if err := m.kill(ctx, c, c.Nodes[i%len(c.Nodes)], start); err != nil {
				return err
			}
		}
		return printDiskUsage(c)
	})
}

func (m *memoryCommand) load(targets []string) load.Config {
	return load.Config{
		Targets: targets, Connections: m.Connections, Reads: m.Reads, Keys: m.Keys, KeyPrefix: "key-",
		Duration: m.Interval, ValueSize: m.ValueSize, Timeout: time.Minute,
	}
}

// printInterval sends requests, and prints a line of stats.
func printInterval(ctx context.Context, c *cluster.Cluster, phase string, start time.Time, l load.Config) error {
	r, err := load.Run(ctx, l)
	if err != nil {
		return err
	}
	latencies := &r.All
	fmt.Printf("%-6s %5.0fs %12.0f %6.2f ms %6.2f ms %6.1f ms  ", phase, time.Since(start).Seconds(), r.Rate(),
		latencies.Milliseconds(50), latencies.Milliseconds(99), latencies.Milliseconds(100))
	for _, n := range c.Nodes {
		resident, _ := n.Memory() // 0 while the node is down
		fmt.Printf("%6d", resident>>20)
	}
	if r.Failed() > 0 {
		fmt.Printf("  failed: %v", r.Errors)
	}
	fmt.Println()
	return nil
}

// kill kills a node under load, starts it again, and prints how long it takes until all
// replicas are in sync. The load goes to the other nodes.
func (m *memoryCommand) kill(ctx context.Context, c *cluster.Cluster, n *cluster.Member, start time.Time) error {
	return bench.Beside(ctx, func(loading context.Context) error {
		for loading.Err() == nil { // the last interval is completed
			if err := printInterval(ctx, c, "kill", start, m.load(addressesWithout(c, n))); err != nil {
				return err
			}
		}
		return nil
	}, func(ctx context.Context) error {
		before, err := incarnation(ctx, c, n)
		if err != nil {
			return err
		}
		wait.Sleep(ctx, m.Interval/2)
		if err := n.Kill(); err != nil {
			return err
		}
		wait.Sleep(ctx, m.Down)
		started := time.Now()
		if err := n.Start(); err != nil {
			return err
		}
		ready, inSync, err := recoveryTimes(ctx, c, n, before)
		if err != nil {
			return err
		}
		fmt.Printf("%s was killed and started again: ready after %.2f s, all replicas in sync after %.2f s\n",
			n.Name, ready.Sub(started).Seconds(), inSync.Sub(started).Seconds())
		return nil
	})
}

// recoveryTimes returns when a node that has just started was ready, and when all replicas
// were in sync. before is the number of the node's last incarnation: until the map has a
// higher one, it may count the dead process as in sync.
func recoveryTimes(ctx context.Context, c *cluster.Cluster, n *cluster.Member, before uint64) (ready, inSync time.Time, err error) {
	err = c.Wait(ctx, n.Name+" is ready", func(ctx context.Context) error {
		now, err := incarnation(ctx, c, n)
		if err == nil && now <= before {
			err = fmt.Errorf("the map has the old incarnation of %s", n.Name)
		}
		return errors.Join(err, n.Get(ctx, "/readyz", nil))
	})
	if err != nil {
		return ready, inSync, err
	}
	ready = time.Now()
	// The coordinators may remove a replica of the dead process after the node is back.
	const stable = 3 * time.Second
	err = c.Wait(ctx, "all replicas stay in sync", func(ctx context.Context) error {
		if err := c.FullyReplicated(ctx); err != nil {
			inSync = time.Time{}
			return err
		}
		if inSync.IsZero() {
			inSync = time.Now()
		}
		if time.Since(inSync) < stable {
			return fmt.Errorf("in sync for less than %v", stable)
		}
		return nil
	})
	return ready, inSync, err
}

// incarnation returns the number of the node's incarnation that the coordinators know.
func incarnation(ctx context.Context, c *cluster.Cluster, n *cluster.Member) (uint64, error) {
	var nodes mapjson.Nodes
	if err := c.Get(ctx, "/v1/nodes", &nodes); err != nil {
		return 0, err
	}
	for _, one := range nodes.Nodes {
		if string(one.ID) == n.Name {
			return one.IncarnationNumber, nil
		}
	}
	return 0, fmt.Errorf("the map does not have %s", n.Name)
}

func printDiskUsage(c *cluster.Cluster) error {
	for _, n := range c.Nodes {
		all, wal, err := diskUsage(n)
		if err != nil {
			return err
		}
		fmt.Printf("%s uses %d MiB of disk, %d MiB of them for the WAL\n", n.Name, all>>20, wal>>20)
	}
	return nil
}

// diskUsage returns the bytes of all files of a node, and those of its WAL.
func diskUsage(n *cluster.Member) (all, wal int64, err error) {
	err = filepath.WalkDir(n.Data, func(path string, d fs.DirEntry, err error) error {
		if err != nil || d.IsDir() {
			return err
		}
		info, err := d.Info()
		if errors.Is(err, fs.ErrNotExist) {
			return nil // the node removed a WAL segment meanwhile
		}
		if err != nil {
			return err
		}
		size := 512 * info.Sys().(*syscall.Stat_t).Blocks // files have holes
		all += size
		if strings.HasPrefix(path, filepath.Join(n.Data, "wal")) {
			wal += size
		}
		return nil
	})
	return all, wal, err
}
