package main

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"os"
	"reflect"
	"slices"
	"strings"
	"time"

	"github.com/holdfast-io/holdfast/partition"
	"github.com/holdfast-io/holdfast/partition/mapjson"
	"github.com/holdfast-io/holdfast/scripts/internal/cluster"
	"github.com/holdfast-io/holdfast/transport/wait"
)

// errMapChanged means that a configuration of the original changed while a copy ran.
var errMapChanged = errors.New("the original changed")

// copyCluster starts a copy of the cluster at other addresses. The original must not change. A busy machine
// changes configurations too, by a failover. So a change is tolerated if the original then restarts, and one of two
// new copies leaves the original unchanged. An original that has adopted a copy's epochs changes again.
func (n *nemesis) copyCluster(ctx context.Context, kind string) error {
	if err := n.sendUntilApplied(cluster.ChangeRebalancing(partition.RebalanceChange{Paused: new(true)})); err != nil {
		return err
	}
	first := n.runCopy(ctx, kind)
	if !errors.Is(first, errMapChanged) {
		return first
	}
	fmt.Println(first)
	err := first
	for i := 0; i < 2 && errors.Is(err, errMapChanged); i++ {
		err = n.runCopy(ctx, kind)
	}
	if err != nil {
		return violation("%v; with a new copy: %v", first, err)
	}
	return nil
}

// runCopy runs a copy whose last node does not start. So the copy's map keeps the address of the original's
// last node, and the copy's primaries dial this address.
func (n *nemesis) runCopy(ctx context.Context, kind string) error {
	const key = "copied"
	defer n.record(kind, "kill -9 all, and start a copy of their directories beside them")()
	target := n.cluster.Nodes[len(n.cluster.Nodes)-1]
	if err := n.mustPut(ctx, target, key, 0); err != nil {
		return err
	}
	copied, err := n.newCopy()
	if err != nil {
		return err
	}
	defer func() { copied.Kill()() }()
	before, err := n.awaitSteadyMap(ctx)
	if err != nil {
		return err
	}
	if err := overtake(ctx, copied, before, partition.NodeID(target.Name)); err != nil {
		return err
	}
	// This write is not in the history, so the history is wrong if the original ever shows the value.
	err = await(ctx, copied, "the copy takes a write", func(ctx context.Context) error {
		response, err := copied.Nodes[0].Do(ctx, http.MethodPut, "/v1/kv/"+key, "foreign")
		if err == nil && response.Status/100 != 2 {
			err = errors.New(response.Body)
		}
		return err
	})
	if err != nil {
		return err
	}
	wait.Sleep(ctx, 5*time.Second) // a primary removes a replica that rejects it within this time
	after, err := n.cluster.Partitions(ctx)
	if err != nil {
		return err
	}
	for i, was := range before.Partitions {
		if is := after.Partitions[i]; !reflect.DeepEqual(was, is) {
			return fmt.Errorf("%w: from %+v to %+v", errMapChanged, was, is)
		}
	}
	if !strings.Contains(target.LogTail(1000), "copy of the cluster") {
		return fmt.Errorf("%s has not logged that it rejects the copy", target.Name)
	}
	return nil
}

// newCopy copies all data directories while the cluster is down. The copy's processes have not started.
func (n *nemesis) newCopy() (copied *cluster.Cluster, err error) {
	o := n.cluster.Options
	if o.Dir, err = os.MkdirTemp(o.Dir, "copy-"); err != nil {
		return nil, err
	}
	o.Data = o.Dir
	if copied, err = cluster.New(o); err != nil {
		return nil, err
	}
	n.cluster.Kill()()
	for _, m := range copied.Members() {
		if err := os.CopyFS(m.Data, os.DirFS(n.cluster.Member(m.Name).Data)); err != nil {
			return nil, err
		}
	}
	return copied, n.cluster.Start()
}

// awaitSteadyMap returns the map once all replicas are in sync, and the map has not changed for 2 s.
func (n *nemesis) awaitSteadyMap(ctx context.Context) (steady mapjson.Partitions, err error) {
	if err := n.waitForRecovery(); err != nil {
		return steady, err
	}
	since := time.Now()
	err = await(ctx, n.cluster, "the map is steady", func(ctx context.Context) error {
		now, err := n.cluster.Partitions(ctx)
		if err = errors.Join(err, n.cluster.FullyReplicated(ctx)); err != nil || now.Version != steady.Version {
			steady = now
			since = time.Now()
		}
		if err == nil && time.Since(since) < 2*time.Second {
			return fmt.Errorf("version %d is new", now.Version)
		}
		return err
	})
	return steady, err
}

// overtake starts the copy without the absent node. It restarts the other nodes until their incarnations are
// newer than the original's, and so is the epoch of a partition that lists the absent node.
func overtake(ctx context.Context, copied *cluster.Cluster, original mapjson.Partitions, absent partition.NodeID) error {
	if err := forEach(copied.Coordinators, (*cluster.Member).Start); err != nil {
		return err
	}
	const rounds = 10
	for round := range rounds {
		for _, m := range copied.Nodes {
			if partition.NodeID(m.Name) == absent {
				continue
			}
			if err := restartAndAccept(ctx, copied, m); err != nil {
				return err
			}
		}
		own, err := copied.Partitions(ctx)
		if err != nil {
			return err
		}
		// The original has restarted once since the copy was made, so one round is not enough.
		if round > 0 && slices.ContainsFunc(own.Partitions, func(p mapjson.Partition) bool {
			return p.Epoch > original.Partitions[p.ID].Epoch && p.Primary != absent && slices.Contains(slices.Concat(p.Replicas, p.Learners), absent)
		}) {
			return nil
		}
	}
	return fmt.Errorf("the copy has no newer epoch for %s after %d restarts, so the run proves nothing", absent, rounds)
}

// restartAndAccept restarts a node of the copy, and does what holdfast status advises until the node has joined.
func restartAndAccept(ctx context.Context, copied *cluster.Cluster, m *cluster.Member) error {
	if m.Running() {
		if err := m.Kill(); err != nil {
			return err
		}
	}
	if err := m.Start(); err != nil {
		return err
	}
	return await(ctx, copied, "the copy of "+m.Name+" has joined", func(ctx context.Context) error {
		wait.Sleep(ctx, 200*time.Millisecond)
		_ = copied.Send(ctx, cluster.AcceptStart(m.Name)) // the command is rejected unless the node waits for it
		var nodes mapjson.Nodes
		if err := m.Get(ctx, "/v1/nodes", &nodes); err != nil {
			return err
		}
		if !slices.ContainsFunc(nodes.Nodes, func(o mapjson.Node) bool { return o.PeerAddr == m.Peer }) {
			return errors.New("its map has its old address")
		}
		return nil
	})
}
