package main

import (
	"context"
	"errors"
	"time"

	"github.com/holdfast-io/holdfast/partition"
	"github.com/holdfast-io/holdfast/partition/mapjson"
	"github.com/holdfast-io/holdfast/scripts/internal/cluster"
)

var processFaults = []kind{
	{"kill node", 25, func(n *nemesis, ctx context.Context, kind string) error {
		return n.kill(ctx, kind, 4*time.Second, n.anyNode())
	}},
	{"pause node", 16, func(n *nemesis, ctx context.Context, kind string) error { return n.pause(ctx, kind, n.anyNode()) }},
	{"kill coordinator", 8, func(n *nemesis, ctx context.Context, kind string) error {
		return n.kill(ctx, kind, 3*time.Second, n.anyCoordinator())
	}},
	{"pause coordinator", 6, func(n *nemesis, ctx context.Context, kind string) error {
		return n.pause(ctx, kind, n.anyCoordinator())
	}},
	{"kill coordinators", 6, func(n *nemesis, ctx context.Context, kind string) error {
		return n.kill(ctx, kind, 3*time.Second, n.cluster.Coordinators...)
	}},
	{"kill two nodes", 6, func(n *nemesis, ctx context.Context, kind string) error {
		a, b := n.anyNode(), n.anyNode()
		if a == b {
			return nil
		}
		return n.kill(ctx, kind, 3*time.Second, a, b)
	}},
	{"kill everything", 3, func(n *nemesis, ctx context.Context, kind string) error {
		return n.kill(ctx, kind, time.Second, n.cluster.Members()...)
	}},
	{"restart node", 4, func(n *nemesis, _ context.Context, kind string) error {
		m := n.anyNode()
		defer n.record(kind, "restart "+m.Name)()
		ctx, cancel := context.WithTimeout(context.Background(), 15*time.Second)
		defer cancel()
		if err := m.Terminate(ctx); err != nil {
			return err
		}
		return m.Start()
	}},
	{"drain node", 9, (*nemesis).drain},
	{"remove node", 4, (*nemesis).remove},
	{"replace coordinator", 3, (*nemesis).replaceCoordinator},
}

// wipeFault loses a disk. Data survives only if this happens to one disk at a time, so it
// waits until all replicas are in sync, before and after.
var wipeFault = kind{"wipe node", 10, func(n *nemesis, ctx context.Context, kind string) error {
	if err := n.waitForRecovery(); err != nil {
		return err
	}
	m := n.anyNode()
	defer n.record(kind, "kill -9 "+m.Name+" and wipe its disk")()
	if err := m.Kill(); err != nil {
		return err
	}
	if err := m.Wipe(); err != nil {
		return err
	}
	n.sleep(ctx, 100*time.Millisecond, 3*time.Second)
	if err := m.Start(); err != nil {
		return err
	}
	return n.waitForRecovery()
}}

// kill kills members, and starts them again after at most the time given.
func (n *nemesis) kill(ctx context.Context, kind string, longest time.Duration, members ...*cluster.Member) error {
	names := ""
	for _, m := range members {
		names += " " + m.Name
	}
	defer n.record(kind, "kill -9"+names)()
	for _, m := range members {
		if err := m.Kill(); err != nil {
			return err
		}
	}
	n.sleep(ctx, 100*time.Millisecond, longest)
	for _, m := range members {
		if err := m.Start(); err != nil {
			return err
		}
	}
	return nil
}

func (n *nemesis) pause(ctx context.Context, kind string, m *cluster.Member) error {
	defer n.record(kind, "SIGSTOP "+m.Name)()
	if err := m.Pause(); err != nil {
		return err
	}
	n.sleep(ctx, 200*time.Millisecond, 5*time.Second)
	return m.Resume()
}

// nodeCommand returns an admin command about a node.
func nodeCommand(m *cluster.Member, verb string) *cluster.AdminCommand {
	return &cluster.AdminCommand{Path: "/v1/nodes/" + m.Name + "/" + verb}
}

// request sends a command once. It returns false if the coordinators do not execute it:
// they have no leader, or too few other nodes.
func (n *nemesis) request(ctx context.Context, command *cluster.AdminCommand) bool {
	return n.cluster.Send(ctx, command) == nil || command.MaybeApplied
}

// insist repeats a command for up to 30 s until it is applied. A refused command is
// replaced by a new one.
func (n *nemesis) insist(path, body string) error {
	ctx, cancel := context.WithTimeout(context.Background(), 30*time.Second)
	defer cancel()
	command := &cluster.AdminCommand{Path: path, Body: body}
	return n.cluster.Wait(ctx, "the coordinators apply "+path, func(ctx context.Context) error {
		err := n.cluster.Send(ctx, command)
		if errors.Is(err, cluster.ErrRefused) {
			command = &cluster.AdminCommand{Path: path, Body: body}
		}
		return err
	})
}

// drain drains a node for a while.
func (n *nemesis) drain(ctx context.Context, kind string) error {
	m := n.anyNode()
	if !n.request(ctx, nodeCommand(m, "drain")) {
		return nil
	}
	defer n.record(kind, "drain "+m.Name)()
	n.sleep(ctx, time.Second, 6*time.Second)
	return n.insist(nodeCommand(m, "undrain").Path, "")
}

// remove removes a node from the cluster, and starts it again with an empty disk. If its
// process does not end within 30 s, the node stays.
func (n *nemesis) remove(ctx context.Context, kind string) error {
	m := n.anyNode()
	if !n.request(ctx, nodeCommand(m, "remove")) {
		return nil
	}
	defer n.record(kind, "remove "+m.Name+", which joins again with an empty disk")()
	select {
	case <-m.Exited():
	case <-time.After(30 * time.Second):
		if err := n.insist(nodeCommand(m, "undrain").Path, ""); err == nil || !n.isRemoved(m) {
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

// replaceCoordinator wipes the disk of a coordinator, removes it from the group, and adds
// it again.
func (n *nemesis) replaceCoordinator(_ context.Context, kind string) error {
	m := n.anyCoordinator()
	defer n.record(kind, "kill -9 "+m.Name+", wipe its disk and replace it")()
	if err := m.Kill(); err != nil {
		return err
	}
	if n.insist("/v1/coordinators/"+m.Name+"/remove", "") != nil {
		return m.Start() // too few others run; it needs its disk if it was not removed
	}
	if err := errors.Join(m.Wipe(), m.Start()); err != nil {
		return err
	}
	return n.insist("/v1/coordinators/"+m.Name+"/add", "")
}
