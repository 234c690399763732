package main

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"time"

	"golang.org/x/sync/errgroup"

	holdfast "github.com/holdfast-io/holdfast/coordinator/cluster"
	"github.com/holdfast-io/holdfast/partition"
	"github.com/holdfast-io/holdfast/scripts/internal/cluster"
	"github.com/holdfast-io/holdfast/scripts/internal/history"
)

const (
	restartKeys = 200
	// maxMapDelay is how late a map may arrive here, on a busy machine.
	maxMapDelay = 2 * time.Second
)

// cacheTest checks that an ephemeral cluster loses values only with all replicas of a partition.
type cacheTest struct {
	*keyTest
	mu       sync.Mutex
	lineages []uint32 // the index is the partition
	seenAt   time.Duration
	losses   map[partition.ID][]history.Operation
}

func prepareCache(e *exampleTest, o *cluster.Options) (func(context.Context) error, error) {
	o.Nodes = 5
	o.Replicas = 2
	o.CoordinatorFlags = append(o.CoordinatorFlags, "--min-in-sync", "1")
	e.makeEphemeral(o)
	server := o.Server
	o.Server = func(m *cluster.Member, coordinators []string) []string { // each start has an empty directory
		return append([]string{"sh", "-c", `rm -rf "$0" && exec "$@"`, m.Data}, server(m, coordinators)...)
	}
	e.arguments = bboltArguments
	t := &cacheTest{keyTest: newKeyTest(e), lineages: make([]uint32, examplePartitions), losses: map[partition.ID][]history.Operation{}}
	return t.run, nil
}

// observe notes which partitions have started empty since the last map. The last map may have arrived after the
// partition had started empty, so the loss may be older by maxMapDelay.
func (t *cacheTest) observe(m *partition.Map) {
	t.mu.Lock()
	defer t.mu.Unlock()
	now := time.Since(t.start)
	earliest := max(0, t.seenAt-maxMapDelay)
	for i := range m.Partitions {
		p := &m.Partitions[i]
		if last := t.lineages[p.ID]; last != 0 && last != p.Lineage {
			t.losses[p.ID] = append(t.losses[p.ID], history.Operation{
				Client: t.flags.Clients + 2 + len(t.losses[p.ID]), Kind: history.Delete, Blind: true, Outcome: history.Applied, Call: earliest, Return: now,
			})
		}
		t.lineages[p.ID] = p.Lineage
	}
	t.seenAt = now
}

// recordLosses adds a deletion of each key to the history, for each time that the key's partition started empty.
func (t *cacheTest) recordLosses() {
	t.mu.Lock()
	defer t.mu.Unlock()
	for _, key := range t.history.Keys() {
		for _, o := range t.losses[partition.OfString(key, examplePartitions)] {
			o.Key = key
			t.history.Add(o)
		}
	}
}

func (t *cacheTest) countLosses() (n int) {
	t.mu.Lock()
	defer t.mu.Unlock()
	for _, list := range t.losses {
		n += len(list)
	}
	return n
}

func (t *cacheTest) run(ctx context.Context) error {
	var coordinators []string
	for _, m := range t.cluster.Coordinators {
		coordinators = append(coordinators, m.Peer)
	}
	follower, err := holdfast.Follow(ctx, holdfast.FollowConfig{Coordinators: coordinators, Application: "shop", OnMap: t.observe})
	if err != nil {
		return err
	}
	defer func() { _ = follower.Close(context.WithoutCancel(ctx)) }()
	for _, step := range []func(context.Context) error{t.restartOneByOne, t.restartAllAtOnce, t.injectUnderLoad} {
		if err := step(ctx); err != nil {
			return err
		}
	}
	fmt.Printf("%d times a partition lost all its replicas and started empty\n", t.countLosses())
	t.recordLosses()
	return t.check()
}

// restartOneByOne restarts one server after another, each when the last one is ready, and kills one. No
// value may be lost. The last server responds late meanwhile.
func (t *cacheTest) restartOneByOne(ctx context.Context) error {
	written := map[string]string{}
	for i := range restartKeys {
		o, err := t.mustRequest(ctx, history.Put, fmt.Sprintf("restart-%d", i))
		if err != nil {
			return err
		}
		written[o.Key] = o.Value
	}
	began := time.Now()
	last := len(t.cluster.Nodes) - 1
	restart := func(m *cluster.Member) error { return t.restartUntilReady(ctx, m) }
	slow, stop := context.WithCancel(ctx)
	var slowing errgroup.Group
	slowing.Go(func() error {
		return pauseInTurns(slow, t.cluster.Nodes[last], 200*time.Millisecond, 50*time.Millisecond)
	})
	err := forEach(t.cluster.Nodes[:last], restart)
	stop()
	if err := errors.Join(err, slowing.Wait(), restart(t.cluster.Nodes[last])); err != nil {
		return err
	}
	took := time.Since(began)
	if err := errors.Join(t.killFirstServer(ctx), t.waitForRecovery()); err != nil {
		return err
	}
	for key, value := range written {
		if o, err := t.mustRequest(ctx, history.Get, key); err != nil {
			return err
		} else if o.Read != value {
			return violation("%s has %q after the servers were restarted one by one, want %q", key, o.Read, value)
		}
	}
	if t.countLosses() > 0 {
		return violation("a partition has started empty meanwhile")
	}
	fmt.Printf("%d servers restarted one by one in %.1f s, and one was killed; all %d values are left\n", len(t.cluster.Nodes), took.Seconds(), len(written))
	return nil
}

// restartUntilReady restarts a server, and waits until its replicas are in sync.
func (t *cacheTest) restartUntilReady(ctx context.Context, m *cluster.Member) error {
	if err := t.restart("restart node", m, recoveryTimeout); err != nil {
		return err
	}
	return await(ctx, t.cluster, m.Name+" is ready", func(ctx context.Context) error { return m.Get(ctx, "/syncz", nil) })
}

// restartAllAtOnce kills all servers, and starts them again. All values are lost, but the cache must
// become ready without an operator.
func (t *cacheTest) restartAllAtOnce(context.Context) error {
	if err := errors.Join(forEach(t.cluster.Nodes, (*cluster.Member).Kill), t.cluster.Start()); err != nil {
		return err
	}
	began := time.Now()
	if err := t.waitForRecovery(); err != nil {
		return err
	}
	fmt.Printf("ready %.1f s after all servers had restarted at once\n", time.Since(began).Seconds())
	return nil
}
