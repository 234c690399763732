package main

import (
	"context"
	"errors"
	"fmt"
	"math"
	"math/rand/v2"
	"slices"
	"sync/atomic"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/holdfast-io/holdfast/scripts/internal/bench"
	"github.com/holdfast-io/holdfast/scripts/internal/cli"
	"github.com/holdfast-io/holdfast/scripts/internal/cluster"
	"github.com/holdfast-io/holdfast/scripts/internal/load"
	"github.com/holdfast-io/holdfast/scripts/internal/powerfs"
	"github.com/holdfast-io/holdfast/transport/wait"
)

const (
	// recoveredShare of the earlier throughput must be back after recoveryLimit seconds.
	recoveredShare, recoveryLimit = 0.95, 10
	// meanSeconds is the number of seconds in a mean of the throughput.
	meanSeconds = 10
	// overloadFactor is the offered load, as a multiple of what the cluster can take.
	overloadFactor = 5
	// overloadTimeout is the time after which a client of the overload closes its connection.
	overloadTimeout = 3 * time.Second
	// slowSync is what a slow disk adds to each fsync.
	slowSync = 200 * time.Millisecond
)

// recoveryCommand counts the PUTs of steady clients in each second: before, during and after a fault.
type recoveryCommand struct {
	Faults      []string      `default:"overload,slow-disk,slow-disks" enum:"overload,slow-disk,slow-disks" help:"overload: five times what the cluster can take. slow-disk: each fsync of one node takes 200 ms longer; needs root. slow-disks: the same at all nodes."`
	Overload    time.Duration `default:"30s" help:"Duration of the overload."`
	Slow        time.Duration `default:"1m" help:"Time for which disks are slow."`
	Connections int           `default:"64" help:"Connections of the steady clients."`
	bench.ClusterFlags
}

// recoverySize is the cluster of recoveryCommand, and its data.
var recoverySize = workSize{keys: 100_000, valueSize: 100, partitions: 256}

// Run fails if the cluster recovers too late from a fault.
func (r *recoveryCommand) Run(ctx context.Context) error {
	var errs []error
	if slices.Contains(r.Faults, "overload") {
		errs = append(errs, r.inCluster(ctx, "", func(c *cluster.Cluster, capacity float64) error {
			return r.observe(ctx, c, "overload", r.Overload, func(ctx context.Context) error { return r.overload(ctx, c, capacity) })
		}))
	}
	if slow := slices.DeleteFunc(slices.Clone(r.Faults), func(f string) bool { return f == "overload" }); len(slow) > 0 {
		errs = append(errs, cli.InDirectory(r.Dir, false, func(dir string) error { return r.slowDisks(ctx, dir, slow) }))
	}
	return errors.Join(errs...)
}

// inCluster starts a cluster, and writes a cycle of batches: a node with empty memtables would be too fast
// before the fault. use gets the batches a second that the cluster took. data is as in cluster.Options.
func (r *recoveryCommand) inCluster(ctx context.Context, data string, use func(c *cluster.Cluster, capacity float64) error) error {
	o := r.Options(workNodes)
	o.Data = data
	o.Partitions = recoverySize.partitions
	return cluster.Run(ctx, o, func(c *cluster.Cluster) error {
		capacity, err := recoverySize.writeCycle(ctx, c, r.Connections, 10*time.Minute)
		if err != nil {
			return err
		}
		if err := bench.WaitFlushed(ctx, c, time.Second); err != nil { // a backlog would lower the earlier throughput
			return err
		}
		return use(c, capacity)
	})
}

// overload starts batches at a fixed rate, whether or not earlier ones got a response. Single PUTs would not do:
// five times their rate takes more CPU time than the load generator gets beside the servers.
func (r *recoveryCommand) overload(ctx context.Context, c *cluster.Cluster, capacity float64) error {
	rate := overloadFactor * capacity
	open := func(target string) bench.Store {
		return &bench.HoldfastStore{Conn: load.Conn{Target: target, Timeout: overloadTimeout}}
	}
	var failed atomic.Int64
	calls, closeAll := bench.Calls(c.HTTPAddresses(), open, int(rate*(overloadTimeout+time.Second).Seconds()), func(s bench.Store) load.Call {
		write := recoverySize.randomBatch(s)
		return func(ctx context.Context, number int) error {
			if write(ctx, number) != nil {
				failed.Add(1)
			}
			return nil
		}
	})
	defer closeAll()
	round, err := load.Repeat(ctx, load.Pace{Duration: r.Overload, Rate: rate}, calls)
	offered := float64(round.Operations()) / r.Overload.Seconds()
	fmt.Printf("  the cluster takes %.0f batches of %d PUTs a second; it was offered %.1f times as many, and %d of %d failed\n",
		capacity, recoverySize.batchSize(), offered/capacity, failed.Load(), round.Operations())
	if err == nil && offered < 0.95*rate {
		err = cli.Inconclusively(errors.New("the load generator could not keep its rate"))
	}
	return err
}

// slowDisks runs a cluster on the file system of the chaos tests, and slows its disks down for each fault.
func (r *recoveryCommand) slowDisks(ctx context.Context, dir string, faults []string) error {
	disks, err := powerfs.Mount(dir)
	if err != nil {
		return fmt.Errorf("slow disks need root and /dev/fuse: %w", err)
	}
	err = r.inCluster(ctx, disks.Dir(), func(c *cluster.Cluster, _ float64) error {
		var errs []error
		for _, fault := range faults {
			errs = append(errs, r.observe(ctx, c, fault, r.Slow, func(ctx context.Context) error {
				for _, n := range map[string][]*cluster.Member{"slow-disk": c.Nodes[:1], "slow-disks": c.Nodes}[fault] {
					disks.Faults(n.Name).Delay(powerfs.Sync, slowSync)
					defer disks.Faults(n.Name).Delay(powerfs.Sync, 0)
				}
				wait.Sleep(ctx, r.Slow)
				return nil
			}))
		}
		return errors.Join(errs...)
	})
	return errors.Join(err, disks.Close())
}

// observe injects a fault that lasts for d, and prints the throughput of the steady clients.
func (r *recoveryCommand) observe(ctx context.Context, c *cluster.Cluster, fault string, d time.Duration, inject func(context.Context) error) error {
	var written, failed atomic.Int64
	calls, closeAll := bench.Calls(c.HTTPAddresses(), bench.NewHoldfastStore, r.Connections, func(s bench.Store) load.Call {
		value := recoverySize.value()
		return func(ctx context.Context, _ int) error {
			if s.Put(ctx, bench.KeyName(numberedPrefix, rand.IntN(recoverySize.keys)), value) == nil {
				written.Add(1)
			} else {
				failed.Add(1)
				wait.Sleep(ctx, 20*time.Millisecond)
			}
			return nil
		}
	})
	defer closeAll()
	steady := func(ctx context.Context) error {
		_, err := load.Repeat(ctx, load.Pace{Count: math.MaxInt}, calls)
		return err
	}
	err := bench.Beside(ctx, steady, func(ctx context.Context) error {
		rateDuring := func(d time.Duration) float64 {
			before := written.Load()
			start := time.Now()
			wait.Sleep(ctx, d)
			return math.Round(float64(written.Load()-before) / time.Since(start).Seconds())
		}
		before := rateDuring(meanSeconds * time.Second)
		fmt.Printf("%s for %v, after %.0f PUTs/s\n", fault, d, before)
		var injecting errgroup.Group
		injecting.Go(func() error { return inject(ctx) })
		during := rateDuring(d)
		var after []float64
		for len(after) < 2*recoveryLimit+meanSeconds && !isRecovered(after, before) {
			after = append(after, rateDuring(time.Second))
		}
		if err := errors.Join(injecting.Wait(), ctx.Err()); err != nil {
			return err
		}
		fmt.Printf("  %.0f PUTs/s meanwhile, %d failed; in each second after it: %.0f\n", during, failed.Load(), after)
		took := len(after) - meanSeconds
		if !isRecovered(after, before) {
			return fmt.Errorf("%s: %.0f %% of the throughput is not back after %d s, want %d s", fault, 100*recoveredShare, took, recoveryLimit)
		}
		fmt.Printf("  %.0f %% of the throughput is back after %d s\n", 100*recoveredShare, took)
		if took > recoveryLimit {
			return fmt.Errorf("%s: the recovery took %d s, want at most %d s", fault, took, recoveryLimit)
		}
		return nil
	})
	repairing, cancel := context.WithTimeout(ctx, 2*time.Minute) // the next fault needs a healthy cluster, also after a failure
	defer cancel()
	return errors.Join(err, c.WaitFullyReplicated(repairing))
}

// isRecovered reports whether the last meanSeconds rates have recoveredShare of the earlier rate: the first
// of them, and their mean.
func isRecovered(rates []float64, earlier float64) bool {
	if len(rates) < meanSeconds {
		return false
	}
	last := rates[len(rates)-meanSeconds:]
	return earlier > 0 && min(last[0], mean(last)) >= recoveredShare*earlier
}

func mean(values []float64) (m float64) {
	for _, v := range values {
		m += v / float64(len(values))
	}
	return m
}
