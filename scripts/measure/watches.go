package main

import (
	"context"
	"fmt"
	"net"
	"time"

	"github.com/holdfast-io/holdfast/scripts/internal/bench"
	"github.com/holdfast-io/holdfast/scripts/internal/cluster"
	"github.com/holdfast-io/holdfast/scripts/internal/load"
	"github.com/holdfast-io/holdfast/transport/wait"
)

// watchesCommand measures how soon a watch shows a write, and what many watches at one node cost.
type watchesCommand struct {
	Watches  int           `default:"7900" help:"Watches at one node. A node allows 8,000."`
	Probes   int           `default:"300" help:"Writes whose event is timed, in each measurement."`
	Writes   float64       `default:"1000" help:"Other writes a second, in the second measurement of the delay."`
	Rate     float64       `default:"200" help:"Writes a second while there are many watches."`
	Duration time.Duration `default:"10s" help:"Duration of each measurement with many watches."`
	bench.ClusterFlags
}

// Run prints a line for each measurement.
func (w *watchesCommand) Run(ctx context.Context) error {
	return cluster.Run(ctx, w.Options(3), func(c *cluster.Cluster) error {
		fmt.Println("from the acknowledgement of a write to its event")
		for _, writes := range []float64{0, w.Writes} {
			if err := w.printDelays(ctx, c, writes); err != nil {
				return err
			}
		}
		fmt.Println("watches at one node          memory of a watch   CPU of a write")
		if err := w.printCost(ctx, c, "1", 1); err != nil {
			return err
		}
		return w.printCost(ctx, c, "of as many prefixes", w.Watches)
	})
}

// printDelays times the events of single writes, beside that many other writes a second.
func (w *watchesCommand) printDelays(ctx context.Context, c *cluster.Cluster, writes float64) error {
	const prefix = "probe-"
	events := make(chan time.Time, w.Probes)
	watch := &bench.Watches{
		Count: 1, Open: func(int) (bench.Store, string) { return bench.NewHoldfastStore(c.Nodes[0].HTTP), prefix },
		OnChange: func() { events <- time.Now() },
	}
	probe := func(ctx context.Context) error {
		s := bench.NewHoldfastStore(c.Nodes[1].HTTP)
		defer s.Close()
		var delays load.Latencies
		for n := range w.Probes {
			if err := s.Put(ctx, bench.KeyName(prefix, n), []byte("v")); err != nil {
				return err
			}
			acknowledged := time.Now()
			select {
			case at := <-events:
				delays.Record(at.Sub(acknowledged))
			case <-ctx.Done():
				return ctx.Err()
			}
			wait.Sleep(ctx, 20*time.Millisecond)
		}
		fmt.Printf("beside %4.0f writes/s   %v\n", writes, &delays)
		return nil
	}
	if writes == 0 {
		return watch.While(ctx, probe)
	}
	return bench.Beside(ctx, func(ctx context.Context) error {
		_, err := load.Run(ctx, load.Config{
			Targets: c.HTTPAddresses(), Connections: 32, Rate: writes, Duration: time.Hour, Keys: 100_000, KeyPrefix: bench.SpreadPrefix, ValueSize: 100,
		})
		return err
	}, func(ctx context.Context) error { return watch.While(ctx, probe) })
}

// printCost opens watches with a prefix each at one node, and measures the memory of each and the CPU time
// while nothing happens. Then it writes keys that one watch sees.
func (w *watchesCommand) printCost(ctx context.Context, c *cluster.Cluster, name string, count int) error {
	node := c.Nodes[0]
	before, err := usedMemory(ctx, node)
	if err != nil {
		return err
	}
	prefix := func(n int) string { return fmt.Sprintf("watch-%d-%06d-", count, n%count) }
	watches := &bench.Watches{Count: count, Open: func(n int) (bench.Store, string) {
		// A node limits the connections from one address.
		return &bench.HoldfastStore{Conn: load.Conn{Target: node.HTTP, Source: net.IPv4(127, 0, 1, byte(1+n%200))}}, prefix(n)
	}}
	writers, closeAll := bench.Calls(c.HTTPAddresses(), bench.NewHoldfastStore, 8, func(s bench.Store) load.Call {
		return func(ctx context.Context, n int) error { return s.Put(ctx, prefix(n*7919)+"key", []byte("v")) }
	})
	defer closeAll()
	return watches.While(ctx, func(ctx context.Context) error {
		wait.Sleep(ctx, 5*time.Second)
		after, err := usedMemory(ctx, node)
		if err != nil {
			return err
		}
		idle, err := bench.CPUDuring(c.Processes, func() error { wait.Sleep(ctx, w.Duration); return nil })
		if err != nil {
			return err
		}
		var f bench.Stats
		err = f.Add(c.Processes(), func() (*load.Round, error) {
			return watches.Write(ctx, load.Pace{Duration: w.Duration, Rate: w.Rate}, writers, 1)
		})
		if err != nil {
			return err
		}
		fmt.Printf("%5d %-22s %10d KiB %14.0f µs\n",
			count, name, (after-before)/int64(count)>>10,
			float64((f.CPU-idle).Microseconds())/float64(f.Latencies.Count()))
		return nil
	})
}
