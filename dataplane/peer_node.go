package dataplane

import (
	"context"
	"time"

	"github.com/holdfast-io/holdfast/dataplane/internal/kv/history"
	"github.com/holdfast-io/holdfast/dataplane/internal/kv/listing"
	"github.com/holdfast-io/holdfast/dataplane/internal/kv/watch"
	"github.com/holdfast-io/holdfast/dataplane/internal/metrics"
	"github.com/holdfast-io/holdfast/dataplane/internal/replication/peer"
	"github.com/holdfast-io/holdfast/dataplane/internal/replication/replica"
	"github.com/holdfast-io/holdfast/partition"
	"github.com/holdfast-io/holdfast/transport/wait"
)

// peerNode is the part of the node that package peer uses. The embedded DataNode provides Fenced.
type peerNode struct{ *DataNode }

var _ peer.Handler = peerNode{}

// Executor implements peer.Handler.
func (n peerNode) Executor(group int) int { return n.executors.Index(group) }

// Deliver implements peer.Handler.
func (n peerNode) Deliver(executor int, c peer.Class, messages []peer.Message, bytes int64) bool {
	return n.executors[executor].Deliver(c, messages, bytes)
}

// Operation implements peer.Handler. As for this node's own clients, a read bypasses the executor if possible.
func (n peerNode) Operation(op replica.Operation, reply func(body []byte)) {
	if op.Action == replica.Get {
		response, route := n.published.Read(&op, n.cfg.Clock)

		// The fence is checked after the read, because the node may have been fenced during the read.
		// The executor rejects a sender whose map is too old to show that the cluster is closed.
		if route == metrics.ReadLocal && n.Fenced() == nil && !op.Epoch.IsFencedBy(response.Epoch) {
			peer.Reply(reply, &response)
			return
		}
	}
	n.executors.Of(op.Partition).SubmitForwarded(op, reply)
}

// Snapshots implements peer.Handler.
func (n peerNode) Snapshots() peer.SnapshotReceiver { return n.snapshots.receiver }

// Capture implements peer.Handler.
func (n peerNode) Capture(request []byte, reply func(body []byte)) {
	n.workers.Go(func() { reply(n.captures.Handle(request)) })
}

// listWait is how long another node's request for a page of keys may wait for its turn. The other node retries
// afterwards, so the limit keeps abandoned requests from piling up.
const listWait = time.Second

// List implements peer.Handler.
func (n peerNode) List(q *listing.Query, partitions []partition.ID, done func(listing.Page, []partition.ID)) {
	n.background.Go(func() {
		ctx, cancel := context.WithTimeout(n.ctx, listWait)
		defer cancel()
		done(n.listReplicas(ctx, q, partitions))
	})
}

const (
	// maxPollBytes is roughly the largest reply to a poll.
	maxPollBytes = 4 << 20
	// pollCheckInterval is the shortest time between two checks for changes that a poll waits for. Under
	// load most changes are those of other partitions.
	pollCheckInterval = 2 * time.Millisecond
)

// Poll implements peer.Handler. With a poll, another node asks for the changes of the partitions that its clients
// watch. The reply is delayed until there are changes, or the poll's wait is over.
func (n peerNode) Poll(p *watch.Poll, done func(*watch.PollResult)) {
	n.history.MarkWatched()
	n.background.Go(func() {
		ctx, cancel := context.WithTimeout(n.ctx, min(p.Wait, pollInterval))
		defer cancel()
		done(n.awaitChanges(ctx, p))
	})
}

// awaitChanges waits for a change that the poll asks for, until the poll is hurried or ctx is done.
func (n *DataNode) awaitChanges(ctx context.Context, p *watch.Poll) *watch.PollResult {
	isOver := ctx.Err() != nil
	for isFirst := true; ; isFirst = false {
		changed := n.history.Changed() // this precedes the check, so that no change is missed

		// Building a result is costly, so after the first attempt it is done only for new changes or the final reply.
		if isFirst || isOver || n.hasChanges(p) {
			if r, isDue := p.Read(n.readChanges, maxPollBytes); isDue || isOver {
				return r
			}
		}

		wait.Sleep(ctx, pollCheckInterval) // if ctx is done, the next iteration returns the final reply
		select {
		case <-changed:
		case <-p.Hurried():
			isOver = true
		case <-ctx.Done():
			isOver = true
		}
	}
}

// hasChanges reports whether one of the poll's partitions has changed. It is much cheaper than changesOf.
func (n *DataNode) hasChanges(p *watch.Poll) bool {
	for i := range p.Partitions {
		if f := p.Unread(i); n.published.HasChanges(&f) {
			return true
		}
	}
	return false
}

// readChanges is the watch.ReadFunc for this node's replicas.
func (n *DataNode) readChanges(f watch.Followed, q history.Query) (watch.Batch, bool) {
	return n.published.Changes(f, q, n.cfg.Clock)
}
