package main

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/holdfast-io/holdfast/partition"
	"github.com/holdfast-io/holdfast/scripts/internal/bench"
	"github.com/holdfast-io/holdfast/scripts/internal/cluster"
	"github.com/holdfast-io/holdfast/scripts/internal/load"
	"github.com/holdfast-io/holdfast/transport/wait"
)

// elasticCommand fills four nodes. Then, under a steady load, a fifth one joins, one is
// drained, and one is killed and comes back.
type elasticCommand struct {
	Keys                      int     `default:"1048576" help:"Number of keys, which are all written first."`
	ValueSize                 int     `default:"1000" help:"Bytes of a value."`
	Connections               int     `default:"16" help:"Connections of the steady load. Half of its operations are reads."`
	Rate                      float64 `default:"200" help:"Requests a second of the steady load. 0: as many as the cluster serves."`
	Throttle                  *int64  `help:"Rebalancing traffic of each node, in bytes a second. 0: no limit. Default: the binary's."`
	MaxConcurrentMoves        *int    `help:"Concurrent moves. Default: the binary's."`
	MaxConcurrentMovesPerNode *int    `help:"Concurrent moves from or to one node. Default: the binary's."`
	Rounds                    int     `default:"1" help:"How many times a node is drained. It gets its replicas back in between."`
	bench.ClusterFlags

	cluster *cluster.Cluster
}

// Run starts the cluster and prints a line for each change.
func (e *elasticCommand) Run(ctx context.Context) error {
	return cluster.Run(ctx, e.Options(4), func(c *cluster.Cluster) error {
		e.cluster = c
		fill := e.load()
		fill.Connections = 64
		fill.Rate = 0
		fill.InOrder = true
		fill.Count = e.Keys
		fill.Reads = 0
		filled, err := load.Run(ctx, fill)
		if err != nil {
			return err
		}
		fmt.Printf("%d values of %d bytes were written in %.0f s to 4 nodes, with 3 replicas each\n", e.Keys, e.ValueSize, filled.Elapsed.Seconds())
		limits := partition.RebalanceChange{
			Throttle:                  e.Throttle,
			MaxConcurrentMoves:        e.MaxConcurrentMoves,
			MaxConcurrentMovesPerNode: e.MaxConcurrentMovesPerNode,
		}
		if err := c.Send(ctx, cluster.ChangeRebalancing(limits)); err != nil {
			return err
		}
		return e.changes(ctx)
	})
}

func (e *elasticCommand) changes(ctx context.Context) error {
	send := func(command *cluster.AdminCommand) func() error {
		return func() error { return e.cluster.Send(ctx, command) }
	}
	if err := e.change(ctx, "n5 joins", 5, func() error { _, err := e.cluster.Join(); return err }); err != nil {
		return err
	}
	for round := range e.Rounds {
		if round > 0 {
			if err := e.change(ctx, "undrain n2", 5, send(cluster.Undrain("n2"))); err != nil {
				return err
			}
		}
		if err := e.change(ctx, "drain n2", 4, send(cluster.Drain("n2"))); err != nil {
			return err
		}
	}
	return e.restartNode(ctx)
}

// load is the steady load. It goes to the first four nodes.
func (e *elasticCommand) load() load.Config {
	return load.Config{
		Targets: e.cluster.HTTPAddresses()[:4], Connections: e.Connections, Rate: e.Rate, Reads: 0.5, Duration: time.Hour,
		Keys: e.Keys, KeyPrefix: "key-", ValueSize: e.ValueSize,
	}
}

// change measures the steady load for 20 s, and then from a change until that many nodes
// have equal numbers of replicas.
func (e *elasticCommand) change(ctx context.Context, name string, nodes int, do func() error) error {
	flushing, cancel := context.WithTimeout(ctx, 5*time.Minute)
	defer cancel()
	// Flushes after the last change would disturb the measurement.
	if err := bench.WaitFlushed(flushing, e.cluster, 3*time.Second); err != nil {
		return err
	}
	quiet, err := e.measure(ctx, "no change", nil, func(ctx context.Context) error { wait.Sleep(ctx, 20*time.Second); return ctx.Err() })
	if err != nil {
		return err
	}
	_, err = e.measure(ctx, name, quiet, func(ctx context.Context) error {
		if err := do(); err != nil {
			return err
		}
		ctx, cancel := context.WithTimeout(ctx, 10*time.Minute)
		defer cancel()
		return e.cluster.Wait(ctx, "replicas are balanced", func(ctx context.Context) error {
			err := e.cluster.Balanced(ctx, nodes)
			if err != nil {
				wait.Sleep(ctx, 2*time.Second) // reading the large map and plan is load too
			}
			return err
		})
	})
	return err
}

// measure runs the steady load while do runs, and prints its latencies, compared with
// those of an earlier measurement.
func (e *elasticCommand) measure(ctx context.Context, name string, before *load.Result, do func(context.Context) error) (*load.Result, error) {
	var r *load.Result
	var cpu time.Duration
	err := bench.Beside(ctx,
		func(ctx context.Context) (err error) { r, err = load.Run(ctx, e.load()); return err },
		func(ctx context.Context) (err error) {
			cpu, err = bench.CPUDuring(e.cluster.Processes, func() error { return do(ctx) })
			return err
		})
	if err != nil {
		return nil, err
	}
	if r == nil {
		return nil, errors.New("the load could not start")
	}
	fmt.Printf("%-10s %6.1f s %6.0f requests/s %5.2f cores %4d failed", name, r.Elapsed.Seconds(), r.Rate(), cpu.Seconds()/r.Elapsed.Seconds(), r.Failed())
	for i, l := range []*load.Latencies{&r.Puts, &r.Gets} {
		fmt.Printf("   %s %v", []string{"PUT", "GET"}[i], l)
		if before != nil {
			fmt.Printf(" (p99 x %.1f)", l.Milliseconds(99)/[]*load.Latencies{&before.Puts, &before.Gets}[i].Milliseconds(99))
		}
	}
	fmt.Println()
	return r, nil
}

// restartNode kills a node, writes 10,000 values, starts the node again, and prints how long
// it takes until all replicas are in sync.
func (e *elasticCommand) restartNode(ctx context.Context) error {
	n := e.cluster.Member("n3")
	if err := n.Kill(); err != nil {
		return err
	}
	writes := e.load()
	writes.Connections = 32
	writes.Rate = 0
	writes.Reads = 0
	writes.Count = 10_000
	writes.Targets = addressesWithout(e.cluster, n)
	r, err := load.Run(ctx, writes)
	if err != nil {
		return err
	}
	started := time.Now()
	if err := n.Start(); err != nil {
		return err
	}
	if err := e.cluster.WaitReady(ctx); err != nil {
		return err
	}
	ready := time.Since(started)
	if err := e.cluster.WaitFullyReplicated(ctx); err != nil {
		return err
	}
	fmt.Printf("n3 was killed and missed %d writes (%d failed): ready %.2f s after its start, all replicas in sync after %.2f s\n",
		writes.Count, r.Failed(), ready.Seconds(), time.Since(started).Seconds())
	return nil
}
