package peer

import (
	"testing"
	"testing/synctest"
	"time"

	"golang.org/x/sync/semaphore"

	"github.com/holdfast-io/holdfast/dataplane/internal/kv/listing"
	"github.com/holdfast-io/holdfast/dataplane/internal/metrics"
	"github.com/holdfast-io/holdfast/dataplane/internal/replication/replica"
	"github.com/holdfast-io/holdfast/dataplane/internal/replication/wire"
	"github.com/holdfast-io/holdfast/partition"
)

// slowNode leaves it to the test to reply.
type slowNode struct {
	Handler
	pending chan func()
}

func (n slowNode) Operation(_ replica.Operation, reply func([]byte)) {
	n.pending <- func() { reply(nil) }
}

func (n slowNode) List(_ *listing.Query, _ []partition.ID, done func(listing.Page, []partition.ID)) {
	n.pending <- func() { done(listing.Page{}, nil) }
}

func TestLargeRepliesOfAllNodesShareMemory(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		node := slowNode{pending: make(chan func(), 10)}
		h := &inboundHandler{node: node, replies: newReplyMemory(2 * MaxValue)}
		h.Now = readClock
		h.Metrics = metrics.NewCounters(metrics.NewRegistry(nil), replica.MessageKindNames())
		defer h.replies.close()

		session := func() *Session { return &Session{partitions: 1, replies: semaphore.NewWeighted(MaxValue)} }
		get := func(s *Session, size int) <-chan replica.Outcome {
			outcome := make(chan replica.Outcome, 1)
			op := replica.Operation{Action: replica.Get, Key: []byte("k"), MaxValueSize: size}
			h.serveOperation(s, wire.AppendOperation(nil, &op, time.Minute), func(body []byte) {
				a, _ := decodeResponse(body, nil)
				outcome <- a.Outcome
			})
			return outcome
		}

		wantPending := func(when string, want int) {
			t.Helper()
			synctest.Wait()
			if got := len(node.pending); got != want {
				t.Fatalf("%s: the node has %d requests, want %d", when, got, want)
			}
		}

		first := session()
		get(first, MaxValue)
		wantPending("first read", 1)
		if got := <-get(first, MaxValue); got != replica.Overloaded {
			t.Errorf("read beyond the share of one node: got outcome %d, want Overloaded", got)
		}

		get(session(), MaxValue)
		wantPending("read of another node", 2)
		q := &listing.Query{Limit: 1, Values: true, MaxBytes: 1 << 20}
		h.serveList(session(), wire.AppendListRequest(nil, q, []partition.ID{0}), func([]byte) {})
		wantPending("list without memory", 2)

		get(first, replica.LargeValue)
		wantPending("small read", 3)
		(<-node.pending)()
		wantPending("list after a reply", 3)
	})
}
