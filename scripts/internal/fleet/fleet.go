// Package fleet simulates hundreds of nodes in one process, to measure real coordinators. A simulated node has a
// connection to each coordinator, registers, sends heartbeats and receives the map stream. It has no data and no
// peers, and proposes nothing. Only one follower decodes the maps, because in a real cluster each node does that
// on a machine of its own.
package fleet

import (
	"context"
	"math/rand/v2"
	"sync"
	"sync/atomic"
	"time"

	"github.com/holdfast-io/holdfast/coordinator/core/protocol"
	"github.com/holdfast-io/holdfast/coordinator/mapclient"
	"github.com/holdfast-io/holdfast/partition"
	"github.com/holdfast-io/holdfast/transport"
	"github.com/holdfast-io/holdfast/transport/wait"
)

const (
	// heartbeatInterval and registerRetry are those of package mapclient.
	heartbeatInterval = 250 * time.Millisecond
	registerRetry     = 50 * time.Millisecond
)

// Fleet follows the map for its simulated nodes.
type Fleet struct {
	*mapclient.Client
	coordinators []string
}

// Follow connects to the coordinators at these peer addresses. The caller closes the Fleet.
func Follow(ctx context.Context, coordinators []string) *Fleet {
	follower := mapclient.New(ctx, mapclient.Config{IsFollower: true, Coordinators: coordinators}, nil)
	follower.Start()
	return &Fleet{Client: follower, coordinators: coordinators}
}

// Node is a simulated node.
type Node struct {
	partition.Node
	// Leaving makes the heartbeats say that the node is shutting down.
	Leaving atomic.Bool

	fleet *Fleet
}

// NewNode returns a node that does not run yet. It never listens at its address.
func (f *Fleet) NewNode(id partition.NodeID, zone, peerAddr string) *Node {
	return &Node{fleet: f, Node: partition.Node{
		ID: id, Zone: zone, PeerAddr: peerAddr, Store: partition.StoreID(rand.Uint64()), HighestClusterVersion: partition.HighestClusterVersion(),
	}}
}

// Run runs the node's next incarnation until ctx is done. Calls must not overlap.
func (n *Node) Run(ctx context.Context) {
	previous := n.Incarnation()
	n.IncarnationNumber++
	n.IncarnationID = partition.IncarnationID(rand.Uint64())
	links := n.dial()
	var joining sync.WaitGroup
	joining.Go(func() {
		n.register(ctx, links[0], previous)
		n.follow(ctx, links[0])
	})
	n.sendHeartbeats(ctx, links)
	joining.Wait()
	for _, link := range links {
		_ = link.Close() // the node dies, so its last bytes do not matter
	}
}

// dial connects to the coordinators in a random order. The links discard what they receive.
func (n *Node) dial() (links []transport.Link) {
	handshake := protocol.Handshake{
		Role: protocol.RoleNode, Name: string(n.ID), Application: mapclient.DefaultApplication, Store: n.Store,
		Incarnation: n.Incarnation(), ClusterVersions: partition.OwnClusterVersions(n.fleet.Map().ClusterVersion),
	}
	for _, i := range rand.Perm(len(n.fleet.coordinators)) {
		links = append(links, transport.TCP().Dial(n.fleet.coordinators[i], transport.Options{Handshake: handshake.Encode}))
	}
	return links
}

// register retries the registration until a coordinator accepts it, or ctx is done.
func (n *Node) register(ctx context.Context, link transport.Link, previous partition.Incarnation) {
	request := protocol.Register{Node: n.Node, AcceptedIncarnation: previous}
	for _, c := range n.fleet.Map().Partitions {
		if c.Contains(n.ID) {
			request.Replicas = append(request.Replicas, partition.StoredReplica{Partition: c.ID, Lineage: c.Lineage})
		}
	}
	accepted := make(chan bool, 1)
	for wait.Sleep(ctx, registerRetry) {
		mapclient.Request(link, request, func(reply protocol.Reply, err error) { accepted <- err == nil && reply.Code == protocol.OK })
		if <-accepted {
			return
		}
	}
}

// follow requests the changes after the first placement. The placement itself can take over 1 MB for each
// node, which would overload the one machine.
func (n *Node) follow(ctx context.Context, link transport.Link) {
	if n.fleet.WaitFor(ctx, (*partition.Map).Placed) == nil {
		_ = link.Send(protocol.Encode(protocol.Follow{Stamp: n.fleet.Map().Stamp()})) // the registration has just used the link
	}
}

// sendHeartbeats begins after a random delay, because real nodes do not send their heartbeats in step.
func (n *Node) sendHeartbeats(ctx context.Context, links []transport.Link) {
	for pause := rand.N(heartbeatInterval); wait.Sleep(ctx, pause); pause = heartbeatInterval {
		m := n.fleet.Map()
		report := protocol.Report{MapVersion: m.Version, MapHistory: m.History, Leaving: n.Leaving.Load()}
		body := protocol.EncodeAt(m.ClusterVersion, protocol.Heartbeat{Report: report})
		for _, link := range links {
			_ = link.Send(body) // a disconnected coordinator gets the next heartbeat
		}
	}
}
