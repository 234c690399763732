package main

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/holdfast-io/holdfast/scripts/internal/cluster"
	"github.com/holdfast-io/holdfast/scripts/internal/ledger"
	"github.com/holdfast-io/holdfast/scripts/internal/machine"
	"github.com/holdfast-io/holdfast/scripts/internal/network"
	"github.com/holdfast-io/holdfast/scripts/internal/partitionlog"
	"github.com/holdfast-io/holdfast/scripts/internal/workload"
	"github.com/holdfast-io/holdfast/transport/wait"
)

type faultsCommand struct {
	commonFlags
	Duration   time.Duration `default:"1m" help:"How long faults are injected."`
	Nodes      int           `default:"5" help:"Data nodes."`
	Partitions int           `default:"16" help:"Partitions."`
	Clients    int           `default:"24" help:"Clients, each with one request at a time."`
	Readers    int           `default:"1" help:"Further clients for each node, which only read there, also while the node is paused or cut off."`
	Lists      int           `default:"6" help:"Further clients, which list, and send batches and transactions. Half as many again list with the Go client."`
	Redis      int           `default:"6" help:"Further clients, which send Redis commands and pipelines to both Redis ports. Two more check DBSIZE and KEYS, unless this is 0."`
	Tellers    int           `default:"4" help:"Further clients, which make transfers between 1,000 accounts without hash tags. Half of them use Redis, unless -redis is 0."`
	Watches    int           `default:"8" help:"Clients that watch keys, and continue at other nodes."`
	Backups    int           `help:"Make one backup after another, and check that each is from one point in time. The faults continue until there are this many backups."`
	Keys       int           `default:"24" help:"Keys in use at a time."`
	Pause      time.Duration `default:"15ms" help:"Mean time between two requests of a client."`
	Large      int           `default:"1000" help:"One value in this many has up to 8 MiB. 0: none."`
	Small      bool          `help:"Give the nodes small memtables and WALs: they flush all the time, and a replica that returns gets a snapshot."`
	Wipes      bool          `default:"true" negatable:"" help:"Wipe the disk of a node now and then."`
	Grey       bool          `help:"Also inject slow, stalled, full and failing disks, and processes that stutter. Needs root and /dev/fuse."`
	Rented     bool          `help:"Run each node on a simulated cloud VM, with a slow disk and more data than memory. Needs root, FUSE, loop devices and a memory cgroup."`
	Only       []string      `sep:"none" placeholder:"KIND" help:"Inject only this kind of fault, such as \"stalled disk\". Repeat the flag for several kinds: each gets a cluster of its own. \"long\" names all long kinds, which are injected once, whatever the duration."`
	Longest    time.Duration `help:"Fail if a key took no write for longer than this because of a single fault. Some faults have a higher limit. 0: no limit."`
	Secure     bool          `help:"All processes and clients use certificates."`
	Network    string        `default:"auto" enum:"auto,namespaces,none" help:"Cut and delay links too: namespaces (needs root, iproute2 and /dev/net/tun), none, or auto: namespaces if possible."`
}

// noLimit is the default of the flags -longest.
const noLimit time.Duration = 0

// anyKind stands for a trial that draws its kinds of faults.
var anyKind = &kind{name: "random faults"}

// probeNetwork replaces the value auto of the flag -network.
func (c *faultsCommand) probeNetwork() error {
	if c.Network != "auto" {
		return nil
	}
	probe, err := network.New()
	if err != nil {
		c.Network = "none"
		fmt.Printf("no link is cut or delayed: %v\n", err)
		return nil
	}
	c.Network = "namespaces"
	return probe.Close()
}

// Run runs one trial, or one for each kind of fault or bug that the flags name.
func (c *faultsCommand) Run(ctx context.Context) error {
	if err := c.probeNetwork(); err != nil {
		return err
	}
	if c.Sabotage != "" {
		return c.runBugs(ctx, faultBugs, func(b *bug) trial {
			flags := *c
			flags.Backups = max(c.Backups, b.backups)
			flags.Tellers = max(c.Tellers, b.tellers)
			return flags.newTrial(kindNamed(b.noticedBy))
		})
	}
	if len(c.Only) == 0 {
		return c.runTrials(ctx, []trial{c.newTrial(anyKind)})
	}
	var trials []trial
	for _, name := range c.Only {
		before := len(trials)
		names := []string{"long"}
		for _, k := range kinds {
			names = append(names, k.name)
			if k.name == name || (k.isLong && name == "long") {
				trials = append(trials, c.newTrial(&k))
			}
		}
		if len(trials) == before {
			return fmt.Errorf("-only %q: want one of %q", name, names)
		}
	}
	return c.runTrials(ctx, trials)
}

func (c *faultsCommand) newTrial(only *kind) trial {
	needs := only.needs
	if c.Grey {
		needs |= failingDisks
	}
	if c.Network != "none" && !only.isLong {
		needs |= cuttableLinks
	}
	return trial{name: only.name, needs: needs, prepare: func(n *nemesis, o *cluster.Options) (func(context.Context) error, error) {
		if c.Secure && only.isLong {
			return nil, errors.New("-secure: long kinds run without certificates")
		}
		if c.Rented && (c.Secure || c.Backups > 0 || only.isLong || needs&failingDisks != 0) {
			return nil, errors.New("-rented runs without certificates, backups, long kinds and faults of disks")
		}
		o.Nodes = c.Nodes
		o.Partitions = c.Partitions
		o.Secure = c.Secure
		o.Redis = c.Redis > 0
		o.NodeFlags = []string{"--hash-check-interval", "2s", "--shutdown-delay", "0s"}
		if c.Small {
			o.NodeFlags = append(o.NodeFlags, "--memtable-size", "256KiB", "--wal-retention", "256KiB")
		}
		if c.Rented {
			o.Machine = &machine.Rented
			o.NodeFlags = append(o.NodeFlags, "--memtable-size", "256KiB")   // a written key is soon only in its file
			o.NodeFlags = append(o.NodeFlags, "--redis-script-workers", "1") // this little memory would disable scripts
		}
		if only.configure != nil {
			only.configure(o)
		}
		return (&faultsTest{flags: c, nemesis: n, only: only}).run, nil
	}}
}

// The numbers of the first clients of a kind.
const (
	firstSeveralKeys = 1001 // these clients list, and send batches and transactions
	firstWatcher     = 2001
	finalClient      = 3001
	nemesisWriter    = 4001
	firstReader      = 5001
	numberWriter     = 6001
	firstRedis       = 7001
	firstTeller      = 8001
	firstLister      = 9000 // the first two listers know all nodes
	firstTokenClient = 10_000
)

// faultsTest injects faults under load, and checks the whole history at the end.
type faultsTest struct {
	flags *faultsCommand
	*nemesis
	only    *kind
	starved []*fault   // times at which the machine was too busy
	cold    *coldReads // nil without the flag -rented
}

func (t *faultsTest) run(ctx context.Context) error {
	f := t.flags
	t.workload = &workload.Workload{
		Nodes: t.cluster.Nodes, Start: t.start, History: t.history, Prefix: "chaos", Keys: f.Keys, Pause: f.Pause,
		HasGroups: true, IsReachable: t.isReachable, Certificates: t.cluster.Client,
		LacksOrder: t.lacksOrder, LacksExactWatch: t.lacksExactWatch.Load, HasSnapshots: t.hasSnapshots.Load,
	}
	if err := t.expectSnapshots(ctx); err != nil {
		return err
	}
	if !t.only.isLong { // large values would change the disks' free space, and cause failovers on a busy machine
		t.workload.LargeOneIn = f.Large
	}
	if f.Rented || t.hasUncheckedKeys {
		t.workload.UncheckedUpTo = ballastEnd
	}
	if f.Rented {
		t.workload.ValueSize = coldValueSize
		t.cold = &coldReads{sums: map[string]float64{}}
	}
	if f.Tellers > 0 && !t.only.isLong {
		t.ledger = new(ledger.Ledger)
	}
	watching := workload.StartWatchers(ctx, workload.NewWatchers(t.workload, f.Watches, firstWatcher, f.Seed))
	err := t.injectUnderLoad(ctx)
	took := time.Since(t.start)
	if err == nil {
		err = t.checkAccounts(ctx, t.workload)
	}
	if err == nil {
		err = t.checkService(ctx, watching)
	}
	streams, errWatches := watching.Stop()
	err = errors.Join(err, errWatches, partitionlog.WriteStreams(filepath.Join(t.dir, watchesFile), streams))
	if err == nil {
		err = workload.WaitForHashChecks(ctx, t.cluster, f.Partitions)
	}
	operations := t.history.Operations()
	outages := printReport(os.Stdout, operations, append(t.faults, t.starved...), took)
	fmt.Printf("%d writes were retried with their Idempotency-Key, and got the first response\n", t.workload.Retries.Load())
	if t.ledger != nil {
		fmt.Println(&t.mirrors)
		fmt.Println(t.ledger.Summarize(t.start))
	}
	fmt.Println(&t.workload.Checked)
	findings := workload.Check(operations, streams, f.Partitions, f.CheckTimeout, filepath.Join(t.dir, visualizationFile))
	err = errors.Join(err, checkFindings(os.Stdout, findings))
	if f.Longest != noLimit {
		err = errors.Join(err, checkOutages(outages, f.Longest))
	}
	if err != nil {
		return err
	}
	if f.Rented {
		fmt.Println(t.cold)
	}
	return cmp.Or(t.checkEnough(), t.checkEnoughOfEach(findings), checkEnoughViews(&t.mirrors, t.ledger, minViews))
}

// injectUnderLoad returns when the cluster has recovered from the last fault, and all clients have stopped.
func (t *faultsTest) injectUnderLoad(ctx context.Context) (err error) {
	loading, stop := context.WithCancel(ctx)
	var load errgroup.Group
	defer func() {
		stop()
		err = errors.Join(err, load.Wait())
	}()
	for i := range t.flags.Clients {
		load.Go(func() error { return t.workload.RunClient(loading, i+1, t.flags.Seed) })
	}
	for i, m := range slices.Repeat(t.cluster.Nodes, t.flags.Readers) {
		load.Go(func() error { return t.workload.RunReader(loading, firstReader+i, t.flags.Seed, m) })
	}
	for i := range t.flags.Lists {
		load.Go(func() error {
			return workload.NewSeveralKeys(t.workload, firstSeveralKeys+i, t.flags.Seed).Run(loading)
		})
	}
	for i := range t.flags.Redis {
		load.Go(func() error { return t.workload.RunRedisClient(loading, firstRedis+i, t.flags.Seed) })
	}
	if t.flags.Rented {
		for _, m := range t.cluster.Nodes {
			load.Go(func() error { return t.cold.provoke(loading, m, t.cluster.Nodes) })
		}
	}
	load.Go(func() error { t.watchRecovery(loading); return nil })
	load.Go(func() error { t.starved = t.watchStarvation(loading); return nil })
	startMirrors(loading, &load, &t.mirrors, t.workload, t.ledger, t.flags.Seed)
	if !t.only.isLong {
		for i := range t.flags.Tellers {
			load.Go(func() error { return runTeller(loading, t.workload, t.ledger, firstTeller+i, t.flags.Seed) })
		}
		t.startListers(loading, &load)
		b := &backups{nemesis: t.nemesis, nodes: t.cluster.Nodes, numbers: newNumberClient(t.flags.Partitions, 0)}
		if t.flags.Backups > 0 {
			load.Go(func() error { return b.numbers.run(loading, t.nemesis) })
			load.Go(func() error { return b.run(loading) })
			defer func() { printHolds(ctx, t.cluster.Nodes) }()
		}
		var err error
		if t.only.isScript {
			err = errors.Join(t.only.inject(t.nemesis, ctx, t.only.name), t.cluster.UnexpectedExit())
		} else {
			err = t.repeatUntilEnough(ctx, t.flags.Duration, t.injectNext, t.checkEnough)
		}
		for err == nil && ctx.Err() == nil && !t.only.isScript && !b.hasFailed.Load() && b.made.Load() < int64(t.flags.Backups) {
			err = t.repeat(ctx, 20*time.Second, t.injectNext)
		}
		return err
	}
	wait.Sleep(ctx, time.Second) // the clients write before the fault too
	if err := t.only.inject(t.nemesis, ctx, t.only.name); err != nil {
		return err
	}
	wait.Sleep(ctx, 15*time.Second-time.Since(t.start)) // a shorter history may be inconclusive
	return errors.Join(t.waitForRecovery(), t.cluster.UnexpectedExit())
}

// injectNext injects a fault of processes, of links, or of both at the same time. Faults of disks come alone.
func (t *faultsTest) injectNext(ctx context.Context) error {
	inject := func(needs need, isAlone bool) error {
		return t.injectAny(ctx, func(k *kind) int {
			if k.needs != needs || (k.isAlone && !isAlone) || (k.wipes && !t.flags.Wipes) {
				return 0
			}
			return k.weight
		})
	}
	switch p := t.random.IntN(100); {
	case !t.sleepBetween(ctx, 500*time.Millisecond, 2500*time.Millisecond):
		return nil
	case t.only != anyKind:
		return t.only.inject(t.nemesis, ctx, t.only.name)
	case t.disks != nil && t.random.IntN(2) == 0:
		return inject(failingDisks, true)
	case t.network != nil && p < 35:
		return inject(cuttableLinks, true)
	case t.network != nil && p < 50:
		var both errgroup.Group
		both.Go(func() error { return inject(onlyProcesses, false) })
		both.Go(func() error { return inject(cuttableLinks, false) })
		return both.Wait()
	}
	return inject(onlyProcesses, true)
}

// checkService checks that the recovered cluster serves all keys at every node, and that the watches resume.
func (t *faultsTest) checkService(ctx context.Context, watching *workload.Watching) error {
	if err := t.workload.ReadKeys(ctx, t.flags.Clients+1, t.history.Keys()); err != nil {
		return err
	}
	var checking errgroup.Group
	for i, m := range t.cluster.Nodes {
		checking.Go(func() error { return t.workload.CheckNode(ctx, finalClient+1+i, m) })
	}
	if err := checking.Wait(); err != nil {
		return err
	}
	return watching.Await(ctx, "chaos-", t.flags.Partitions, t.workload.WriteLast(finalClient))
}

// checkEnough returns an error if too little happened: too few cold reads, fewer than 1000 acknowledged writes, or
// fewer than five faults a minute. A long kind is one fault.
func (t *faultsTest) checkEnough() error {
	if t.flags.Rented {
		if err := t.cold.checkEnough(); err != nil {
			return err
		}
	}

	wantWrites := 1000
	wantFaults := max(2, int(t.flags.Duration/(12*time.Second)))
	if t.only.isLong {
		wantWrites = 200
		wantFaults = 1
	}
	if n := countAcknowledged(t.history.Operations()); n < wantWrites || len(t.faults) < wantFaults {
		return inconclusive("%d acknowledged writes and %d faults, want at least %d and %d", n, len(t.faults), wantWrites, wantFaults)
	}
	if err := t.checkEnoughLists(t.flags, int64(wantFaults)); err != nil && !t.only.isLong {
		return err
	}
	return t.checkEnoughTransfers(wantFaults, t.flags.Redis > 0 && t.flags.Tellers > 1)
}

// checkEnoughOfEach returns an error if there were hardly any lists, transactions, Redis commands or watches.
func (t *faultsTest) checkEnoughOfEach(f *workload.Findings) error {
	const want = 20
	switch {
	case t.flags.Lists > 0 && min(f.Pages, f.GroupReads, f.Transactions, f.BatchOperations) < want:
		return inconclusive("%d pages of lists, %d reads of keys that are written together, "+
			"%d transactions and %d operations in batches, want at least %d of each",
			f.Pages, f.GroupReads, f.Transactions, f.BatchOperations, want)
	case t.flags.Lists > 0 && t.hasSnapshots.Load() && f.Snapshots < want:
		return inconclusive("%d snapshots, want at least %d", f.Snapshots, want)
	case t.flags.Redis > 0 && min(f.RedisTransactions, f.Pipelined) < want:
		return inconclusive("%d Redis transactions and %d Redis commands in pipelines, want at least %d of each", f.RedisTransactions, f.Pipelined, want)
	case t.flags.Redis > 1 && f.AcrossSlots < want: // the second client uses the standalone port
		return inconclusive("%d Redis commands in pipelines across slots, want at least %d", f.AcrossSlots, want)
	case f.Watches.Resumed < t.flags.Watches:
		return inconclusive("%d continued watches, want at least %d", f.Watches.Resumed, t.flags.Watches)
	}
	return nil
}
