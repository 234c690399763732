package peer

import (
	"bytes"
	"context"
	"errors"
	"maps"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/holdfast-io/holdfast/dataplane/internal/kv/listing"
	"github.com/holdfast-io/holdfast/dataplane/internal/kv/watch"
	"github.com/holdfast-io/holdfast/dataplane/internal/metrics"
	"github.com/holdfast-io/holdfast/dataplane/internal/replication/replica"
	"github.com/holdfast-io/holdfast/dataplane/internal/replication/routing"
	"github.com/holdfast-io/holdfast/dataplane/internal/replication/wire"
	"github.com/holdfast-io/holdfast/partition"
	"github.com/holdfast-io/holdfast/transport"
	"github.com/holdfast-io/holdfast/transport/certs"
	"github.com/holdfast-io/holdfast/transport/clusterclock"
)

// Links are the connections that this node dials: one of each class to every other node in the map.
// A node sends all messages and requests over its own links, acknowledgements included. Only the
// reply to a request uses the connection on which the request came, so two nodes never wait for
// each other to read. All methods are safe for concurrent use.
type Links struct {
	Config
	onChange func(node partition.NodeID, up bool)
	// sendBuffers limit the queues of all links of a class together.
	sendBuffers [lastClass + 1]*transport.SharedBuffer

	nodes atomic.Pointer[remotes] // the map is immutable

	mu      sync.Mutex // mu guards changes of nodes, and closed
	closed  bool
	closing sync.WaitGroup
}

type remotes map[partition.NodeID]*remote

// remote is another node with the links to its address.
type remote struct {
	node  partition.Node // the entry of the map when the links were dialed
	links [lastClass + 1]transport.Link

	// Links.mu guards these fields.
	incarnation partition.Incarnation // the node's latest incarnation in the map
	conn        transport.Conn        // the newest connection of the data link
	downSince   time.Time             // the data link went down at this time; zero while the link is up
}

// NewLinks returns an empty set of links, which SetMap fills. Links calls onChange when the data link to a
// node goes up or down. onChange must not block, and must not call Links.
func NewLinks(c Config, onChange func(node partition.NodeID, up bool)) *Links {
	l := &Links{Config: c, onChange: onChange}
	l.sendBuffers[Data] = transport.NewSharedBuffer(c.bufferBytes() / 2)
	// Large links share their values with logs and requests, so their queues take memory only while a peer stalls.
	l.sendBuffers[Large] = transport.NewSharedBuffer(4 * c.bufferBytes())
	l.nodes.Store(&remotes{})
	return l
}

// Get returns the link of a class to a node, or nil if the node is not in the map.
func (l *Links) Get(node partition.NodeID, c Class) transport.Link {
	if r := (*l.nodes.Load())[node]; r != nil {
		return r.links[c]
	}
	return nil
}

// Unreachable returns the nodes whose data link has been down for at least the given time, sorted.
func (l *Links) Unreachable(atLeast time.Duration) []partition.NodeID {
	l.mu.Lock()
	defer l.mu.Unlock()

	var out []partition.NodeID
	for id, r := range *l.nodes.Load() {
		if !r.downSince.IsZero() && time.Since(r.downSince) >= atLeast {
			out = append(out, id)
		}
	}
	slices.Sort(out)
	return out
}

// replyGrace is how long to wait for a response after the operation's deadline. The other node
// responds at the deadline, and the response takes time to arrive.
const replyGrace = 500 * time.Millisecond

// classOf returns the link of an operation. Entries must not wait behind a large request or reply.
func classOf(op *replica.Operation) Class {
	switch {
	case op.Action.EndsTransaction(): // operations that wait for a lock may have filled the other connections (X7)
		return Beacon
	case op.ValueSize() >= replica.LargeValue, replySize(op) > replica.LargeValue:
		return Large
	}
	return Data
}

// Forward sends an operation to another node. Forward calls done once, on any goroutine: with the
// response, or with what is known about the operation.
func (l *Links) Forward(to partition.NodeID, op *replica.Operation, done func(replica.Response, routing.Delivery)) {
	link := l.Get(to, classOf(op))
	remaining := op.Deadline.Sub(l.Now())
	if link == nil || remaining <= 0 || !link.Connected() { // retries must not encode a large part in vain
		done(replica.Response{}, routing.NeverSent)
		return
	}

	frame := frames.Get().(*[]byte)
	var detached []wire.DetachedValue
	*frame = wire.AppendOperationDetached((*frame)[:0], &detached, op, remaining)
	link.CallShared(*frame, Shared(detached), remaining+replyGrace, func(reply []byte, err error) {
		response, delivery := decodeResponse(reply, err)
		if errors.Is(err, transport.ErrBacklog) {
			l.Metrics.OperationsRejected[metrics.RejectedByLink].Inc()
		}
		done(response, delivery)
	})
	release(frame)
}

// decodeResponse returns the response in a reply. If there is none, the delivery says whether the other
// node may have logged the operation.
func decodeResponse(reply []byte, err error) (replica.Response, routing.Delivery) {
	switch {
	case errors.Is(err, transport.ErrBacklog): // one of the two nodes has too many bytes waiting
		return replica.Response{Outcome: replica.Overloaded}, routing.Replied
	case errors.Is(err, transport.ErrDown), errors.Is(err, transport.ErrTooLarge):
		return replica.Response{}, routing.NeverSent
	case err != nil:
		return replica.Response{}, routing.MaybeSent
	case len(reply) == 0: // the other node rejected the request, and did not log the operation
		return replica.Response{}, routing.NeverSent
	}

	decode := wire.DecodeResponse
	if len(reply) > transport.OwnedBodySize {
		decode = wire.DecodeResponseInPlace
	}
	response, err := decode(reply)
	if err != nil {
		return replica.Response{}, routing.MaybeSent
	}
	return response, routing.Replied
}

// Reply responds to a forwarded operation. reply must copy the body.
func Reply(reply func(body []byte), response *replica.Response) {
	frame := frames.Get().(*[]byte)
	*frame = wire.AppendResponse((*frame)[:0], response)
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

// frames recycles the buffers for operations and their responses.
var frames = sync.Pool{New: func() any { return new([]byte) }}

// keptFrame is the size of the largest buffer that is reused, in bytes.
const keptFrame = 1 << 20

func release(frame *[]byte) {
	if cap(*frame) <= keptFrame {
		frames.Put(frame)
	}
}

// List asks another node for a page of keys. It also returns the partitions that the page does not cover, which is all
// of them if there is no reply. It uses only half of the time until ctx's deadline, to leave time for another node.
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

// pollGrace is how long to wait for the reply to a poll after the poll's own time.
const pollGrace = time.Second

// Poll asks another node for changes. Poll calls done once, on any goroutine: with nil if there is no reply.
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
		if len(body) <= transport.OwnedBodySize {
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

// SetMap dials the nodes that are new in the map, and closes the links to nodes that are gone or whose address or store
// has changed. It does not block.
func (l *Links) SetMap(m *partition.Map) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.closed {
		return
	}

	old := maps.Clone(*l.nodes.Load())
	next := make(remotes, len(m.Nodes))
	for i := range m.Nodes {
		n := m.Nodes[i]
		if n.ID == l.Self.Node || n.PeerAddr == "" {
			continue
		}
		r := old[n.ID]
		if r == nil || r.node.Store != n.Store || r.node.PeerAddr != n.PeerAddr {
			next[n.ID] = l.dial(n)
			continue
		}
		r.retryIfRestarted(n.Incarnation())
		next[n.ID] = r
		delete(old, n.ID)
	}

	l.nodes.Store(&next)
	for id := range old {
		l.onChange(id, false)
	}
	l.closeInBackground(old)
}

// retryIfRestarted ends the pause before the next attempt to connect, if the node has restarted.
func (r *remote) retryIfRestarted(incarnation partition.Incarnation) {
	if !r.incarnation.SupersededBy(incarnation) {
		return
	}
	r.incarnation = incarnation
	for _, link := range r.links[Data:] {
		link.RetryNow()
	}
}

func (l *Links) dial(n partition.Node) *remote {
	r := &remote{node: n, incarnation: n.Incarnation(), downSince: time.Now()}
	for c := Data; c <= lastClass; c++ {
		options := transport.Options{
			Certificates:     l.Certificates,
			Logger:           l.Logger,
			MaxMessage:       maxFrame,
			SendBuffer:       sendBuffer,
			SharedSendBuffer: l.sendBuffers[c],
			Handshake: func() []byte {
				h := l.newHandshake()
				h.Class = c
				h.Target = n.ID
				h.TargetStore = n.Store
				if self, known := l.Cluster.Map().Node(l.Self.Node); known {
					h.Addr = self.PeerAddr
				}
				return h.append(nil)
			},
			Verify: func(theirs []byte, peer *certs.Peer) (any, error) {
				h, err := decodeHandshake(theirs)
				if err != nil {
					return nil, err
				}
				if err := peer.Check(certs.Node, string(h.Self.Node)); err != nil {
					return nil, err
				}
				return nil, verifyListener(&h, l.Cluster, &n)
			},
		}

		if c == Data {
			options.Handler = linkHandler{links: l, remote: r}
		}
		if c == Beacon {
			options.Clock = l.ClusterClock
			options.ClockOwner = func(any) (clusterclock.Server, bool) {
				return clusterclock.Server{ID: string(n.ID)}, l.Cluster.Map().ClusterVersion.HasClusterTime()
			}
		}
		r.links[c] = l.Network.Dial(n.PeerAddr, options)
	}
	return r
}

// closeInBackground closes links without waiting until their last bytes are sent.
func (l *Links) closeInBackground(gone remotes) {
	for _, r := range gone {
		for _, link := range r.links[Data:] {
			l.closing.Go(func() { _ = link.Close() }) // replicas resend messages that were lost
		}
	}
}

// Close closes all links, and waits for them.
func (l *Links) Close() {
	l.mu.Lock()
	l.closed = true
	l.closeInBackground(*l.nodes.Swap(&remotes{}))
	l.mu.Unlock()
	l.closing.Wait()
}

// linkHandler reports when the data link to a node goes up or down. Other nodes send no messages
// and no requests on links that this node dialed.
type linkHandler struct {
	links  *Links
	remote *remote
}

func (h linkHandler) Up(c transport.Conn) { h.links.setConnected(h.remote, c, true) }

func (h linkHandler) Down(c transport.Conn, _ error) { h.links.setConnected(h.remote, c, false) }

func (h linkHandler) Message(transport.Conn, []byte) {}

func (h linkHandler) Request(_ transport.Conn, _ []byte, reply func(body []byte)) { reply(nil) }

// setConnected records and reports the state of a data link, unless another link to the node has
// replaced that link. A closed connection does not count if the link has a newer one.
func (l *Links) setConnected(r *remote, c transport.Conn, up bool) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if (*l.nodes.Load())[r.node.ID] != r || (!up && r.conn != c) {
		return
	}

	r.conn = c
	r.downSince = time.Time{}
	if !up {
		r.downSince = time.Now()
	}
	l.onChange(r.node.ID, up)
}
