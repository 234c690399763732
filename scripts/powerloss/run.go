package main

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"os"
	"path/filepath"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/holdfast-io/holdfast/partition"
	"github.com/holdfast-io/holdfast/scripts/internal/cli"
	"github.com/holdfast-io/holdfast/scripts/internal/cluster"
	"github.com/holdfast-io/holdfast/scripts/internal/history"
	"github.com/holdfast-io/holdfast/scripts/internal/powerfs"
	"github.com/holdfast-io/holdfast/scripts/internal/wait"
	"github.com/holdfast-io/holdfast/scripts/internal/workload"
)

// testRun is a cluster on a file system that can lose power, and its clients.
type testRun struct {
	*program
	dir       string
	random    *rand.Rand
	disks     *powerfs.FS
	cluster   *cluster.Cluster
	recorder  *history.Recorder
	workloads []*workload.Workload
	clients   int    // started so far
	backup    string // of the coordinators' directories; "": none yet
	checked   int    // operations of the history that are checked
	stores    map[partition.NodeID]partition.StoreID
	results   results
}

// test starts a cluster, and cuts its power until a check fails or -losses is reached. An
// Inconclusive error proves nothing about the cluster.
func (p *program) test(ctx context.Context, dir string, s *sabotage) (r *results, err error) {
	t := &testRun{program: p, dir: dir, random: rand.New(rand.NewPCG(p.Seed, 0))}
	if t.disks, err = powerfs.Mount(dir); err != nil {
		return &t.results, cli.Inconclusively(err)
	}
	defer func() {
		if err != nil && s == nil { // the files are gone with the file system
			err = errors.Join(err, os.CopyFS(filepath.Join(dir, "data"), os.DirFS(t.disks.Dir())))
		}
		err = errors.Join(err, cli.Inconclusively(t.disks.Close()))
	}()
	t.cluster, err = cluster.New(cluster.Options{
		Binary: p.Binary, Dir: dir, Data: t.disks.Dir(), Nodes: p.Nodes, Partitions: p.Partitions,
		// Small limits: memtables are flushed and log files removed all the time.
		NodeFlags:        []string{"--hash-check-interval", "500ms", "--memtable-size", "1MiB", "--log-retention", "4MiB", "--shutdown-timeout", "1s"},
		CoordinatorFlags: []string{"--replace-after", "3s"},
	})
	if err != nil {
		return &t.results, cli.Inconclusively(err)
	}
	defer t.cluster.Close()
	defer t.disks.Restore()
	for _, m := range t.cluster.Members() {
		t.disks.Faults(m.Name).Delay(powerfs.Sync, p.Sync)
	}
	if t.recorder, err = history.NewRecorder(filepath.Join(dir, "history.jsonl")); err != nil {
		return &t.results, cli.Inconclusively(err)
	}
	start := time.Now()
	t.workloads = []*workload.Workload{
		{Nodes: t.cluster.Nodes, Start: start, History: t.recorder, Prefix: "small", Keys: 24, Pause: 10 * time.Millisecond},
		{Nodes: t.cluster.Nodes, Start: start, History: t.recorder, Prefix: "large", Keys: 16, Pause: 20 * time.Millisecond, ValueSize: 64 << 10},
	}
	err = t.rounds(ctx, s)
	_, errRecorder := t.recorder.Close()
	t.results.took = time.Since(start)
	return &t.results, errors.Join(err, cli.Inconclusively(errRecorder))
}

func (t *testRun) rounds(ctx context.Context, s *sabotage) (err error) {
	if err := t.cluster.Start(); err != nil {
		return cli.Inconclusively(err)
	}
	if err := t.waitForRecovery(ctx); err != nil {
		return cli.Inconclusively(err)
	}
	if t.stores, err = t.readStores(ctx); err != nil {
		return cli.Inconclusively(err)
	}
	if s != nil {
		t.disks.Lie(s.lie)
	}
	// A run that proves nothing yet gets up to twice as many power losses.
	for t.results.losses < t.Losses || s == nil && t.results.losses < 2*t.Losses && t.results.isVoid() != nil {
		if err := t.round(ctx); err != nil {
			return err
		}
		if ctx.Err() != nil {
			return ctx.Err()
		}
	}
	if err := t.check(ctx, t.recorder.Keys()); err != nil {
		return err
	}
	return cli.Inconclusively(t.results.isVoid())
}

// round cuts the power under load, waits until the cluster has recovered, and checks it.
func (t *testRun) round(ctx context.Context) error {
	loading, stop := context.WithCancel(ctx)
	defer stop()
	var group errgroup.Group
	for _, w := range t.workloads {
		for range 10 {
			t.clients++
			number := t.clients
			group.Go(func() error {
				c, err := workload.NewClient(w, number, t.Seed)
				if err != nil {
					return err
				}
				return c.Run(loading)
			})
		}
	}
	admin := rand.New(rand.NewPCG(t.random.Uint64(), 0))
	group.Go(func() error { t.sendAdminCommands(loading, admin); return nil })
	err := t.cutPower(ctx)
	if err == nil {
		err = t.waitForRecovery(ctx)
	}
	if err == nil {
		t.sleep(ctx, 100*time.Millisecond, 500*time.Millisecond)
	}
	stop()
	if err := errors.Join(err, group.Wait()); err != nil {
		return err
	}
	return t.checkRound(ctx)
}

// sendAdminCommands gives the coordinators something to write: it changes the throttle, and
// drains and undrains nodes. It leaves no node drained unless the coordinators are down.
func (t *testRun) sendAdminCommands(ctx context.Context, random *rand.Rand) {
	drained := ""
	undrain := func() {
		if drained != "" && t.cluster.Send(context.WithoutCancel(ctx), &cluster.AdminCommand{Path: "/v1/nodes/" + drained + "/undrain"}) == nil {
			drained = ""
		}
	}
	for wait.Sleep(ctx, 40*time.Millisecond) {
		switch {
		case random.IntN(25) > 0:
			throttle := &cluster.AdminCommand{Path: "/v1/rebalance", Body: fmt.Sprintf(`{"throttle":%d}`, (8+random.IntN(8))<<20)}
			_ = t.cluster.Send(ctx, throttle) // the power may be off
		case drained != "":
			undrain()
		default:
			drained = t.cluster.Nodes[random.IntN(len(t.cluster.Nodes))].Name
			_ = t.cluster.Send(ctx, &cluster.AdminCommand{Path: "/v1/nodes/" + drained + "/drain"}) // if it fails, it may be applied all the same
		}
	}
	undrain()
}

func (t *testRun) waitForRecovery(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(ctx, t.Timeout)
	defer cancel()
	return t.cluster.WaitFullyReplicated(ctx)
}

func (t *testRun) sleep(ctx context.Context, from, to time.Duration) {
	wait.Sleep(ctx, workload.Between(t.random, from, to))
}

func (t *testRun) log(format string, args ...any) {
	fmt.Printf("%6.1f s  %s\n", time.Since(t.workloads[0].Start).Seconds(), fmt.Sprintf(format, args...))
}
