package main

import (
	"context"
	"errors"
	"time"

	"github.com/holdfast-io/holdfast/dataplane/admin"
	"github.com/holdfast-io/holdfast/partition"
	"github.com/holdfast-io/holdfast/partition/mapjson"
	"github.com/holdfast-io/holdfast/scripts/internal/cluster"
)

// request sends a command once. The result is false if the coordinators did not execute the command:
// there is no leader, or there are too few other nodes.
func (n *nemesis) request(ctx context.Context, command *cluster.AdminCommand) bool {
	return n.cluster.Send(ctx, command) == nil || command.MaybeApplied
}

// sendUntilApplied retries a command for up to 30 s until it is applied, even if it is rejected at first.
func (n *nemesis) sendUntilApplied(command *cluster.AdminCommand) error {
	ctx, cancel := context.WithTimeout(context.Background(), 30*time.Second)
	defer cancel()
	return n.cluster.Wait(ctx, "the coordinators apply "+command.Name, func(ctx context.Context) error {
		err := n.cluster.Send(ctx, command)
		if errors.Is(err, admin.ErrRejected) && n.isEphemeral {
			return nil // the node was removed meanwhile, and joins again as an active one
		}
		return err
	})
}

// drain drains a node for a while.
func (n *nemesis) drain(ctx context.Context, kind string) error {
	m := n.anyNode()
	if !n.request(ctx, cluster.Drain(m.Name)) {
		return nil
	}
	defer n.record(kind, "drain "+m.Name)()
	n.sleepBetween(ctx, time.Second, 6*time.Second)
	return n.sendUntilApplied(cluster.Undrain(m.Name))
}

// changeWeight gives a node more replicas for a while.
func (n *nemesis) changeWeight(ctx context.Context, kind string) error {
	m := n.anyNode()
	if !n.request(ctx, cluster.SetWeight(m.Name, 4)) {
		return nil
	}
	defer n.record(kind, m.Name+" gets four times the weight")()
	n.sleepBetween(ctx, time.Second, 4*time.Second)
	return n.sendUntilApplied(cluster.SetWeight(m.Name, 1))
}

// remove removes a node from the cluster, and starts it again with an empty disk. If the
// process does not exit within 30 s, the node stays.
func (n *nemesis) remove(ctx context.Context, kind string) error {
	m := n.anyNode()
	if !n.request(ctx, cluster.RemoveNode(m.Name)) {
		return nil
	}
	defer n.record(kind, "remove "+m.Name+", which joins again with an empty disk")()
	select {
	case <-m.Exited():
	case <-time.After(30 * time.Second):
		if err := n.sendUntilApplied(cluster.Undrain(m.Name)); err == nil || !n.isRemoved(m) {
			return err
		}
		<-m.Exited()
	}
	return errors.Join(m.Wipe(), m.Start())
}

// isRemoved reports whether the coordinators do not know a node any more.
func (n *nemesis) isRemoved(m *cluster.Member) bool {
	ctx, cancel := context.WithTimeout(context.Background(), 5*time.Second)
	defer cancel()
	for _, c := range n.cluster.Coordinators {
		var nodes mapjson.Nodes
		if c.Get(ctx, "/v1/nodes", &nodes) != nil {
			continue
		}
		for _, one := range nodes.Nodes {
			if one.ID == partition.NodeID(m.Name) {
				return false
			}
		}
		return true
	}
	return false
}

// replaceCoordinator wipes the disk of a coordinator, and replaces it.
func (n *nemesis) replaceCoordinator(_ context.Context, kind string) error {
	m := n.anyOf(n.cluster.Coordinators)
	defer n.record(kind, "kill -9 "+m.Name+", wipe its disk and replace it")()
	if err := errors.Join(m.Kill(), m.Wipe()); err != nil {
		return err
	}
	return n.startReplacement(m)
}

// startReplacement starts a coordinator that has lost its data directory, and gives it its vote back.
func (n *nemesis) startReplacement(m *cluster.Member) error {
	return n.startAndSend(m, n.cluster.ReplaceCoordinator(m))
}

// startAndSend starts a coordinator, and sends the command that admits it.
func (n *nemesis) startAndSend(m *cluster.Member, command *cluster.AdminCommand) error {
	if err := m.Start(); err != nil {
		return err
	}
	return n.sendUntilApplied(command)
}
