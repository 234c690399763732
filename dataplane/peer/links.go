package peer

import (
	"bytes"
	"context"
	"errors"
	"log/slog"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/holdfast-io/holdfast/dataplane/listing"
	"github.com/holdfast-io/holdfast/dataplane/metrics"
	"github.com/holdfast-io/holdfast/dataplane/replica"
	"github.com/holdfast-io/holdfast/dataplane/routing"
	"github.com/holdfast-io/holdfast/dataplane/watch"
	"github.com/holdfast-io/holdfast/dataplane/wire"
	"github.com/holdfast-io/holdfast/partition"
	"github.com/holdfast-io/holdfast/transport"
	"github.com/holdfast-io/holdfast/transport/certs"
)

// Config has what all connections of a node need.
type Config struct {
	Self    replica.Peer
	Cluster Cluster
	Network transport.Network
	// Certificates secure the connections with TLS, and belong to Self. Without them, the connections are plain TCP.
	Certificates *certs.Store
	Now          func() replica.Time
	Lease        time.Duration // is the longest lease for which this node gives promises (L2)
	Metrics      *metrics.Counters
	Logger       *slog.Logger
	HTTPResponse []byte // is what HTTP clients get at the peer address
}

// Links are the connections that this node dials: one of each class to every other node in the map.
// A node sends all messages and requests over its own links, acknowledgements included. Only the
// reply to a request takes the connection on which the request came. So two nodes never wait for
// each other to read. All methods are safe for concurrent use.
type Links struct {
	Config
	onChange func(node partition.NodeID, up bool)

	nodes atomic.Pointer[map[partition.NodeID]*remote] // the map is immutable

	mu      sync.Mutex // guards changes of nodes, and closed
	closed  bool
	closing sync.WaitGroup
}

// remote is another node with the links to its address.
type remote struct {
	node  partition.Node // is the entry of the map when the links were dialed
	links [lastClass + 1]transport.Link

	// Links.mu guards these fields.
	incarnation partition.Incarnation // is the latest in the map
	conn        transport.Conn        // is the newest connection of the data link
	downSince   time.Time             // the data link went down at this time; is zero while the link is up
}

// NewLinks returns links to no node: SetMap dials. Links calls onChange when the data link to a
// node goes up or down. onChange must not block, and must not call Links.
func NewLinks(c Config, onChange func(node partition.NodeID, up bool)) *Links {
	return &Links{Config: c, onChange: onChange}
}

// Get returns the link of a class to a node, or nil if the map does not have the node.
func (l *Links) Get(node partition.NodeID, c Class) transport.Link {
	nodes := l.nodes.Load()
	if nodes == nil {
		return nil
	}
	if r := (*nodes)[node]; r != nil {
		return r.links[c]
	}
	return nil
}

// Unreachable returns the nodes whose data link has been down for at least the given time, sorted.
func (l *Links) Unreachable(atLeast time.Duration) []partition.NodeID {
	nodes := l.nodes.Load()
	if nodes == nil {
		return nil
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	var out []partition.NodeID
	for id, r := range *nodes {
		if !r.downSince.IsZero() && time.Since(r.downSince) >= atLeast {
			out = append(out, id)
		}
	}
	slices.Sort(out)
	return out
}

// replyGrace is how long to wait for an answer after the operation's deadline. The other node
// answers at the deadline, and the answer takes time to arrive.
const replyGrace = 500 * time.Millisecond

// classOf returns the link of an operation. Entries must not wait behind a large request or reply.
func classOf(op *replica.Operation) Class {
	if wire.IsLarge(op.Value) || op.MaxValueSize > replica.LargeValue {
		return Large
	}
	return Data
}

// Forward sends an operation to another node. Forward calls done once, on any goroutine: with the
// answer, or with what is known about the operation.
func (l *Links) Forward(to partition.NodeID, op *replica.Operation, done func(replica.Answer, routing.Delivery)) {
	link := l.Get(to, classOf(op))
	remaining := op.Deadline.Sub(l.Now())
	if link == nil || remaining <= 0 {
		done(replica.Answer{}, routing.NeverSent)
		return
	}
	frame := frames.Get().(*[]byte)
	var detached []wire.DetachedValue
	*frame = wire.AppendOperationDetached((*frame)[:0], &detached, op, remaining)
	link.CallShared(*frame, Shared(detached), remaining+replyGrace, func(reply []byte, err error) {
		a, delivery := decodeAnswer(reply, err)
		if errors.Is(err, transport.ErrBacklog) {
			l.Metrics.OperationsRefused[metrics.RefusedByLink].Inc()
		}
		done(a, delivery)
	})
	release(frame)
}

// decodeAnswer returns the answer in a reply. If there is none, the delivery says whether the other
// node may have logged the operation.
func decodeAnswer(reply []byte, err error) (replica.Answer, routing.Delivery) {
	switch {
	case errors.Is(err, transport.ErrBacklog): // one of the two nodes has too many bytes waiting
		return replica.Answer{Outcome: replica.Overloaded}, routing.Replied
	case errors.Is(err, transport.ErrDown), errors.Is(err, transport.ErrTooLarge):
		return replica.Answer{}, routing.NeverSent
	case err != nil:
		return replica.Answer{}, routing.MaybeSent
	case len(reply) == 0: // the other node refused the request, and did not log the operation
		return replica.Answer{}, routing.NeverSent
	}
	a, err := wire.DecodeAnswer(reply)
	if err != nil {
		return replica.Answer{}, routing.MaybeSent
	}
	return a, routing.Replied
}

// Reply answers a forwarded operation. reply must copy the body.
func Reply(reply func(body []byte), a *replica.Answer) {
	frame := frames.Get().(*[]byte)
	*frame = wire.AppendAnswer((*frame)[:0], a)
	reply(*frame)
	release(frame)
}

// Shared returns the values that an encoding left out, for the transport. The transport writes the values
// at their place in the frame without a copy.
func Shared(detached []wire.DetachedValue) []transport.Shared {
	if len(detached) == 0 {
		return nil
	}
	out := make([]transport.Shared, len(detached))
	for i, d := range detached {
		out[i] = transport.Shared{Offset: d.Offset, Bytes: d.Value}
	}
	return out
}

// frames has buffers for operations and their answers.
var frames = sync.Pool{New: func() any { return new([]byte) }}

// keptFrame is the size of the largest buffer that is reused, in bytes.
const keptFrame = 1 << 20

func release(frame *[]byte) {
	if cap(*frame) <= keptFrame {
		frames.Put(frame)
	}
}

// List asks another node for a page of partitions. List also returns the partitions that the page lacks:
// all of them if there is no answer. List waits for half of the time until the end of ctx, so that there
// is time to ask another node.
func (l *Links) List(ctx context.Context, to partition.NodeID, q *listing.Query, partitions []partition.ID) (listing.Page, []partition.ID) {
	link := l.Get(to, Large)
	deadline, ok := ctx.Deadline()
	if link == nil || !ok {
		return listing.Page{}, partitions
	}
	type answer struct {
		page   listing.Page
		others []partition.ID
	}
	answers := make(chan answer, 1)
	link.Call(wire.AppendListRequest(nil, q, partitions), time.Until(deadline)/2, func(reply []byte, err error) {
		a := answer{others: partitions}
		if err == nil && len(reply) > 0 {
			if page, others, err := wire.DecodePage(bytes.Clone(reply)); err == nil {
				a = answer{page, others}
			}
		}
		answers <- a
	})
	select {
	case a := <-answers:
		return a.page, a.others
	case <-ctx.Done():
		return listing.Page{}, partitions
	}
}

// pollGrace is how long to wait for the answer to a poll after the poll's own time.
const pollGrace = time.Second

// Poll asks another node for changes. Poll calls done once, on any goroutine: with nil if there is no answer.
func (l *Links) Poll(to partition.NodeID, p *watch.Poll, done func(*watch.PollResult)) {
	link := l.Get(to, Large)
	if link == nil {
		done(nil)
		return
	}
	link.Call(wire.AppendPoll(nil, p), p.Wait+pollGrace, func(reply []byte, err error) {
		if err != nil || len(reply) == 0 {
			done(nil)
			return
		}
		r, err := wire.DecodePollResult(reply)
		if err != nil {
			r = nil
		}
		done(r)
	})
}
