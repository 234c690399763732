package main

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/holdfast-io/holdfast/scripts/internal/cluster"
	"github.com/holdfast-io/holdfast/scripts/internal/workload"
	"github.com/holdfast-io/holdfast/transport/wait"
)

// sides chooses the two ends of the links that a fault hits. Most clients avoid the nodes of the first.
type sides func(n *nemesis) (first, second []*cluster.Member)

func nodeAndAll(n *nemesis) (first, second []*cluster.Member) {
	first = oneNode(n)
	return first, without(n.cluster.Members(), first[0])
}

func nodeAndMember(n *nemesis) (first, second []*cluster.Member) {
	first, second = nodeAndAll(n)
	return first, []*cluster.Member{n.anyOf(second)}
}

func nodeAndCoordinators(n *nemesis) (first, second []*cluster.Member) {
	return oneNode(n), n.cluster.Coordinators
}

func twoSetsOfNodes(n *nemesis) (smaller, larger []*cluster.Member) {
	at := 1 + n.random.IntN(len(n.cluster.Nodes)-1)
	smaller = n.cluster.Nodes[:at]
	larger = n.cluster.Nodes[at:]
	if len(smaller) > len(larger) {
		return larger, smaller
	}
	return smaller, larger
}

// linkFault draws what happens to links. It returns a description, and a function that changes one link.
type linkFault func(n *nemesis) (description string, change func(a, b string))

func cutOneWay(n *nemesis) (description string, change func(a, b string)) {
	return "cut in this direction", n.network.Cut
}

func cutBothWays(n *nemesis) (description string, change func(a, b string)) {
	return "cut", func(a, b string) { n.network.Cut(a, b); n.network.Cut(b, a) }
}

func delay(n *nemesis) (description string, change func(a, b string)) {
	by := workload.Between(n.random, 20*time.Millisecond, 420*time.Millisecond)
	return fmt.Sprint("delayed by ", by), func(a, b string) { n.network.Delay(a, b, by); n.network.Delay(b, a, by) }
}

// breakLinks changes links for up to 4 s, which is longer than leases and promises last. Links to clients keep
// working.
func breakLinks(choose sides, draw linkFault) injector {
	return func(n *nemesis, ctx context.Context, kind string) error {
		first, second := choose(n)
		description, change := draw(n)
		defer n.record(kind, fmt.Sprintf("the links from %s to %s are %s", namesOf(first), namesOf(second), description))()
		defer n.changeLinks(first, second, change)()
		n.sleepBetween(ctx, 300*time.Millisecond, 4*time.Second)
		return nil
	}
}

// isolateAndKill cuts a node off from the other nodes, but not from the coordinators, until it has removed the
// others' replicas. Then the node is killed, and the others must take over.
func (n *nemesis) isolateAndKill(ctx context.Context, kind string) error {
	const failover = 2500 * time.Millisecond // a primary removes a silent replica within this time, too
	m := n.anyNode()
	defer n.record(kind, m.Name+" is cut off from the other nodes, and then killed")()
	_, cut := cutBothWays(n)
	heal := n.changeLinks([]*cluster.Member{m}, without(n.cluster.Nodes, m), cut)
	n.sleepBetween(ctx, failover, failover+time.Second)
	err := m.Kill()
	heal()
	wait.Sleep(ctx, failover)
	return errors.Join(err, m.Start())
}

// changeLinks calls change for each link between two sets of members. heal repairs all links.
func (n *nemesis) changeLinks(first, second []*cluster.Member, change func(a, b string)) (heal func()) {
	for _, a := range first {
		for _, b := range second {
			change(a.Name, b.Name)
		}
	}
	n.setUnreachable(first)
	return func() {
		n.network.HealAll()
		n.setUnreachable(nil)
	}
}

func (n *nemesis) setUnreachable(nodes []*cluster.Member) {
	n.mu.Lock()
	defer n.mu.Unlock()
	n.unreachable = nodes
}

// isReachable reports whether the links of a node work.
func (n *nemesis) isReachable(node *cluster.Member) bool {
	n.mu.Lock()
	defer n.mu.Unlock()
	return !slices.Contains(n.unreachable, node)
}
