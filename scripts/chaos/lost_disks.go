package main

import (
	"context"
	"errors"
	"fmt"
	"syscall"
	"time"

	"github.com/holdfast-io/holdfast/partition"
	"github.com/holdfast-io/holdfast/partition/mapjson"
	"github.com/holdfast-io/holdfast/scripts/internal/cluster"
	"github.com/holdfast-io/holdfast/scripts/internal/powerfs"
	"github.com/holdfast-io/holdfast/transport/wait"
)

// wipe erases the disk of a node. Data survives the loss of one disk at a time, so wipe waits until all
// replicas are in sync, before and after.
func (n *nemesis) wipe(ctx context.Context, kind string) error {
	if err := n.waitForRecovery(); err != nil {
		return err
	}
	m := n.anyNode()
	defer n.record(kind, "kill -9 "+m.Name+" and wipe its disk")()
	if err := errors.Join(m.Kill(), m.Wipe()); err != nil {
		return err
	}
	n.sleepBetween(ctx, 100*time.Millisecond, 3*time.Second)
	if err := m.Start(); err != nil {
		return err
	}
	return n.waitForRecovery()
}

// loseLastReplica kills the secondaries of a partition, and wipes the primary's disk when the primary is the only
// replica in sync. Fewer replicas than min-in-sync acknowledge nothing, so another disk has all acknowledged writes.
func (n *nemesis) loseLastReplica(ctx context.Context, kind string) error {
	ctx = context.WithoutCancel(ctx)
	p, err := n.awaitPartition(ctx, lostKey)
	if err != nil {
		return err
	}
	last := n.cluster.Member(string(p.Primary))
	secondaries := without(n.replicasOf(p), last)
	defer n.record(kind, fmt.Sprintf("kill -9 %s; then wipe the disk of %s, the last replica of %v", namesOf(secondaries), last.Name, p.ID))()
	if err := errors.Join(n.mustPut(ctx, last, lostKey, 0), forEach(secondaries, (*cluster.Member).Kill)); err != nil {
		return err
	}
	shrinking, cancel := context.WithTimeout(ctx, 10*time.Second)
	defer cancel()
	_ = wait.Until(shrinking, "one replica is left", func(ctx context.Context) error { // if more replicas stay, the fault is a mere wipe
		if m, err := n.cluster.Partitions(ctx); err != nil || len(m.Partitions[p.ID].Replicas) > 1 {
			return errors.New("others are in sync")
		}
		return nil
	})
	n.sleepBetween(ctx, 50*time.Millisecond, time.Second) // the clients continue writing
	if err := errors.Join(last.Kill(), last.Wipe(), n.cluster.Start()); err != nil {
		return err
	}
	return n.recoverPartitions(ctx)
}

// recoverPartitions does what an operator does for partitions without a replica in sync, until all replicas
// are in sync.
func (n *nemesis) recoverPartitions(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(ctx, recoveryTimeout)
	defer cancel()
	err := n.cluster.Wait(ctx, "all partitions are recovered", func(ctx context.Context) error {
		wait.Sleep(ctx, 200*time.Millisecond)
		m, err := n.cluster.Partitions(ctx)
		for _, p := range m.Partitions {
			if len(p.Replicas) == 0 {
				n.log("recover %v", p.ID)
				err = errors.Join(err, n.cluster.Send(ctx, cluster.RecoverPartition(p.ID)))
			}
		}
		return errors.Join(err, n.cluster.FullyReplicated(ctx))
	})
	return errors.Join(err, n.awaitRecovery(ctx))
}

// lostKey is the key that the nemesis writes when a disk is lost or fails.
const lostKey = "lost-disk"

// awaitPartition waits until the cluster has recovered, and returns the partition of a key.
func (n *nemesis) awaitPartition(ctx context.Context, key string) (p mapjson.Partition, err error) {
	if err := n.waitForRecovery(); err != nil {
		return p, err
	}
	err = await(ctx, n.cluster, "the partition of "+key+" has a primary", func(ctx context.Context) error {
		m, err := n.cluster.Partitions(ctx)
		if err != nil {
			return err
		}
		if p = m.Partitions[partition.OfString(key, len(m.Partitions))]; p.Primary == "" {
			return fmt.Errorf("%v has no primary", p.ID)
		}
		return nil
	})
	return p, err
}

func (n *nemesis) replicasOf(p mapjson.Partition) (nodes []*cluster.Member) {
	for _, id := range p.Replicas {
		nodes = append(nodes, n.cluster.Member(string(id)))
	}
	return nodes
}

// failNodeDisk makes the disk of a replica fail, and writes a key of its partition. The write may be
// acknowledged only after the replica has left the in-sync set, which takes a new epoch.
func (n *nemesis) failNodeDisk(ctx context.Context, kind string) error {
	ctx = context.WithoutCancel(ctx)
	p, err := n.awaitPartition(ctx, lostKey)
	if err != nil {
		return err
	}
	m := n.anyOf(n.replicasOf(p))
	return n.failDisk(kind, m, func() error {
		if err := n.mustPut(ctx, n.anyOf(without(n.cluster.Nodes, m)), lostKey, 0); err != nil {
			return err
		}
		for _, c := range n.cluster.Coordinators { // followers may lag, but no node learns of a change before the leader
			var now mapjson.Partitions
			if c.Get(ctx, "/v1/partitions", &now) != nil || int(p.ID) >= len(now.Partitions) || now.Partitions[p.ID].Epoch != p.Epoch {
				return nil
			}
		}
		return violation("a write was acknowledged in epoch %d of %v, although the disk of %s fails", p.Epoch, p.ID, m.Name)
	})
}

// failCoordinatorDisk makes the disk of a coordinator fail, and gives Raft an entry to write.
func (n *nemesis) failCoordinatorDisk(ctx context.Context, kind string) error {
	if err := n.awaitFollowers(context.WithoutCancel(ctx)); err != nil {
		return err
	}
	return n.failDisk(kind, n.anyOf(n.cluster.Coordinators), func() error {
		return n.sendUntilApplied(cluster.Throttle(int64(8<<20 + n.random.IntN(1<<20))))
	})
}

// failDisk makes a member's writes or fsyncs fail, and calls write. The member must exit with the disk's error.
// Then the member starts again, on the repaired disk.
func (n *nemesis) failDisk(kind string, m *cluster.Member, write func() error) error {
	disk := n.disks.Faults(m.Name)
	operation := powerfs.Write
	what := "write"
	if n.random.IntN(2) == 0 {
		operation = powerfs.Sync
		what = "fsync"
	}
	defer n.record(kind, "each "+what+" of "+m.Name+" fails")()
	m.ExpectExit(syscall.EIO.Error())
	defer m.ExpectExit(cluster.NoExit)
	disk.Fail(operation, syscall.EIO)
	err := write()
	if err == nil {
		select {
		case <-m.Exited():
		case <-time.After(30 * time.Second):
		}
	}
	disk.Fail(operation, powerfs.NoError)
	switch {
	case err != nil:
		return err
	case !m.ExitedAsExpected():
		return violation("%s did not exit with the error of its disk:\n%s", m.Name, m.LogTail(10))
	}
	return m.Start()
}
