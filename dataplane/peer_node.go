package dataplane

import (
	"github.com/holdfast-io/holdfast/dataplane/metrics"
	"github.com/holdfast-io/holdfast/dataplane/peer"
	"github.com/holdfast-io/holdfast/dataplane/replica"
)

// peerNode is the node as package peer uses it. The embedded DataNode has the method Fenced.
type peerNode struct{ *DataNode }

var _ peer.Handler = peerNode{}

// Executor implements peer.Handler.
func (n peerNode) Executor(shard int) int { return n.executors.Index(shard) }

// Deliver implements peer.Handler.
func (n peerNode) Deliver(executor int, c peer.Class, messages []peer.Message, bytes int64) bool {
	return n.executors[executor].Deliver(c, messages, bytes)
}

// Operation implements peer.Handler. The connection's next frames do not wait for a read from the disk.
// The connection limits its unanswered requests, and so the goroutines.
func (n peerNode) Operation(op replica.Operation, reply func(body []byte)) {
	switch {
	case op.Action != replica.Get:
		n.executors.Of(op.Partition).SubmitForwarded(op, reply)
	case n.published.IsCold(&op):
		cold := op // so that op stays on the stack
		n.workers.Go(func() { n.readForwarded(cold, reply) })
	default:
		n.readForwarded(op, reply)
	}
}

// readForwarded answers a read without the executor if possible, as for the clients of this node.
func (n peerNode) readForwarded(op replica.Operation, reply func(body []byte)) {
	if a, read := n.published.Read(&op, n.cfg.Clock); read == metrics.ReadLocal && n.Fenced() == nil {
		peer.Reply(reply, &a)
		return
	}
	n.executors.Of(op.Partition).SubmitForwarded(op, reply)
}

// Snapshots implements peer.Handler.
func (n peerNode) Snapshots() peer.SnapshotReceiver { return n.snapshots.receiver }
