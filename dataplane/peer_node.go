package dataplane

import (
	"github.com/holdfast-io/holdfast/dataplane/metrics"
	"github.com/holdfast-io/holdfast/dataplane/peer"
	"github.com/holdfast-io/holdfast/dataplane/replica"
)

// peerNode is the node as package peer uses it. The embedded Node has the method Fenced.
type peerNode struct{ *Node }

var _ peer.Node = peerNode{}

// Executor implements peer.Node.
func (n peerNode) Executor(shard int) int { return n.executors.Index(shard) }

// Deliver implements peer.Node.
func (n peerNode) Deliver(executor int, c peer.Class, messages []peer.Message, bytes int64) bool {
	return n.executors[executor].Deliver(c, messages, bytes)
}

// Operation implements peer.Node. The connection's next frames do not wait for a read from the disk.
func (n peerNode) Operation(op replica.Operation, reply func(body []byte)) {
	if !n.published.IsCold(&op) {
		n.serveForwarded(op, reply)
		return
	}
	n.workers.Go(func() {
		if op.Action != replica.Get { // serveForwarded reads that
			n.published.Warm(&op)
		}
		n.serveForwarded(op, reply)
	})
}

// serveForwarded answers a read without the executor if possible, as for the clients of this node.
func (n peerNode) serveForwarded(op replica.Operation, reply func(body []byte)) {
	if op.Action == replica.Get {
		if a, read := n.published.Read(&op, n.cfg.Clock); read == metrics.ReadLocal && n.Fenced() == nil {
			peer.Reply(reply, &a)
			return
		}
	}
	n.executors.Of(op.Partition).SubmitForwarded(op, reply)
}

// Snapshots implements peer.Node.
func (n peerNode) Snapshots() peer.SnapshotReceiver { return n.snapshots.receiver }
