package main

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"math/rand/v2"
	"path/filepath"
	"slices"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/holdfast-io/holdfast/partition"
	"github.com/holdfast-io/holdfast/partition/mapjson"
	"github.com/holdfast-io/holdfast/scripts/internal/cli"
	"github.com/holdfast-io/holdfast/scripts/internal/cluster"
	"github.com/holdfast-io/holdfast/scripts/internal/history"
	"github.com/holdfast-io/holdfast/scripts/internal/ledger"
	"github.com/holdfast-io/holdfast/scripts/internal/powerfs"
	"github.com/holdfast-io/holdfast/scripts/internal/workload"
	"github.com/holdfast-io/holdfast/transport/wait"
)

type powerLossCommand struct {
	commonFlags
	Losses     int           `default:"20" help:"Number of power losses. A run that proves nothing continues for up to a minute."`
	Nodes      int           `default:"5" help:"Data nodes."`
	Partitions int           `default:"16" help:"Partitions."`
	Tellers    int           `default:"6" help:"Clients that make transfers between 1,000 accounts without hash tags. Half of them use Redis."`
	Sync       time.Duration `default:"2ms" help:"Delay of each fsync."`
	Recreate   int           `default:"10" help:"Number of power losses from one loss of all coordinators' directories to the next. 0: never."`
}

// Run runs one trial, or one for each bug.
func (c *powerLossCommand) Run(ctx context.Context) error {
	if c.Sabotage == "" {
		return c.runTrials(ctx, []trial{c.newTrial(c.Recreate)})
	}
	return c.runBugs(ctx, powerBugs, func(b *bug) trial { return c.newTrial(b.recreateEvery) })
}

func (c *powerLossCommand) newTrial(recreateEvery int) trial {
	return trial{name: "power losses", needs: failingDisks, prepare: func(n *nemesis, o *cluster.Options) (func(context.Context) error, error) {
		o.Nodes = c.Nodes
		o.Partitions = c.Partitions
		o.Redis = true
		n.power.recreateEvery = recreateEvery
		// With small limits, the nodes flush memtables and remove WAL segments all the time.
		o.NodeFlags = []string{"--hash-check-interval", "500ms", "--memtable-size", "1MiB", "--wal-retention", "4MiB", "--shutdown-timeout", "1s"}
		return (&powerLossTest{flags: c, nemesis: n}).run, nil
	}}
}

// powerLossTest cuts the power in rounds, and checks the cluster after each round.
type powerLossTest struct {
	flags *powerLossCommand
	*nemesis
	workloads []*workload.Workload
	clients   int // number of the newest client
	checked   int // number of the history's operations that are checked
	stores    map[partition.NodeID]partition.StoreID
}

func (t *powerLossTest) run(ctx context.Context) (err error) {
	for _, m := range t.cluster.Members() {
		t.disks.Faults(m.Name).Delay(powerfs.Sync, t.flags.Sync)
	}
	if t.power.clusterID, err = t.cluster.ID(ctx); err != nil {
		return cli.Inconclusively(err)
	}
	if t.stores, err = t.readStores(ctx); err != nil {
		return err
	}
	t.workloads = []*workload.Workload{
		{Nodes: t.cluster.Nodes, Start: t.start, History: t.history, Prefix: "small", Keys: 24, Pause: 10 * time.Millisecond},
		{Nodes: t.cluster.Nodes, Start: t.start, History: t.history, Prefix: "large", Keys: 16, Pause: 20 * time.Millisecond, ValueSize: 64 << 10},
	}
	if t.flags.Tellers > 0 {
		t.ledger = new(ledger.Ledger)
		defer func() { fmt.Println(t.ledger.Summarize(t.start)) }()
	}
	err = t.runRounds(ctx)
	p := &t.power
	acknowledged := countAcknowledged(t.history.Operations())
	fmt.Printf("\n%d power losses in %.0f s, %d of them with new coordinators; %d acknowledged writes\n",
		p.count, time.Since(t.start).Seconds(), p.recreated, acknowledged)
	fmt.Printf("Unsynced data that was lost: %d bytes and %d names of coordinators, %d bytes and %d names of nodes\n",
		p.coordinators.Bytes, p.coordinators.Names, p.nodes.Bytes, p.nodes.Names)
	switch {
	case err == nil:
		return t.checkEnough()
	case p.count == 0, ctx.Err() != nil, errors.Is(err, errViolation), errors.As(err, new(cli.Inconclusive)):
		return err
	}
	return fmt.Errorf("%w: %w", errViolation, err) // a cluster must also start and recover after a power loss
}

// writesPerLoss is the number of acknowledged writes that a run needs for each of its power losses.
const writesPerLoss = 100

// checkEnough returns an error if the power losses prove nothing.
func (p *powerLosses) checkEnough(acknowledged int) error {
	switch {
	case p.coordinators.Bytes == 0:
		return inconclusive("no coordinator lost a byte")
	case p.nodes.Bytes == 0:
		return inconclusive("no node lost a byte")
	}
	return p.checkEnoughWrites(acknowledged)
}

func (p *powerLosses) checkEnoughWrites(acknowledged int) error {
	if want := writesPerLoss * p.count; acknowledged < want {
		return inconclusive("%d acknowledged writes, want at least %d", acknowledged, want)
	}
	return nil
}

func (t *powerLossTest) checkEnough() error {
	return cmp.Or(t.power.checkEnough(countAcknowledged(t.history.Operations())), t.checkEnoughTransfers(t.flags.Losses, t.flags.Tellers > 1))
}

func (t *powerLossTest) runRounds(ctx context.Context) error {
	for t.power.count < t.flags.Losses {
		if err := t.runRound(ctx); err != nil {
			return err
		}
	}

	// The overtime is not a number of losses, because those during a start rarely find unsynced data.
	for began := time.Now(); t.checkEnough() != nil && time.Since(began) < overtime; {
		if err := t.runRound(ctx); err != nil {
			return err
		}
	}
	return t.check(ctx, t.history.Keys())
}

func (t *powerLossTest) runRound(ctx context.Context) error {
	if err := errors.Join(t.cutPowerUnderLoad(ctx), ctx.Err()); err != nil {
		return err
	}
	return t.check(ctx, t.keysOfRound())
}

// cutPowerUnderLoad returns when the cluster has recovered, and all clients have stopped.
func (t *powerLossTest) cutPowerUnderLoad(ctx context.Context) error {
	loading, stop := context.WithCancel(ctx)
	var load errgroup.Group
	for _, w := range t.workloads {
		for i := range 12 {
			t.clients++
			number := t.clients
			run := w.RunClient
			if i < 2 {
				run = w.RunRedisClient
			}
			load.Go(func() error { return run(loading, number, t.flags.Seed) })
		}
	}
	for i := range t.flags.Tellers {
		seed := t.random.Uint64()
		load.Go(func() error { return runTeller(loading, t.workloads[0], t.ledger, firstTeller+i, seed) })
	}
	admin := rand.New(rand.NewPCG(t.random.Uint64(), 0))
	load.Go(func() error { t.sendAdminCommands(loading, admin); return nil })
	err := t.cutPower(ctx, powerLoss)
	if err == nil {
		err = t.waitForRecovery()
		t.sleepBetween(ctx, 100*time.Millisecond, 500*time.Millisecond)
	}
	if err == nil {
		t.awaitEnoughWrites(ctx)
	}
	stop()
	return errors.Join(err, load.Wait())
}

// awaitEnoughWrites lets the clients make up for a slow machine, and for losses in quick succession, between which
// nothing is acknowledged. More rounds could not do that, because each of them raises the required number.
func (t *powerLossTest) awaitEnoughWrites(ctx context.Context) {
	// The end of the run reports a lack of writes, after the checks that may explain it.
	_ = await(ctx, t.cluster, "enough writes are acknowledged", func(context.Context) error {
		return t.power.checkEnoughWrites(countAcknowledged(t.history.Operations()))
	})
}

// sendAdminCommands gives the coordinators something to write: it changes the throttle, and
// drains and undrains nodes. It leaves no node drained unless the coordinators are down.
func (t *powerLossTest) sendAdminCommands(ctx context.Context, random *rand.Rand) {
	drained := ""
	undrain := func() {
		if drained != "" && t.cluster.Send(context.WithoutCancel(ctx), cluster.Undrain(drained)) == nil {
			drained = ""
		}
	}
	for wait.Sleep(ctx, 40*time.Millisecond) {
		switch {
		case random.IntN(25) > 0:
			throttle := cluster.Throttle(int64(8+random.IntN(8)) << 20)
			_ = t.cluster.Send(ctx, throttle) // the power may be off
		case drained != "":
			undrain()
		default:
			drained = t.cluster.Nodes[random.IntN(len(t.cluster.Nodes))].Name
			_ = t.cluster.Send(ctx, cluster.Drain(drained)) // a command that fails may be applied all the same
		}
	}
	undrain()
}

// keysOfRound returns the keys of the units that were used since the last check, or by one of 50 earlier operations.
func (t *powerLossTest) keysOfRound() []string {
	operations := t.history.Operations()
	units := map[string]bool{}
	for i := range operations[t.checked:] {
		units[history.UnitOf(operations[t.checked+i].Key)] = true
	}
	for range min(50, t.checked) {
		units[history.UnitOf(operations[t.random.IntN(t.checked)].Key)] = true
	}
	return slices.DeleteFunc(t.history.Keys(), func(key string) bool { return !units[history.UnitOf(key)] })
}

// check reads keys, which are sorted. Their histories must be linearizable, all replicas must be equal, and
// no node may have lost its store. All accounts must be right.
func (t *powerLossTest) check(ctx context.Context, keys []string) error {
	t.clients++
	if err := t.workloads[0].ReadKeys(ctx, t.clients, keys); err != nil {
		return err
	}
	operations := t.history.Operations()
	t.checked = len(operations)
	operations = slices.DeleteFunc(operations, func(o history.Operation) bool {
		_, found := slices.BinarySearch(keys, o.Keys()[0])
		return !found
	})
	verdict := history.Check(operations, t.flags.CheckTimeout, filepath.Join(t.dir, visualizationFile))
	if err := checkVerdict(&verdict); err != nil {
		return err
	}
	if err := t.checkAccounts(ctx, t.workloads[0]); err != nil {
		return err
	}
	if err := workload.WaitForHashChecks(ctx, t.cluster, t.flags.Partitions); err != nil {
		return err
	}
	stores, err := t.readStores(ctx)
	if err == nil && !maps.Equal(stores, t.stores) {
		return violation("a node has lost its store: the stores were %v, and are %v", t.stores, stores)
	}
	return err
}

// readStores returns the store of each node, as the coordinators know it.
func (t *powerLossTest) readStores(ctx context.Context) (map[partition.NodeID]partition.StoreID, error) {
	var nodes mapjson.Nodes
	err := t.cluster.Get(ctx, "/v1/nodes", &nodes) // coordinators are asked first
	stores := map[partition.NodeID]partition.StoreID{}
	for _, n := range nodes.Nodes {
		stores[n.ID] = n.Store
	}
	return stores, err
}
