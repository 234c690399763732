package peer

import (
	"bytes"
	"context"
	"errors"
	"time"

	"github.com/holdfast-io/holdfast/dataplane/internal/kv/listing"
	"github.com/holdfast-io/holdfast/dataplane/internal/kv/watch"
	"github.com/holdfast-io/holdfast/dataplane/internal/replication/wire"
	"github.com/holdfast-io/holdfast/partition"
	"github.com/holdfast-io/holdfast/transport"
)

// List asks another node for a page of keys. It also returns the partitions that the page does not cover, which is all
// of them if there is no valid reply, or if ctx has no deadline. It uses only half of the time until that deadline, to
// leave time for another node.
func (l *Links) List(
	ctx context.Context, to partition.NodeID, q *listing.Query, partitions []partition.ID,
) (listing.Page, []partition.ID) {
	deadline, ok := ctx.Deadline()
	if !ok {
		return listing.Page{}, partitions
	}

	reply, err := l.Call(ctx, to, Large, wire.AppendListRequest(nil, q, partitions), time.Until(deadline)/2)
	if err != nil {
		return listing.Page{}, partitions
	}
	page, others, err := wire.DecodePage(reply)
	if err != nil {
		return listing.Page{}, partitions
	}
	return page, others
}

// pollGrace is how much longer than Poll.Wait a node waits for the reply to a poll.
const pollGrace = time.Second

// Poll asks another node for changes. Poll calls done once, on any goroutine: with nil if there is no reply.
func (l *Links) Poll(to partition.NodeID, p *watch.Poll, done func(*watch.PollResult)) {
	link := l.Get(to, Large)
	if link == nil {
		done(nil)
		return
	}

	link.Call(wire.AppendPoll(nil, p), p.Wait+pollGrace, func(reply []byte, callErr error) {
		if callErr != nil || len(reply) == 0 {
			done(nil)
			return
		}
		result, err := wire.DecodePollResult(reply)
		if err != nil {
			done(nil)
			return
		}
		done(result)
	})
}

// errRejected is the error of an empty reply.
var errRejected = errors.New("the node rejected the request")

// Call sends a request to another node, and waits for the reply, which the caller owns.
func (l *Links) Call(
	ctx context.Context, to partition.NodeID, c Class, request []byte, timeout time.Duration,
) ([]byte, error) {
	link := l.Get(to, c)
	if link == nil {
		return nil, transport.ErrDown
	}

	var reply []byte
	done := make(chan error, 1)
	link.Call(request, timeout, func(body []byte, err error) {
		reply = body
		if len(body) <= transport.OwnedBodySize { // the transport reuses such a buffer
			reply = bytes.Clone(body)
		}
		if err == nil && len(body) == 0 {
			err = errRejected
		}
		done <- err
	})

	select {
	case err := <-done:
		return reply, err
	case <-ctx.Done():
		return nil, context.Cause(ctx)
	}
}
