package main

import (
	"context"
	"slices"
	"time"

	"github.com/holdfast-io/holdfast/scripts/internal/cluster"
)

// kind is a kind of fault.
type kind struct {
	name string
	// weight is how often the kind is drawn for Holdfast, among the kinds with the same needs. exampleWeight
	// is the same for the example applications. A kind without a weight is not drawn.
	weight, exampleWeight int
	needs                 need
	isAlone               bool // no other fault may be injected at the same time
	wipes                 bool // the fault loses the data of a node
	// isLong kinds are injected once, in a cluster of their own. Each checks a guarantee that the history
	// does not show.
	isLong    bool
	isScript  bool                     // the kind is injected once, and injects other faults itself
	configure func(o *cluster.Options) // nil: any cluster will do
	outage    outageLimit
	inject    injector
}

// injector injects a fault, and returns when the fault is repaired. ctx shortens the fault, but not the repair.
type injector func(n *nemesis, ctx context.Context, kind string) error

// outageLimit allows a kind longer outages than the flag -longest does.
type outageLimit struct {
	longest     time.Duration
	afterRepair bool // the time counts from the repair, because some keys cannot be written before
}

// need is a set of things that faults need. Each of them requires root.
type need int

const (
	onlyProcesses need = 0
	cuttableLinks need = 1
	failingDisks  need = 2
	hostNames     need = 4
)

// The kinds that other code names.
const (
	killNode     = "kill node"
	killAllNodes = "kill nodes"
	powerLoss    = "power loss"
)

var kinds = []kind{
	{name: killNode, weight: 25, exampleWeight: 30, inject: kill(oneNode, 4*time.Second)},
	{name: "kill two nodes", weight: 6, inject: kill(twoNodes, 3*time.Second), outage: outageLimit{5 * time.Second, true}},
	{name: killAllNodes, exampleWeight: 8, inject: kill(allNodes, time.Second)},
	{name: "kill coordinator", weight: 8, exampleWeight: 7, inject: kill(oneCoordinator, 3*time.Second)},
	{name: "kill coordinators", weight: 6, exampleWeight: 6, inject: kill(allCoordinators, 3*time.Second)},
	{name: "transfers without coordinators", weight: 3, isAlone: true, inject: (*nemesis).transferWithoutCoordinators},
	{name: "kill everything", weight: 3, inject: kill(allMembers, time.Second), outage: outageLimit{10 * time.Second, true}},
	{name: "pause node", weight: 16, exampleWeight: 20, inject: pause(oneNode)},
	{name: "pause coordinator", weight: 6, exampleWeight: 7, inject: pause(oneCoordinator)},
	{name: "restart node", weight: 4, inject: func(n *nemesis, _ context.Context, kind string) error {
		return n.restart(kind, n.anyNode(), 15*time.Second)
	}},
	{name: "stop node", exampleWeight: 10, inject: (*nemesis).stopNode},
	{name: "drain node", weight: 9, exampleWeight: 12, inject: (*nemesis).drain},
	{name: "change weight", weight: 3, inject: (*nemesis).changeWeight},
	{name: "remove node", weight: 4, inject: (*nemesis).remove},
	{name: "replace coordinator", weight: 3, inject: (*nemesis).replaceCoordinator},
	{name: "wipe node", weight: 10, isAlone: true, wipes: true, inject: (*nemesis).wipe},
	{name: "lose the last replica", weight: 4, isAlone: true, wipes: true, inject: (*nemesis).loseLastReplica, outage: outageLimit{afterRepair: true}},

	{name: "cut both ways", weight: 1, needs: cuttableLinks, inject: breakLinks(nodeAndMember, cutBothWays)},
	{name: "cut one way", weight: 1, needs: cuttableLinks, inject: breakLinks(nodeAndMember, cutOneWay)},
	{name: "isolate", weight: 1, needs: cuttableLinks, inject: breakLinks(nodeAndAll, cutBothWays)},
	{name: "mute", weight: 1, needs: cuttableLinks, inject: breakLinks(nodeAndAll, cutOneWay)},
	{name: "delay", weight: 1, needs: cuttableLinks, inject: breakLinks(nodeAndAll, delay)},
	{name: "split", weight: 1, needs: cuttableLinks, inject: breakLinks(twoSetsOfNodes, cutBothWays)},
	{name: "cut coordinators", weight: 1, needs: cuttableLinks, inject: breakLinks(nodeAndCoordinators, cutBothWays)},
	{name: "isolate and kill", weight: 1, needs: cuttableLinks, isAlone: true, inject: (*nemesis).isolateAndKill, outage: outageLimit{afterRepair: true}},

	// A node that is slow or stutters is removed after 10 s at most.
	{name: "slow disk", weight: 20, needs: failingDisks, inject: slowDisk(oneNode), outage: outageLimit{longest: 5 * time.Second}},
	{name: "stutter", weight: 20, needs: failingDisks, inject: (*nemesis).stutter, outage: outageLimit{longest: 5 * time.Second}},
	{name: "stalled disk", weight: 20, needs: failingDisks, inject: (*nemesis).stallDisk},
	{name: "full disk", weight: 10, needs: failingDisks, inject: (*nemesis).fillDisk, outage: outageLimit{afterRepair: true}},
	{name: "quota", weight: 8, needs: failingDisks, inject: (*nemesis).exceedQuota},
	{name: "failed disk", weight: 14, needs: failingDisks, inject: (*nemesis).failNodeDisk},
	{name: "failed disk of a coordinator", weight: 8, needs: failingDisks, inject: (*nemesis).failCoordinatorDisk},
	{name: "slow disk of a coordinator", weight: 6, needs: failingDisks, inject: slowDisk(oneCoordinator)},
	{name: "stalled disk of the leader", weight: 8, needs: failingDisks, inject: stallLeader(noMember)},
	{
		name:   "stalled disk of the leader, kill node",
		weight: 8,
		needs:  failingDisks,
		inject: stallLeader(oneNode),
		outage: outageLimit{longest: 5 * time.Second},
	},
	{name: powerLoss, needs: failingDisks, inject: (*nemesis).cutPower, outage: outageLimit{10 * time.Second, true}},

	{name: "stale requests", isLong: true, inject: (*nemesis).sendStaleRequests},
	{name: "returning directory", isLong: true, inject: (*nemesis).returnDirectories},
	{name: "copied cluster", isLong: true, inject: (*nemesis).copyCluster, configure: func(o *cluster.Options) { o.Nodes = 3 }},
	{name: "silent DNS server", isLong: true, needs: hostNames, inject: (*nemesis).silenceDNSServer},
	{name: "repair without free space", isLong: true, needs: failingDisks, inject: (*nemesis).repairWithoutSpace, configure: configureSmallDisks},
}

// kindNamed returns a kind, or nil.
func kindNamed(name string) *kind {
	if i := slices.IndexFunc(kinds, func(k kind) bool { return k.name == name }); i >= 0 {
		return &kinds[i]
	}
	return nil
}

// injectAny draws a kind by the weights that weigh returns, and injects it.
func (n *nemesis) injectAny(ctx context.Context, weigh func(k *kind) int) error {
	var weighted []*kind
	for i := range kinds {
		weighted = append(weighted, slices.Repeat([]*kind{&kinds[i]}, weigh(&kinds[i]))...)
	}
	k := weighted[n.random.IntN(len(weighted))]
	return k.inject(n, ctx, k.name)
}
