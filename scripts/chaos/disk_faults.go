package main

import (
	"context"
	"fmt"
	"syscall"
	"time"

	"github.com/holdfast-io/holdfast/scripts/internal/cluster"
	"github.com/holdfast-io/holdfast/scripts/internal/powerfs"
	"github.com/holdfast-io/holdfast/scripts/internal/workload"
)

func slowDisk(choose victims) injector {
	return func(n *nemesis, ctx context.Context, kind string) error {
		m := choose(n)[0]
		by := workload.Between(n.random, 50*time.Millisecond, 750*time.Millisecond)
		defer n.record(kind, fmt.Sprintf("each fsync of %s takes %v longer", m.Name, by))()
		n.disks.Faults(m.Name).Delay(powerfs.Sync, by)
		defer n.disks.Faults(m.Name).Delay(powerfs.Sync, 0)
		n.sleepBetween(ctx, 2*time.Second, 12*time.Second)
		return nil
	}
}

func (n *nemesis) stallDisk(ctx context.Context, kind string) error {
	m := n.anyNode()
	defer n.record(kind, "no fsync of "+m.Name+" returns")()
	defer n.disks.Faults(m.Name).Hold(powerfs.Sync)()
	n.sleepBetween(ctx, 300*time.Millisecond, 6*time.Second)
	return nil
}

func (n *nemesis) fillDisk(ctx context.Context, kind string) error {
	m := awaitStart(n.anyNode())
	disk := n.disks.Faults(m.Name)
	defer n.record(kind, "the disk of "+m.Name+" is full")()
	disk.Resize(max(1, disk.Used()))
	defer disk.Resize(powerfs.Unlimited)
	n.sleepBetween(ctx, time.Second, 6*time.Second)
	return nil
}

func (n *nemesis) exceedQuota(ctx context.Context, kind string) error {
	m := awaitStart(n.anyNode())
	defer n.record(kind, "a quota keeps "+m.Name+" from writing")()
	n.disks.Faults(m.Name).Fail(powerfs.Write, syscall.EDQUOT)
	defer n.disks.Faults(m.Name).Fail(powerfs.Write, powerfs.NoError)
	n.sleepBetween(ctx, time.Second, 6*time.Second)
	return nil
}

// stallLeader stalls the disk of the leading coordinator, and kills members meanwhile.
func stallLeader(choose victims) injector {
	return func(n *nemesis, ctx context.Context, kind string) error {
		leader := n.cluster.Leader(ctx, nil)
		killed := choose(n)
		if leader == nil {
			return nil
		}
		description := "no fsync of " + leader.Name + ", the leader, returns"
		shortest := time.Second
		if len(killed) > 0 {
			description = description + "; kill -9 " + namesOf(killed)
			shortest = 5 * time.Second // a failover takes less
		}
		defer n.record(kind, description)()
		defer n.disks.Faults(leader.Name).Hold(powerfs.Sync)()
		if err := forEach(killed, (*cluster.Member).Kill); err != nil {
			return err
		}
		n.sleepBetween(ctx, shortest, 8*time.Second)
		return forEach(killed, (*cluster.Member).Start)
	}
}
