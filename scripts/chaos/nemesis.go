package main

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"slices"
	"sync"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/holdfast-io/holdfast/scripts/internal/cluster"
	"github.com/holdfast-io/holdfast/scripts/internal/network"
	"github.com/holdfast-io/holdfast/scripts/internal/powerfs"
	"github.com/holdfast-io/holdfast/scripts/internal/wait"
	"github.com/holdfast-io/holdfast/scripts/internal/workload"
)

// fault is a fault that was injected. Times count from the start of the run.
type fault struct {
	kind        string
	description string
	start, end  time.Duration // from end on, all processes and links work; 0: not yet
	recovered   time.Duration // all replicas were in sync again; 0: not yet
}

// nemesis injects one fault after another into a cluster, and repairs it.
type nemesis struct {
	cluster  *cluster.Cluster
	network  *network.Network // nil: links cannot be cut
	disks    *powerfs.FS      // nil: disks cannot fail
	names    *nameServer      // nil: members have no host names
	workload *workload.Workload
	wipes    bool
	only     *choice // nil: all kinds that are not long
	start    time.Time
	random   *rand.Rand
	starved  []*fault // times at which the machine was too busy; only watchStarvation uses it until it ends

	mu          sync.Mutex // two faults may be injected at the same time
	faults      []*fault
	unreachable []string // nodes whose links are cut
}

// lockedSource lets two faults draw random numbers at the same time.
type lockedSource struct {
	sync.Mutex
	rand.Source
}

// Uint64 implements rand.Source.
func (s *lockedSource) Uint64() uint64 {
	s.Lock()
	defer s.Unlock()
	return s.Source.Uint64()
}

// kind is a kind of fault. inject injects it, and returns when it is repaired.
type kind struct {
	name   string
	weight int
	inject func(n *nemesis, ctx context.Context, kind string) error
}

// inject injects a random fault, by weight.
func (n *nemesis) inject(ctx context.Context, kinds []kind) error {
	sum := 0
	for _, k := range kinds {
		sum += k.weight
	}
	drawn := n.random.IntN(sum)
	chosen := kinds[slices.IndexFunc(kinds, func(k kind) bool { drawn -= k.weight; return drawn < 0 })]
	return chosen.inject(n, ctx, chosen.name)
}

// record notes that a fault was injected. The caller must call ended when it is repaired.
func (n *nemesis) record(kind, description string) (ended func()) {
	f := &fault{kind: kind, description: description, start: time.Since(n.start)}
	n.mu.Lock()
	defer n.mu.Unlock()
	n.faults = append(n.faults, f)
	fmt.Printf("%6.1f s  %s\n", f.start.Seconds(), description)
	return func() {
		n.mu.Lock()
		defer n.mu.Unlock()
		f.end = time.Since(n.start)
	}
}

// run injects faults for a time, or a long fault once, and leaves a cluster whose replicas are in sync. An
// error means that a process ended by itself, that the cluster did not recover, or that it broke a promise.
func (n *nemesis) run(ctx context.Context, duration time.Duration) error {
	if n.only.isLong() {
		wait.Sleep(ctx, time.Second) // the clients write before the fault too
		if err := n.only.inject(n, ctx, n.only.name); err != nil {
			return err
		}
		wait.Sleep(ctx, 15*time.Second-time.Since(n.start)) // a shorter history may be inconclusive
		return errors.Join(n.waitForRecovery(), n.cluster.UnexpectedExit())
	}
	ctx, cancel := context.WithTimeout(ctx, duration)
	defer cancel()
	for n.sleep(ctx, 500*time.Millisecond, 2500*time.Millisecond) {
		if err := n.next(ctx); err != nil {
			return err
		}
		if err := n.cluster.UnexpectedExit(); err != nil {
			return err
		}
	}
	return n.waitForRecovery()
}

// next injects a fault of a process, of links, or of both at the same time. A wiped disk
// and other disk faults come alone.
func (n *nemesis) next(ctx context.Context) error {
	if n.only != nil {
		return n.only.inject(n, ctx, n.only.name)
	}
	if n.disks != nil && n.random.IntN(2) == 0 {
		return n.inject(ctx, diskFaults)
	}
	all := processFaults
	if n.wipes {
		all = append(slices.Clone(all), wipeFault)
	}
	if n.network == nil {
		return n.inject(ctx, all)
	}
	switch p := n.random.IntN(100); {
	case p < 35:
		return n.inject(ctx, linkFaults)
	case p < 50:
		var both errgroup.Group
		both.Go(func() error { return n.inject(ctx, processFaults) })
		both.Go(func() error { return n.inject(ctx, linkFaults) })
		return both.Wait()
	}
	return n.inject(ctx, all)
}

// sleep waits for a random time. It returns false if ctx ended.
func (n *nemesis) sleep(ctx context.Context, from, to time.Duration) bool {
	return wait.Sleep(ctx, workload.Between(n.random, from, to))
}

func (n *nemesis) anyNode() *cluster.Member {
	return n.cluster.Nodes[n.random.IntN(len(n.cluster.Nodes))]
}

func (n *nemesis) anyCoordinator() *cluster.Member {
	return n.cluster.Coordinators[n.random.IntN(len(n.cluster.Coordinators))]
}

func (n *nemesis) waitForRecovery() error {
	ctx, cancel := context.WithTimeout(context.Background(), 90*time.Second)
	defer cancel()
	return n.cluster.WaitFullyReplicated(ctx)
}

// watchRecovery records, until ctx ends, when all replicas are in sync again after each fault.
func (n *nemesis) watchRecovery(ctx context.Context) {
	for wait.Sleep(ctx, 100*time.Millisecond) {
		asked := time.Since(n.start)
		asking, cancel := context.WithTimeout(ctx, time.Second)
		err := n.cluster.FullyReplicated(asking)
		cancel()
		if err == nil {
			n.recordRecovery(asked)
		}
	}
}

// recordRecovery notes that all replicas were in sync at a time.
func (n *nemesis) recordRecovery(at time.Duration) {
	n.mu.Lock()
	defer n.mu.Unlock()
	for _, f := range n.faults {
		if f.end != 0 && f.end < at && f.recovered == 0 {
			f.recovered = at
		}
	}
}

const starvation = "starved machine"

// watchStarvation records, until ctx ends, each time at which this process runs more than
// 300 ms late. The cluster's processes are late then too, so an outage may have no other cause.
func (n *nemesis) watchStarvation(ctx context.Context) {
	const interval = 50 * time.Millisecond
	last := time.Since(n.start)
	for wait.Sleep(ctx, interval) {
		now := time.Since(n.start)
		if late := now - last - interval; late > 300*time.Millisecond {
			n.starved = append(n.starved, &fault{
				kind: starvation, description: fmt.Sprintf("the machine was too busy for %v", late.Round(time.Millisecond)), start: last, end: now, recovered: now,
			})
		}
		last = now
	}
}
