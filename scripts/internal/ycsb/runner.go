package ycsb

import (
	"context"
	"errors"
	"fmt"
	"math"
	"time"

	"github.com/holdfast-io/holdfast/dataplane/redistest"
	"github.com/holdfast-io/holdfast/scripts/internal/bench"
	"github.com/holdfast-io/holdfast/scripts/internal/cluster"
	"github.com/holdfast-io/holdfast/scripts/internal/load"
	"github.com/holdfast-io/holdfast/scripts/internal/machine"
)

const (
	connections = 64
	// leadIn is the load before a measurement.
	leadIn = 2 * time.Second
	// cachedPages is about the number of pages in a node's cache. A page holds up to 4 values.
	cachedPages = 55_000
)

var (
	untilCancelled   = load.Pace{Count: math.MaxInt}
	memtableOfWrites = load.Pace{Count: memtableSize / 1024} // an entry takes about 1 KiB
)

// Result is what a cluster did under a load.
type Result struct {
	Load, Cached          *load.Result // Cached has the reads of one key beside the load
	Disk                  machine.Counters
	Utilization           float64 // the mean share of their limits that the disks used
	Failovers, MapChanges int

	overdue int // the number of expired keys that were not deleted at the end
}

// Failed returns how many requests failed.
func (r *Result) Failed() uint64 { return r.Load.Failed() + r.Cached.Failed() }

// String returns a line with the effects of the load.
func (r *Result) String() string {
	line := fmt.Sprintf("disks %5s   cached p99 %7s   %d failovers, %d map changes, %d failed",
		percent(r.Utilization), milliseconds(r.cachedP99()), r.Failovers, r.MapChanges, r.Failed())
	if r.Failed() > 0 {
		line += fmt.Sprintf(": %v, for the cached key %v", r.Load.Errors, r.Cached.Errors)
	}
	return line
}

// Runner measures one load after another on a cluster of Dataset.Run.
type Runner struct {
	cluster *cluster.Cluster
	keys    keySpace
	warmFor *distribution // nil: the caches are empty
}

// NewRunner returns the runner of a cluster.
func (d *Dataset) NewRunner(c *cluster.Cluster) *Runner {
	return &Runner{cluster: c, keys: keySpace{prepared: d.Keys}}
}

// send runs a workload for the duration or the count of a pace.
func (r *Runner) send(ctx context.Context, w Workload, p load.Pace) (*load.Result, error) {
	var calls []load.Call
	for i := range connections {
		c := &client{workload: w, keys: &r.keys}
		c.store.Conn = load.Conn{Target: r.cluster.Nodes[i%len(r.cluster.Nodes)].HTTP, Timeout: bench.RequestTimeout}
		if err := c.store.Conn.Connect(); err != nil {
			return nil, err
		}
		defer c.store.Close()
		calls = append(calls, c.call)
	}
	p.Rate = w.rate
	return load.RepeatDespiteErrors(ctx, p, calls)
}

// prepare is send without a result.
func (r *Runner) prepare(ctx context.Context, w Workload, p load.Pace) error {
	_, err := r.send(ctx, w, p)
	return err
}

// warmUp fills the caches with the keys that are popular in a distribution, unless they have them.
func (r *Runner) warmUp(ctx context.Context, d distribution) error {
	if d == latest {
		d = zipfian
	}
	if r.warmFor != nil && *r.warmFor == d {
		return nil
	}
	r.warmFor = &d
	count := min(cachedPages, r.keys.prepared/4) * len(r.cluster.Nodes)
	if d == zipfian {
		count *= 3 // two of three reads hit the cache
	}
	return r.cluster.WithoutLimits(func() error {
		return r.prepare(ctx, Workload{distribution: d, read: (*client).get}, load.Pace{Count: count})
	})
}

// Measure runs a workload in its steady state.
func (r *Runner) Measure(ctx context.Context, w Workload, d time.Duration) (*Result, error) {
	if err := r.warmUp(ctx, w.distribution); err != nil {
		return nil, err
	}
	if w.Name == churn.Name {
		return r.measureChurn(ctx, d)
	}
	if err := r.cluster.WithoutLimits(func() error { return r.settleMemtables(ctx, w) }); err != nil {
		return nil, err
	}
	return r.measureSustained(ctx, w, d)
}

// settleMemtables brings the memtables near the size that they have under a workload: full with many writes,
// and otherwise at the size at which flushes begin. So memory absorbs no writes, and none are left from before.
func (r *Runner) settleMemtables(ctx context.Context, w Workload) error {
	if w.writes > 0 {
		if err := r.prepare(ctx, with(w.distribution, updates)[0], memtableOfWrites); err != nil {
			return err
		}
	}
	if w.writes >= 0.5 {
		return nil
	}
	return bench.WaitFlushed(ctx, r.cluster, 400*time.Millisecond)
}

// measureSustained lets the clock run until the nodes have flushed any backlog that the workload has added.
func (r *Runner) measureSustained(ctx context.Context, w Workload, d time.Duration) (*Result, error) {
	const metric = "holdfast_storage_unflushed_bytes"
	if err := r.prepare(ctx, w, load.Pace{Duration: leadIn}); err != nil {
		return nil, err
	}
	before, err := bench.SumMetric(ctx, r.cluster, metric)
	if err != nil {
		return nil, err
	}
	steady := max(before, float64(memtableSize*len(r.cluster.Nodes)))
	return r.observe(ctx, func(ctx context.Context) (*load.Result, error) {
		sent, err := r.send(ctx, w, load.Pace{Duration: d})
		if err != nil {
			return nil, err
		}
		ctx, cancel := context.WithTimeout(ctx, 5*time.Minute)
		defer cancel()
		return sent, r.cluster.Wait(ctx, "the backlog is flushed", func(ctx context.Context) error {
			now, err := bench.SumMetric(ctx, r.cluster, metric)
			if now > steady {
				return fmt.Errorf("%.0f bytes are not flushed, want at most %.0f", now, steady)
			}
			return err
		})
	})
}

// measureChurn measures from the time at which keys expire as fast as new ones arrive. Until then, reads of
// other keys push the new ones out of the cache.
func (r *Runner) measureChurn(ctx context.Context, d time.Duration) (*Result, error) {
	before, err := r.countKeys(ctx)
	if err != nil {
		return nil, err
	}
	err = r.cluster.WithoutLimits(func() error {
		return bench.Beside(ctx,
			func(ctx context.Context) error { return r.prepare(ctx, workloadC, untilCancelled) },
			func(ctx context.Context) error { return r.prepare(ctx, churn, load.Pace{Duration: churnTTL}) })
	})
	if err != nil {
		return nil, err
	}
	result, err := r.measureSustained(ctx, churn, d)
	if err != nil {
		return nil, err
	}
	after, err := r.countKeys(ctx)
	result.overdue = after - before - r.keys.unexpired(time.Now())
	return result, err
}

// countKeys includes expired keys until they are deleted.
func (r *Runner) countKeys(ctx context.Context) (int, error) {
	conn, err := redistest.Dial(ctx, r.cluster.Nodes[0].RedisAddr)
	if err != nil {
		return 0, err
	}
	defer conn.Close()
	reply, err := conn.Do("DBSIZE")
	if reply.Code() != "" {
		err = fmt.Errorf("DBSIZE: %s", reply)
	}
	return reply.Int(), err
}

// observe calls send, and meanwhile watches the disks, the map, and the latency of a cached key.
func (r *Runner) observe(ctx context.Context, send func(context.Context) (*load.Result, error)) (*Result, error) {
	coordinator := r.cluster.Coordinators[0]
	before, err := coordinator.Metrics(ctx)
	if err != nil {
		return nil, err
	}
	result := new(Result)
	disk := r.cluster.Machines.DiskCounters()
	start := time.Now()
	err = bench.Beside(ctx,
		func(ctx context.Context) (err error) {
			result.Cached, err = r.send(ctx, probe, untilCancelled)
			return err
		},
		func(ctx context.Context) (err error) {
			result.Load, err = send(ctx)
			return err
		})
	if err := errors.Join(err, r.cluster.UnexpectedExit()); err != nil {
		return nil, err
	}
	result.Load.Elapsed = time.Since(start)
	result.Disk = r.cluster.Machines.DiskCounters().Since(disk)
	result.Utilization = r.cluster.Options.Machine.Utilization(result.Disk, result.Load.Elapsed) / float64(len(r.cluster.Nodes))
	after, err := coordinator.Metrics(ctx)
	increase := func(name string) int {
		if after[name] == nil { // a sum of 0 would prove nothing
			err = errors.Join(err, fmt.Errorf("%s has no metric %s", coordinator.Name, name))
		}
		return int(after.Sum(name) - before.Sum(name))
	}
	result.Failovers = increase("holdfast_coordinator_failovers_total")
	result.MapChanges = increase("holdfast_coordinator_map_version")
	return result, err
}
