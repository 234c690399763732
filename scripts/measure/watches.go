package main

import (
	"context"
	"errors"
	"fmt"
	"net"
	"sync"
	"sync/atomic"
	"time"

	"github.com/holdfast-io/holdfast/scripts/internal/bench"

	"golang.org/x/sync/errgroup"

	"github.com/holdfast-io/holdfast/internal/wait"
	"github.com/holdfast-io/holdfast/scripts/internal/cluster"
	"github.com/holdfast-io/holdfast/scripts/internal/load"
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
		for _, many := range []struct {
			name     string
			watches  int
			prefixes int
		}{{"1", 1, 1}, {"of as many prefixes", w.Watches, w.Watches}} {
			if err := w.printCost(ctx, c, many.name, many.watches, many.prefixes); err != nil {
				return err
			}
		}
		return nil
	})
}

// printDelays times the events of single writes, beside other writes.
func (w *watchesCommand) printDelays(ctx context.Context, c *cluster.Cluster, writes float64) error {
	const probe = "probe-"
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	events, began := make(chan time.Time, 1), make(chan struct{})
	group, running := errgroup.WithContext(ctx)
	group.Go(func() error {
		s := bench.NewHoldfastStore(c.HTTPAddresses()[0])
		defer s.Close()
		begin := sync.OnceFunc(func() { close(began) })
		err := s.Watch(running, probe, func(changes int) {
			if begin(); changes > 0 {
				events <- time.Now()
			}
		})
		return unlessDone(ctx, err)
	})
	if writes > 0 {
		group.Go(func() error {
			_, err := bench.RunLoad(running, load.Config{
				Targets: c.HTTPAddresses(), Connections: 32, Rate: writes, Duration: time.Hour, Keys: 100_000, KeyPrefix: bench.SpreadPrefix, ValueSize: 100,
			})
			return unlessDone(ctx, err)
		})
	}
	delays := load.Latencies{}
	group.Go(func() error {
		defer cancel()
		s := bench.NewHoldfastStore(c.HTTPAddresses()[1])
		defer s.Close()
		<-began
		for n := range w.Probes {
			if err := s.Put(running, bench.KeyName(probe, n), []byte("v")); err != nil {
				return err
			}
			acknowledged := time.Now()
			select {
			case at := <-events:
				delays.Record(at.Sub(acknowledged))
			case <-running.Done():
				return running.Err()
			}
			wait.Sleep(running, 20*time.Millisecond)
		}
		return nil
	})
	if err := group.Wait(); err != nil {
		return err
	}
	fmt.Printf("beside %4.0f writes/s   p50 %7.2f ms   p99 %7.2f ms   max %7.2f ms\n", writes,
		bench.Milliseconds(delays.Percentile(50)), bench.Milliseconds(delays.Percentile(99)), bench.Milliseconds(delays.Max()))
	return nil
}

// unlessDone returns the error, or nil if ctx has ended.
func unlessDone(ctx context.Context, err error) error {
	if ctx.Err() != nil {
		return nil
	}
	return errors.Join(errors.New("it ended too early"), err)
}

// printCost opens watches at one node, and measures the memory of each and the CPU time while nothing
// happens. Then it writes keys that one watch sees.
func (w *watchesCommand) printCost(ctx context.Context, c *cluster.Cluster, name string, watches, prefixes int) error {
	node := c.Nodes[0]
	before, err := usedMemory(ctx, node)
	if err != nil {
		return err
	}
	prefix := func(n int) string { return fmt.Sprintf("watch-%d-%06d-", watches, n%prefixes) }
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	group, running := errgroup.WithContext(ctx)
	var open, events atomic.Int64
	for n := range watches {
		group.Go(func() error {
			// A node limits the connections from one address.
			s := &bench.HoldfastStore{Conn: load.Conn{Target: node.HTTP, Source: net.IPv4(127, 0, 1, byte(1+n%200))}}
			defer s.Close()
			begin := sync.OnceFunc(func() { open.Add(1) })
			err := s.Watch(running, prefix(n), func(changes int) {
				begin()
				events.Add(int64(changes))
			})
			return unlessDone(ctx, err)
		})
		for int(open.Load()) < n-50 && wait.Sleep(running, time.Millisecond) { // the node accepts connections one after another
		}
	}
	group.Go(func() error {
		defer cancel()
		opening, stop := context.WithTimeout(running, 2*time.Minute)
		defer stop()
		err := wait.Until(opening, "all watches are open", func(context.Context) error {
			if n := open.Load(); int(n) < watches {
				return fmt.Errorf("%d of %d are", n, watches)
			}
			return nil
		})
		if err != nil {
			return err
		}
		wait.Sleep(running, 5*time.Second)
		after, err := usedMemory(running, node)
		if err != nil {
			return err
		}
		idle, err := bench.CPUDuring(c.Processes, func() error { wait.Sleep(running, w.Duration); return nil })
		if err != nil {
			return err
		}
		var written atomic.Int64
		cpu, err := bench.CPUDuring(c.Processes, func() error { return w.writeWatched(running, c, prefix, &written, &events) })
		if err != nil {
			return err
		}
		fmt.Printf("%5d %-22s %10d KiB %14.0f µs\n", watches, name, (after-before)/int64(watches)>>10, float64((cpu-idle).Microseconds())/float64(written.Load()))
		return nil
	})
	return group.Wait()
}

// writeWatched writes keys that one watch sees each, and waits for all events.
func (w *watchesCommand) writeWatched(ctx context.Context, c *cluster.Cluster, prefix func(int) string, written, events *atomic.Int64) error {
	const writers = 8
	var calls []func(context.Context) error
	start := time.Now()
	for i := range writers {
		s := bench.NewHoldfastStore(c.HTTPAddresses()[i%len(c.Nodes)])
		defer s.Close()
		calls = append(calls, func(ctx context.Context) error {
			n := written.Add(1)
			if !wait.Sleep(ctx, time.Until(start.Add(time.Duration(float64(n)/w.Rate*float64(time.Second))))) {
				return ctx.Err()
			}
			return s.Put(ctx, prefix(int(n)*7919)+"key", []byte("v"))
		})
	}
	if _, _, err := bench.Repeat(ctx, w.Duration, calls); err != nil {
		return err
	}
	waiting, cancel := context.WithTimeout(ctx, bench.RequestTimeout)
	defer cancel()
	return wait.Until(waiting, "the watches have seen all writes", func(context.Context) error {
		if got, want := events.Load(), written.Load(); got != want {
			return fmt.Errorf("got %d events, want %d", got, want)
		}
		return nil
	})
}
