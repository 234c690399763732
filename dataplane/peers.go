package dataplane

import (
	"context"
	"time"

	"github.com/holdfast-io/holdfast/dataplane/internal/kv/listing"
	"github.com/holdfast-io/holdfast/dataplane/internal/kv/watch"
	"github.com/holdfast-io/holdfast/dataplane/internal/metrics"
	"github.com/holdfast-io/holdfast/dataplane/internal/replication/capture"
	"github.com/holdfast-io/holdfast/dataplane/internal/replication/peer"
	"github.com/holdfast-io/holdfast/dataplane/internal/replication/replica"
	"github.com/holdfast-io/holdfast/partition"
)

// peerHandler serves the other nodes. It implements peer.Handler. The listener rejects all handshakes until the
// executors run, so only Fenced is called before then.
type peerHandler struct {
	scope    *scope
	replicas *localReplicas
	router   *router
	captures *capture.Server
	redis    *redisPorts
	policy   *policyOffer
}

func (h *peerHandler) Fenced() error { return h.scope.fenced() }

func (h *peerHandler) Executor(group int) int { return h.replicas.executors.Index(group) }

func (h *peerHandler) Deliver(executor int, c peer.Class, messages []peer.Message, bytes int64) bool {
	return h.replicas.executors[executor].Deliver(c, messages, bytes)
}

// Operation implements peer.Handler. As for this node's own clients, a read bypasses the executor if possible.
func (h *peerHandler) Operation(op replica.Operation, reply func(body []byte)) {
	if op.Action == replica.Get {
		response, route := h.replicas.published.Read(&op, h.scope.now)

		// The fence is checked after the read, because the node may have been fenced during the read.
		// The executor rejects a sender whose map is too old to show that the cluster is closed.
		if route == metrics.ReadLocal && h.Fenced() == nil && !op.Epoch.IsFencedBy(response.Epoch) {
			response.OmitAbsence(op.WantsAbsence)
			peer.Reply(reply, &response)
			return
		}
	}
	h.replicas.executors.Of(op.Partition).SubmitForwarded(op, reply)
}

// listWait is how long another node's request for a page of keys may wait for its turn. The other node retries
// afterwards, so the limit keeps abandoned requests from piling up.
const listWait = time.Second

func (h *peerHandler) List(q *listing.Query, partitions []partition.ID, done func(listing.Page, []partition.ID)) {
	h.scope.background.Go(func() {
		ctx, cancel := context.WithTimeout(h.scope.ctx, listWait)
		defer cancel()
		done(h.router.listLocal(ctx, q, partitions))
	})
}

func (h *peerHandler) Poll(p *watch.Poll, done func(*watch.PollResult)) {
	h.replicas.history.MarkWatched()
	h.scope.background.Go(func() { done(h.replicas.changes.Await(h.scope.ctx, p)) })
}

func (h *peerHandler) Snapshots() peer.SnapshotReceiver { return h.replicas.snapshots.receiver }

func (h *peerHandler) Capture(request []byte, reply func(body []byte)) {
	h.scope.workers.Go(func() { reply(h.captures.Handle(request)) })
}

func (h *peerHandler) Script(request string) []byte {
	if !h.scope.isRunning() || !h.redis.isEnabled() {
		return nil
	}
	return h.redis.server.HandleScriptRequest(request)
}

func (h *peerHandler) Policy(request []byte) []byte { return h.policy.reply(request) }
