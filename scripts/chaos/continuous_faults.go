package main

import (
	"context"
	"errors"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/holdfast-io/holdfast/scripts/internal/cluster"
	"github.com/holdfast-io/holdfast/transport/wait"
)

// interruptions are the faults that suit a cluster without clients, such as a standby or a closed source.
var interruptions = []kind{
	{name: "kill worker", inject: kill(backupWorker, 3*time.Second)},
	{name: "pause worker", inject: pause(backupWorker)},
	{name: killNode, inject: kill(oneNode, 3*time.Second)},
	{name: "pause node", inject: pause(oneNode)},
	{name: "kill coordinators", inject: kill(allCoordinators, 2*time.Second)},
	{name: "pause coordinator", inject: pause(oneCoordinator)},
	{name: "kill everything", inject: kill(allMembers, time.Second)},
}

// backupWorker chooses the node that writes the change files or, in a standby, the one that applies them.
func backupWorker(n *nemesis) []*cluster.Member {
	m, err := n.cluster.BackupWorker(context.Background())
	if err != nil {
		n.log("the next fault hits a random node: %.200v", err)
		return oneNode(n)
	}
	return []*cluster.Member{m}
}

// interrupt injects a fault of processes, an outage of the bucket, or both at once.
func (n *nemesis) interrupt(ctx context.Context) error {
	var faults errgroup.Group
	draw := n.random.IntN(100)
	if draw < 35 {
		faults.Go(func() error { return n.breakBucket(ctx, "unreachable bucket") })
	}
	if draw >= 15 {
		k := interruptions[n.random.IntN(len(interruptions))]
		faults.Go(func() error {
			n.sleepBetween(ctx, 0, time.Second) // a request to the bucket may be hanging by then
			return k.inject(n, ctx, k.name)
		})
	}
	return faults.Wait()
}

// rest leaves time for a few points between two faults. It returns false if ctx is done.
func (n *nemesis) rest(ctx context.Context) bool {
	return n.sleepBetween(ctx, time.Second, 5*time.Second)
}

// interruptLater rests, and then injects an interruption.
func (n *nemesis) interruptLater(ctx context.Context) error {
	if !n.rest(ctx) {
		return nil
	}
	return n.interrupt(ctx)
}

// injectIntoSource rests, and then injects an interruption, a gap, or any fault of the command faults.
func (t *continuousTest) injectIntoSource(ctx context.Context) error {
	if !t.rest(ctx) {
		return nil
	}

	needs := onlyProcesses
	switch draw := t.random.IntN(100); {
	case len(t.faults) == len(t.cluster.Nodes) && t.flags.Gap: // only the rolling restart has come before
		// A later reload of the standby would erase the traces of earlier faults.
		if err := t.overflowHistory(context.WithoutCancel(ctx)); err != nil {
			return err
		}
		return t.awaitNewChain(ctx)
	case draw < 50:
		return t.interrupt(ctx)
	case draw < 75 && t.network != nil:
		needs = cuttableLinks
	}
	return t.injectAny(ctx, func(k *kind) int {
		if k.needs != needs {
			return 0
		}
		return k.weight
	})
}

// overflowHistory writes more than the nodes remember while the bucket is down, and then kills them, which discards
// their spools. The backup has to begin a new chain, and the standby has to load its base.
func (t *continuousTest) overflowHistory(ctx context.Context) (err error) {
	const key = "overflow"
	defer t.record("overflow", "the history overflows while the bucket "+string(bucketFails))()
	if err := t.bucket.set(bucketFails); err != nil {
		return err
	}
	defer func() { err = errors.Join(err, t.bucket.set(bucketWorks)) }()

	for range sourceHistoryMiB + 1 {
		if err := t.mustPut(ctx, t.anyNode(), key, 1<<20); err != nil {
			return err
		}
	}
	return kill(allNodes, time.Second)(t.nemesis, ctx, killAllNodes)
}

// awaitNewChain injects no fault while the nodes wait for the lost spool. Each outage of the bucket would restart that
// wait, so the trial would pass its faults without storing any point.
func (t *continuousTest) awaitNewChain(ctx context.Context) error {
	lostAt := time.Now()
	wait.Sleep(ctx, spoolGrace)
	if err := t.awaitPointAfter(ctx, lostAt); err != nil && ctx.Err() == nil {
		return violation("the backup does not resume after a gap: %v", err)
	}
	return nil
}

// restartSourceInTurn checks that a rolling restart makes no gap. No point is due while it lasts, and the node that
// writes the change files restarts last, when no replica remembers all entries since the last point.
func (t *continuousTest) restartSourceInTurn(ctx context.Context) error {
	before, errList := t.listWindows(ctx)
	worker, errWorker := t.cluster.BackupWorker(ctx)
	if err := errors.Join(errList, errWorker, t.setSchedule(ctx, "1h", "1h")); err != nil {
		return err
	}

	// A restart alone would find these few entries in the WAL. The pace lets the worker read them in time.
	for range 2 * sourceHistoryMiB {
		if err := t.mustPut(ctx, worker, "overflow", 1<<20); err != nil {
			return err
		}
		wait.Sleep(ctx, 250*time.Millisecond)
	}

	for _, m := range append(without(t.cluster.Nodes, worker), worker) {
		if err := t.restart("rolling restart", m, 15*time.Second); err != nil {
			return err
		}
		isInSync := func(ctx context.Context) error { return m.Get(ctx, "/syncz", nil) }
		if err := await(ctx, t.cluster, m.Name+" is in sync", isInSync); err != nil {
			return err
		}
	}

	if err := t.setSchedule(ctx, "8s", "1s"); err != nil {
		return err
	}
	if err := t.awaitPointAfter(ctx, time.Now()); err != nil {
		return err
	}
	windows, err := t.listWindows(ctx)
	if err == nil && windows[len(windows)-1].Chain != before[0].Chain {
		return violation("a rolling restart has caused a gap: the windows were %v, and are %v", before, windows)
	}
	return err
}
