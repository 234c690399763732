package main

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"os"
	"path/filepath"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/holdfast-io/holdfast/scripts/internal/history"
	"github.com/holdfast-io/holdfast/scripts/internal/partitionlog"
	"github.com/holdfast-io/holdfast/scripts/internal/workload"
)

// round runs one cluster: it starts the cluster, adds load and faults, waits until the cluster
// has recovered, and checks it.
type round struct {
	seed         uint64
	duration     time.Duration // of load and faults
	dir          string        // for data, log and history
	checkTimeout time.Duration // of the linearizability check of one key
	raftTimeout  time.Duration // of the coordinators; 0: the constant of this name
	faults       []string      // the kinds of faults to inject; empty: all
	certificates *certificates
	// onRecord may change an operation before it is recorded. Tests plant a wrong answer with
	// it; nil otherwise.
	onRecord func(o *history.Operation)
}

// result is the result of a round.
type result struct {
	plan        plan
	operations  []history.Operation
	findings    *workload.Findings
	streams     []*partitionlog.Stream // what watches have shown
	faults      []*fault
	repeats     int64  // repeated writes that were answered
	lostChanges int    // changes of Raft's files that were lost in crashes
	err         error  // failures other than a wrong history
	log         string // path
}

// hasPassed reports whether the round has found nothing wrong. Keys that were not decided
// in time are counted over all rounds: see totals.checkUndecided.
func (r *result) hasPassed() bool {
	return r.err == nil && !r.findings.Wrong()
}

// run runs the round.
func (r *round) run(ctx context.Context) *result {
	out := &result{plan: newPlan(r.seed, r.duration, r.faults...), log: filepath.Join(r.dir, "log.txt"), findings: &workload.Findings{}}
	file, err := os.Create(out.log)
	if err != nil {
		out.err = err
		return out
	}
	defer file.Close()
	c, err := newCluster(out.plan, r.dir, newLogger(file))
	if err != nil {
		out.err = err
		return out
	}
	c.certificates = r.certificates
	if r.raftTimeout > 0 {
		c.raftTimeout = r.raftTimeout
	}
	recorder, err := history.NewRecorder(filepath.Join(r.dir, "history.jsonl"))
	if err != nil {
		out.err = err
		return out
	}
	out.err = r.runCluster(ctx, c, recorder, out)
	out.err = errors.Join(out.err, c.close())
	for _, m := range c.coordinators {
		out.lostChanges += m.lostChanges
	}
	out.err = errors.Join(append(c.problems, out.err)...)
	operations := recorder.Operations()
	out.err = errors.Join(out.err, recorder.Close())
	out.operations = operations
	out.findings = workload.Check(operations, out.streams, out.plan.shape.partitions, r.checkTimeout, filepath.Join(r.dir, "not-linearizable.html"))
	return out
}

// runCluster starts the cluster, and runs everything else while clients watch.
func (r *round) runCluster(ctx context.Context, c *cluster, recorder *history.Recorder, out *result) error {
	starting, cancel := context.WithTimeout(ctx, healTimeout)
	defer cancel()
	if err := c.start(starting); err != nil {
		return err
	}
	if err := c.waitFor(starting, "all replicas in sync", c.checkFullyReplicated); err != nil {
		return err
	}
	l := &clientLoad{cluster: c, startedAt: time.Now(), recorder: recorder, onRecord: r.onRecord}
	watching := workload.StartWatchers(ctx, l.newWatchers())
	err := r.runLoad(ctx, l, watching, out)
	streams, errWatches := watching.Stop()
	out.streams = streams
	return errors.Join(err, errWatches, partitionlog.WriteStreams(filepath.Join(r.dir, "watches.jsonl"), streams))
}

// runLoad runs clients and faults, and checks the cluster after it has recovered.
func (r *round) runLoad(ctx context.Context, l *clientLoad, watching *workload.Watching, out *result) error {
	n := &nemesis{cluster: l.cluster, startedAt: l.startedAt}
	loading, stop := context.WithTimeout(ctx, r.duration)
	defer stop()
	working, loading := errgroup.WithContext(loading)
	working.Go(func() error { return n.run(loading) })
	clients, err := l.newClients()
	if err != nil {
		return errors.Join(err, working.Wait())
	}
	for _, c := range clients {
		working.Go(func() error {
			defer c.Client.Close()
			return c.run(loading)
		})
	}
	for i := range severalKeysClients {
		working.Go(func() error { return l.newSeveralKeys(firstSeveralKeys + i).Run(loading) })
	}
	err = working.Wait()
	out.faults, out.repeats = n.faults, l.repeats.Load()
	if err != nil {
		return err
	}
	if err := l.heal(ctx); err != nil {
		return fmt.Errorf("heal: %w", err)
	}
	if err = l.verify(ctx); err == nil {
		err = watching.Await(ctx, "key-", l.plan.shape.partitions, l.writeLast)
	}
	out.repeats = l.repeats.Load()
	return err
}

// newLogger returns the logger of all processes of a cluster. Times are seconds since the
// call.
func newLogger(file *os.File) *slog.Logger {
	startedAt := time.Now()
	return slog.New(slog.NewTextHandler(file, &slog.HandlerOptions{Level: slog.LevelDebug, ReplaceAttr: func(_ []string, a slog.Attr) slog.Attr {
		if a.Key == slog.TimeKey {
			return slog.String(a.Key, fmt.Sprintf("%.3f", time.Since(startedAt).Seconds()))
		}
		return a
	}}))
}
