package main

import (
	"context"
	"errors"
	"fmt"
	"path/filepath"
	"time"

	"github.com/dustin/go-humanize"

	"github.com/holdfast-io/holdfast/scripts/internal/bench"
	"github.com/holdfast-io/holdfast/scripts/internal/cluster"
	"github.com/holdfast-io/holdfast/scripts/internal/machine"
	"github.com/holdfast-io/holdfast/scripts/internal/results"
	"github.com/holdfast-io/holdfast/scripts/internal/ycsb"
	"github.com/holdfast-io/holdfast/transport/wait"
)

// maintenanceCommand times the work of a node on a rented machine, with cold files.
type maintenanceCommand struct {
	Jobs   []string `default:"start,move,compaction,backup,scrub" enum:"start,move,compaction,backup,scrub" help:"The jobs to time. Each gets a new cluster."`
	Rate   float64  `help:"Requests a second of YCSB B beside each job but the start. Their p99 is compared with that before the job."`
	Memory int64    `default:"1200" help:"MiB of memory. A file has 118 MB, and a real node's cache holds several files. With 256, it does not."`
	ycsb.Dataset
}

type maintenanceJob struct {
	title     string
	nodeFlags []string
	prepare   func(context.Context, *cluster.Cluster, *ycsb.Runner) error // nil: the job needs no preparation
	run       func(context.Context, *cluster.Cluster) error
	rate      float64 // the clients' requests a second; 0: no clients
}

var maintenanceJobs = map[string]maintenanceJob{
	"start":      {title: "start after kill -9", prepare: crashNode, run: startNode},
	"move":       {title: "move of 4 partitions", prepare: joinNode, run: awaitMoves},
	"compaction": {title: "compaction of 1 partition", run: compactPartition},
	"backup":     {title: "backup", run: createBackup},
	"scrub":      {title: "scrub of 128 MiB at 64 MiB/s", nodeFlags: []string{"--scrub-rate=64MiB"}, prepare: awaitScrubPass, run: awaitScrub},
}

// Run prints a table.
func (m *maintenanceCommand) Run(ctx context.Context) error {
	spec := machine.Rented
	spec.Memory = m.Memory << 20
	m.Machine = &spec
	table := results.Table{{"job", "build", "time", "reads", "writes", "transferred", "p99 before", "p99 meanwhile", "failed"}}
	defer func() { fmt.Print(table) }()
	for _, name := range m.Jobs {
		job := maintenanceJobs[name]
		if name != "start" {
			job.rate = m.Rate
		}
		for _, build := range m.Builds() {
			err := m.Dataset.Run(ctx, build, 1, func(c *cluster.Cluster) error {
				cells, err := job.measure(ctx, c, m.NewRunner(c))
				if err == nil {
					table = append(table, append([]string{job.title, build.Name}, cells...))
				}
				return err
			}, job.nodeFlags...)
			if err != nil {
				return fmt.Errorf("%s, %s: %w", build.Name, job.title, err)
			}
		}
	}
	return nil
}

// measure returns the time of the job, the I/Os of the first node, and the latency of its clients.
func (j *maintenanceJob) measure(ctx context.Context, c *cluster.Cluster, r *ycsb.Runner) (cells []string, err error) {
	ctx, cancel := context.WithTimeout(ctx, 15*time.Minute)
	defer cancel()
	if j.rate == 0 {
		cells, err = j.time(ctx, c, r)
		return append(cells, "", "", ""), err
	}
	if err := r.FillCaches(ctx); err != nil {
		return nil, err
	}
	// The start has replayed the WAL, and those flushes would raise the p99 to compare with.
	if err := bench.WaitFlushed(ctx, c, 400*time.Millisecond); err != nil {
		return nil, err
	}
	alone, err := r.Beside(ctx, j.rate, func(ctx context.Context) error {
		wait.Sleep(ctx, 10*time.Second)
		return ctx.Err()
	})
	if err != nil {
		return nil, err
	}
	beside, err := r.Beside(ctx, j.rate, func(ctx context.Context) (err error) {
		cells, err = j.time(ctx, c, r)
		return err
	})
	if err != nil {
		return nil, err
	}
	return append(cells, ycsb.P99(alone), ycsb.P99(beside), fmt.Sprint(beside.Failed())), nil
}

func (j *maintenanceJob) time(ctx context.Context, c *cluster.Cluster, r *ycsb.Runner) (cells []string, err error) {
	if j.prepare != nil {
		if err := j.prepare(ctx, c, r); err != nil {
			return nil, err
		}
	}
	disk := c.Nodes[0].Machine.Disk
	before := disk.Counters()
	start := time.Now()
	err = j.run(ctx, c)
	used := disk.Counters().Since(before)
	return []string{
		fmt.Sprintf("%.1f s", time.Since(start).Seconds()),
		humanize.Comma(used.Reads),
		humanize.Comma(used.Writes),
		humanize.Bytes(uint64(used.Bytes)),
	}, err
}

func crashNode(ctx context.Context, c *cluster.Cluster, r *ycsb.Runner) error {
	return errors.Join(r.FillMemtables(ctx), c.Nodes[0].Kill(), c.Nodes[0].Machine.Disk.Remount())
}

func startNode(ctx context.Context, c *cluster.Cluster) error {
	if err := c.Start(); err != nil {
		return err
	}
	return c.Wait(ctx, "the node has started", func(ctx context.Context) error { return c.Nodes[0].Get(ctx, "/startupz", nil) })
}

// joinNode returns when the first move to a new node has begun.
func joinNode(ctx context.Context, c *cluster.Cluster, _ *ycsb.Runner) error {
	if err := c.LiftThrottle(ctx); err != nil {
		return err
	}
	if _, err := c.Join(); err != nil {
		return err
	}
	return awaitMetric(ctx, c, c.Coordinators[0], "holdfast_coordinator_moves_in_progress", 1)
}

func awaitMoves(ctx context.Context, c *cluster.Cluster) error {
	return c.Wait(ctx, "4 partitions have moved", func(ctx context.Context) error {
		replicas, err := c.ReplicasPerNode(ctx)
		if err == nil && replicas["n2"] < 4 {
			err = fmt.Errorf("replicas on each node: %v", replicas)
		}
		return err
	})
}

func compactPartition(ctx context.Context, c *cluster.Cluster) error {
	return bench.Beside(ctx,
		func(ctx context.Context) error { return c.RunCommand(ctx, "compact") },
		func(ctx context.Context) error {
			return awaitMetric(ctx, c, c.Nodes[0], "holdfast_storage_compactions_total", 1)
		})
}

func createBackup(ctx context.Context, c *cluster.Cluster) error {
	return c.RunCommand(ctx, "backup", "create", filepath.Join(c.Options.Dir, "backup"))
}

// awaitScrubPass waits for the first half of a pass, so that the measurement includes no rest of the scrub.
func awaitScrubPass(ctx context.Context, c *cluster.Cluster, _ *ycsb.Runner) error {
	for wait.Sleep(ctx, 100*time.Millisecond) {
		progress, err := bench.SumMetric(ctx, c, "holdfast_storage_scrub_progress")
		if err != nil || (progress > 0 && progress < 0.5) {
			return err
		}
	}
	return ctx.Err()
}

func awaitScrub(ctx context.Context, c *cluster.Cluster) error {
	const metric = "holdfast_storage_scrubbed_bytes_total"
	before, err := bench.SumMetric(ctx, c, metric)
	if err != nil {
		return err
	}
	return awaitMetric(ctx, c, c.Nodes[0], metric, before+128<<20)
}

func awaitMetric(ctx context.Context, c *cluster.Cluster, m *cluster.Member, name string, least float64) error {
	return c.Wait(ctx, fmt.Sprintf("%s reaches %.0f", name, least), func(ctx context.Context) error {
		wait.Sleep(ctx, 100*time.Millisecond) // the metrics cost the member CPU time
		metrics, err := m.Metrics(ctx)
		if err == nil && metrics.Sum(name) < least {
			err = fmt.Errorf("it is %.0f", metrics.Sum(name))
		}
		return err
	})
}
