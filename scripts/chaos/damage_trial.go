package main

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/holdfast-io/holdfast/scripts/internal/cluster"
	"github.com/holdfast-io/holdfast/scripts/internal/history"
	"github.com/holdfast-io/holdfast/scripts/internal/workload"
	"github.com/holdfast-io/holdfast/transport/wait"
)

const (
	stepsFile        = "steps.txt"
	damagePartitions = 4
	canaryKeys       = 64
)

// damageTest damages the files of one machine, which has a node and a coordinator.
type damageTest struct {
	flags damageCommand
	*nemesis
	node, coordinator *cluster.Member
	earlier           map[*cluster.Member][]image
	damages           []damage
	outcomes          map[*cluster.Member]outcome // only damaged processes have one
	acknowledged      int

	// isLastStanding aims the trial at rule T4, which chance alone rarely reaches: the node dies last, the end of
	// its WAL is damaged, and it returns first.
	isLastStanding bool
}

// runIn runs the trial in a new directory.
func (t *damageTest) runIn(ctx context.Context, dir string) error {
	if err := os.Mkdir(dir, 0o700); err != nil {
		return err
	}
	steps, err := os.Create(filepath.Join(dir, stepsFile))
	if err != nil {
		return err
	}
	defer steps.Close()

	data, err := os.MkdirTemp(t.flags.Data, "holdfast-data-")
	if err != nil {
		return err
	}
	defer os.RemoveAll(data)

	t.earlier = map[*cluster.Member][]image{}
	t.outcomes = map[*cluster.Member]outcome{}
	one := trial{prepare: func(n *nemesis, o *cluster.Options) (func(context.Context) error, error) {
		t.nemesis = n
		n.output = steps
		o.Data = data
		o.Partitions = damagePartitions
		o.CoordinatorFlags = nil
		// With small limits, few writes make the nodes flush memtables and remove WAL segments.
		o.NodeFlags = []string{
			"--hash-check-interval", "500ms", "--memtable-size", "128KiB", "--wal-retention", "1MiB",
			"--shutdown-timeout", "1s",
		}
		return t.run, nil
	}}

	err = one.run(ctx, &t.flags.commonFlags, dir)
	if err != nil {
		fmt.Fprintln(steps, err)
	}
	if err != nil || t.flags.Keep {
		files, errRead := readImage(data)
		err = errors.Join(err, errRead, files.write(filepath.Join(dir, "data"), nil))
	}
	return err
}

func (t *damageTest) run(ctx context.Context) error {
	defer func() { t.cluster.Kill()() }() // a shutdown would take time, and change the evidence
	machine := t.random.IntN(len(t.cluster.Nodes))
	t.node = t.cluster.Nodes[machine]
	t.coordinator = t.cluster.Coordinators[machine]
	if t.random.IntN(4) == 0 && t.flags.Only == "" {
		t.flags.Only = walTail
	}
	t.isLastStanding = t.flags.Only == walTail

	// No client writes these keys after the damage, so no later write hides a loss.
	t.workload = &workload.Workload{
		Nodes:   t.cluster.Nodes,
		Start:   t.start,
		History: t.history,
		Pause:   50 * time.Millisecond,
	}
	for i := range canaryKeys {
		t.workload.FixedKeys = append(t.workload.FixedKeys, fmt.Sprintf("witness-%d", i))
	}

	err := t.damageUnderLoad(ctx)
	if err == nil {
		err = t.checkCluster(ctx)
	}
	if err != nil && len(t.damages) > 0 {
		err = errors.Join(violation("%v", err), t.saveViews(ctx))
	}

	operations := t.history.Operations()
	t.acknowledged = countAcknowledged(operations)
	verdict := history.Check(operations, t.flags.CheckTimeout, filepath.Join(t.dir, visualizationFile))
	return errors.Join(checkVerdict(&verdict), err)
}

// damageUnderLoad returns when the cluster is healthy again, and all clients have stopped.
func (t *damageTest) damageUnderLoad(ctx context.Context) (err error) {
	loading, stop := context.WithCancel(ctx)
	var load errgroup.Group
	defer func() {
		stop()
		err = errors.Join(err, load.Wait())
	}()

	busy := &workload.Workload{
		Nodes:     t.cluster.Nodes,
		Start:     t.start,
		History:   t.history,
		Prefix:    "busy",
		Keys:      12,
		ValueSize: 500,
		Pause:     100 * time.Millisecond,
	}
	for number := range 3 {
		load.Go(func() error { return busy.RunClient(loading, number, t.flags.Seed) })
	}

	if err := t.fill(ctx); err != nil {
		return err
	}
	stopped, err := t.stopProcesses(ctx)
	if err != nil {
		return err
	}
	if err := t.damageMachine(); err != nil {
		return err
	}

	load.Go(func() error { return t.workload.RunReader(loading, 3, t.flags.Seed, t.node) })
	if err := t.startProcesses(ctx, stopped); err != nil {
		return err
	}
	return t.awaitHealthy(ctx)
}

// fill writes and overwrites the canary keys, and keeps earlier images of the machine. The last writes are small
// and recent: they are only in the tail of the WAL.
func (t *damageTest) fill(ctx context.Context) error {
	keys := t.workload.FixedKeys
	if err := errors.Join(t.awaitFollowers(ctx), t.putAll(ctx, keys, 6000), t.keepImages(ctx)); err != nil {
		return err
	}

	if t.random.IntN(4) == 0 { // the first images are then from another incarnation
		t.log("restart %s", namesOf(t.machine()))
		err := errors.Join(forEach(t.machine(), (*cluster.Member).Kill), t.cluster.Start(), t.awaitHealthy(ctx))
		if err != nil {
			return err
		}
	}

	if err := errors.Join(t.putAll(ctx, keys[:len(keys)/2], 6000), t.keepImages(ctx)); err != nil {
		return err
	}
	if err := t.sendUntilApplied(cluster.Throttle(canaryThrottle)); err != nil {
		return err
	}
	return t.putAll(ctx, keys[:len(keys)/4], 100)
}

func (t *damageTest) machine() []*cluster.Member { return []*cluster.Member{t.node, t.coordinator} }

func (t *damageTest) putAll(ctx context.Context, keys []string, maxSize int) error {
	for _, key := range keys {
		if err := t.mustPut(ctx, t.anyNode(), key, t.random.IntN(maxSize)); err != nil {
			return err
		}
	}
	return nil
}

// keepImages reads the machine's files, as soon as the node has flushed.
func (t *damageTest) keepImages(ctx context.Context) error {
	return forEach(t.machine(), func(m *cluster.Member) error {
		return await(ctx, t.cluster, "the files of "+m.Name+" are read", func(context.Context) error {
			errPause := m.Pause()
			files, err := readImage(m.Data) // a file can vanish before the signal arrives
			if err := errors.Join(errPause, err, m.Resume()); err != nil {
				return err
			}
			if m.Node && files.byKind(roleOf(m))["node partitions/N.db"] == nil {
				return errors.New("no partition has a file")
			}
			t.earlier[m] = append(t.earlier[m], files)
			return nil
		})
	})
}

// stopProcesses stops the machine, and usually other processes too.
func (t *damageTest) stopProcesses(ctx context.Context) (stopped []*cluster.Member, err error) {
	if t.isLastStanding {
		others := without(t.cluster.Nodes, t.node)
		t.log("kill -9 %s, then %s", namesOf(others), t.node.Name)
		err = forEach(others, (*cluster.Member).Kill)
		t.sleepBetween(ctx, 0, 400*time.Millisecond)
		return t.cluster.Nodes, errors.Join(err, t.node.Kill())
	}

	nodes := append(slices.Clone(t.cluster.Nodes), t.coordinator)
	two := append(t.machine(), t.anyOf(without(t.cluster.Nodes, t.node)))
	all := t.cluster.Members()
	stopped = t.shuffled(pick(t.random, [][]*cluster.Member{t.machine(), two, nodes, nodes, nodes, all, all}))

	// Usually the processes die at the same time. Otherwise they stop one after another.
	if t.random.IntN(3) > 0 {
		t.log("kill -9 %s", namesOf(stopped))
		var killing errgroup.Group
		for _, m := range stopped {
			killing.Go(m.Kill)
		}
		err = killing.Wait()
		return stopped, err
	}

	isClean := t.random.IntN(2) == 0
	err = forEach(stopped, func(m *cluster.Member) error { // the in-sync sets shrink meanwhile
		if isClean {
			t.log("stop %s", m.Name)
			ctx, cancel := context.WithTimeout(ctx, time.Minute)
			defer cancel()
			return m.Terminate(ctx)
		}
		t.sleepBetween(ctx, 0, 2*time.Second)
		t.log("kill -9 %s", m.Name)
		return m.Kill()
	})
	return stopped, err
}

func (t *damageTest) shuffled(members []*cluster.Member) (out []*cluster.Member) {
	for _, i := range t.random.Perm(len(members)) {
		out = append(out, members[i])
	}
	return out
}

// damageMachine damages up to three files. It keeps the images from before and after as evidence.
func (t *damageTest) damageMachine() error {
	// Each pair is the number of files to damage at the node and at the coordinator.
	counts := pick(t.random, [][2]int{{1, 0}, {1, 0}, {1, 1}, {1, 1}, {1, 1}, {2, 1}, {2, 0}, {0, 1}})
	switch {
	case strings.HasPrefix(t.flags.Only, roleOf(t.coordinator)):
		counts = [2]int{0, 1}
	case t.flags.Only != "":
		counts = [2]int{1, 0}
	}

	for i, m := range t.machine() {
		intact, err := readImage(m.Data)
		if err != nil {
			return err
		}

		files := intact
		for left := counts[i]; left > 0 && len(files) > 0; left-- {
			// The number of draws depends on the files, and must not change the seed's later steps.
			random := rand.New(rand.NewPCG(t.random.Uint64(), 0))
			var d damage
			d, files, err = drawDamage(random, m, files, t.earlier[m], t.flags.Only)
			if err != nil {
				return err
			}

			t.log("damage %s: %s%s", filepath.Join(m.Name, d.path), d.mode, d.detail)
			t.damages = append(t.damages, d)
			t.damaged = append(t.damaged, m)
			t.outcomes[m] = rejoined
			m.ExpectExit(cluster.AnyExit)
		}

		err = errors.Join(
			files.write(m.Data, intact),
			intact.write(m.Data+".intact", nil),
			files.write(m.Data+".damaged", nil),
		)
		if err != nil {
			return err
		}
	}
	return nil
}

// startProcesses starts processes in a random order, with gaps. In most trials, the damaged node is alone
// with the coordinators for long enough to become the primary of all partitions.
func (t *damageTest) startProcesses(ctx context.Context, stopped []*cluster.Member) error {
	stopped = t.shuffled(stopped)
	t.sleepBetween(ctx, 0, 3*time.Second)
	start := func(m *cluster.Member) error {
		t.log("start %s", m.Name)
		return m.Start()
	}

	if t.random.IntN(2) == 0 || t.isLastStanding {
		isLate := func(m *cluster.Member) bool { return m.Node && m != t.node }
		if err := forEach(slices.DeleteFunc(slices.Clone(stopped), isLate), start); err != nil {
			return err
		}
		if err := t.poll(ctx, "a coordinator leads", t.checkLeader); err != nil {
			return err
		}
		if err := t.leaveGap(ctx, 2*time.Second, 6*time.Second); err != nil {
			return err
		}
		stopped = slices.DeleteFunc(stopped, func(m *cluster.Member) bool { return !isLate(m) })
	}

	for _, m := range stopped {
		longest := pick(t.random, []time.Duration{100 * time.Millisecond, 3 * time.Second})
		if err := errors.Join(start(m), t.leaveGap(ctx, 0, longest)); err != nil {
			return err
		}
	}
	return nil
}

// leaveGap waits for a random time. Meanwhile the damaged node may get an empty directory.
func (t *damageTest) leaveGap(ctx context.Context, from, to time.Duration) error {
	end := time.Now().Add(workload.Between(t.random, from, to))
	for time.Now().Before(end) && wait.Sleep(ctx, min(pollInterval, time.Until(end))) {
		if err := t.followRunbook(t.node); err != nil {
			return err
		}
	}
	return ctx.Err()
}
