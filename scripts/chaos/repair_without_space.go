package main

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/holdfast-io/holdfast/partition"
	"github.com/holdfast-io/holdfast/partition/mapjson"
	"github.com/holdfast-io/holdfast/scripts/internal/cluster"
	"github.com/holdfast-io/holdfast/scripts/internal/powerfs"
	"github.com/holdfast-io/holdfast/transport/wait"
)

// diskReserve is the nodes' --disk-reserve, in bytes.
const diskReserve = 16 << 20

// configureSmallDisks puts the first and the last of four nodes into one zone, so each has half of the
// partitions. Values reach the partitions' files soon.
func configureSmallDisks(o *cluster.Options) {
	o.Nodes = 4
	o.Zones = 3
	o.NodeFlags = append(o.NodeFlags, "--disk-reserve", fmt.Sprint(diskReserve), "--memtable-size", "1MiB", "--wal-retention", "1MiB")
}

// repairWithoutSpace kills a node whose replicas do not all fit on the other node of its zone. The repair must
// copy some, and then wait, while writes continue. The repair must end when the disk has grown.
func (n *nemesis) repairWithoutSpace(ctx context.Context, kind string) error {
	lost := n.cluster.Nodes[0]
	small := n.cluster.Nodes[3]
	if err := n.fill(ctx); err != nil {
		return err
	}
	wait.Sleep(ctx, 6*time.Second) // nodes measure their files every 5 s
	before, stored, err := partitionFiles(small)
	if err != nil {
		return err
	}
	space := stored / 2
	disk := n.disks.Faults(small.Name)
	defer n.record(kind, fmt.Sprintf("kill -9 %s; %s has %d MiB of replicas, and space for %d MiB more", lost.Name, small.Name, stored>>20, space>>20))()
	disk.Resize(disk.Used() + diskReserve + space)
	if err := lost.Kill(); err != nil {
		return err
	}
	since := time.Now()
	err = await(ctx, n.cluster, "the repair has waited for space for 3 s", func(ctx context.Context) error {
		wait.Sleep(ctx, 200*time.Millisecond)
		if err := errors.Join(n.checkNoDiskFull(), n.waitsForSpace(ctx, small, before)); err != nil {
			since = time.Now()
			return err
		}
		if time.Since(since) < 3*time.Second {
			return errors.New("the repair has just stopped")
		}
		return nil
	})
	if err != nil {
		return err
	}
	disk.Resize(powerfs.Unlimited)
	if err := n.waitForRecovery(); err != nil {
		return violation("the repair does not end although there is free space: %v", err)
	}
	return errors.Join(n.checkNoDiskFull(), lost.Start())
}

// fill writes 24 MiB. The values fit into one WAL segment, so no new file takes space during the repair.
func (n *nemesis) fill(ctx context.Context) error {
	var writers errgroup.Group
	writers.SetLimit(8)
	for i := range 256 {
		writers.Go(func() error { return n.mustPut(ctx, n.cluster.Nodes[1], fmt.Sprint("filler-", i), 96<<10) })
	}
	return writers.Wait()
}

// partitionFiles returns the number and the size of a node's partition files.
func partitionFiles(m *cluster.Member) (count int, size int64, err error) {
	paths, err := filepath.Glob(filepath.Join(m.Data, "partitions", "*.db"))
	for _, path := range paths {
		info, err := os.Stat(path)
		if err != nil {
			return 0, 0, err
		}
		size += info.Size()
	}
	return len(paths), size, err
}

// checkNoDiskFull returns a violation if a client's write was rejected because a disk is full.
func (n *nemesis) checkNoDiskFull() error {
	operations := n.history.Operations()
	for i := range operations {
		if o := &operations[i]; strings.Contains(o.Detail, "disk-full") {
			return violation("the repair has filled a disk: %s", o.Detail)
		}
	}
	return nil
}

// waitsForSpace returns nil if a node has more replicas than before, no copy is under way, and the leader says
// that the other partitions fit nowhere.
func (n *nemesis) waitsForSpace(ctx context.Context, m *cluster.Member, before int) error {
	leader := n.cluster.Leader(ctx, nil)
	if leader == nil {
		return errors.New("there is no leader")
	}
	var moves mapjson.Moves
	counts, err := n.cluster.ReplicasPerNode(ctx)
	if err := errors.Join(err, leader.Get(ctx, "/v1/moves", &moves)); err != nil {
		return err
	}
	var events mapjson.Events
	if err := leader.Get(ctx, "/v1/events", &events); err != nil {
		return err
	}
	if slices.ContainsFunc(events.Events, func(e mapjson.Event) bool { return e.Code == "disk-full" }) {
		return violation("the repair has filled the disk of %s", m.Name)
	}
	id := partition.NodeID(m.Name)
	if counts[id] <= before || len(moves.Moves) > 0 || len(moves.Unplaced) == 0 {
		return fmt.Errorf("%s had %d replicas, and has %d; %d moves are under way; partitions that fit nowhere: %v",
			id, before, counts[id], len(moves.Moves), moves.Unplaced)
	}
	return nil
}
