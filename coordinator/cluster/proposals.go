package cluster

import (
	"errors"
	"sync"
	"time"

	"github.com/holdfast-io/holdfast/coordinator/protocol"
	"github.com/holdfast-io/holdfast/partition"
	"github.com/holdfast-io/holdfast/transport"
)

// batchInterval limits how long an unanswered request delays the next one. Changes that are
// proposed meanwhile are sent together.
const batchInterval = 250 * time.Millisecond

// proposalQueue has the changes that wait to be sent, at most one for each partition.
type proposalQueue struct {
	wake chan struct{}
	mu   struct {
		sync.Mutex
		pending map[partition.ID]proposal
	}
}

// proposal is a change with a function that is called if it is never sent.
type proposal struct {
	change  partition.Change
	dropped func() // may be nil
}

func (p *proposal) drop() {
	if p.dropped != nil {
		p.dropped()
	}
}

func (p *proposalQueue) init() {
	p.wake = make(chan struct{}, 1)
	p.mu.pending = make(map[partition.ID]proposal)
}

// add queues proposals. Each one replaces and drops a queued proposal for the same partition.
func (p *proposalQueue) add(proposals ...proposal) {
	var replaced []proposal
	p.mu.Lock()
	for _, next := range proposals {
		if earlier, isQueued := p.mu.pending[next.change.Partition]; isQueued {
			replaced = append(replaced, earlier)
		}
		p.mu.pending[next.change.Partition] = next
	}
	p.mu.Unlock()
	dropAll(replaced)
	select {
	case p.wake <- struct{}{}:
	default:
	}
}

func (p *proposalQueue) take() []proposal {
	p.mu.Lock()
	defer p.mu.Unlock()
	var out []proposal
	for _, next := range p.mu.pending {
		out = append(out, next)
	}
	clear(p.mu.pending)
	return out
}

// Propose proposes a change to the coordinators. It returns at once. The proposal may be
// lost, so the caller repeats it until the map shows a higher epoch. The coordinators take
// this node as the Proposer, whatever the change says. Only the primary of a partition can
// add a learner to its in-sync replicas.
func (c *Client) Propose(change partition.Change) { c.ProposeNotify(change, nil) }

// ProposeNotify is Propose for callers that must know whether the coordinators may have
// received the change. It calls dropped once if the proposal was never sent, because no
// coordinator was connected or a later proposal for the partition replaced it. It never
// calls dropped if a coordinator may have received the proposal. dropped may run before
// ProposeNotify returns, and must not block.
func (c *Client) ProposeNotify(change partition.Change, dropped func()) {
	if change.Proposer == "" {
		change.Proposer = c.config.NodeID
	}
	c.proposals.add(proposal{change: change, dropped: dropped})
}

// sendProposals sends the queued proposals until the client is closed.
func (c *Client) sendProposals() {
	for {
		select {
		case <-c.ctx.Done():
			return
		case <-c.proposals.wake:
			c.sendWaiting()
		}
	}
}

// sendWaiting sends all queued proposals in one request, and returns when the next request
// may start. It drops proposals that it cannot send. A fenced client sends nothing.
func (c *Client) sendWaiting() {
	waiting := c.proposals.take()
	l := c.bestCoordinator()
	if l == nil || c.fenced.Load() != nil {
		dropAll(waiting)
		return
	}
	if len(waiting) == 0 {
		return
	}
	answered := make(chan struct{})
	c.sendTogether(l, waiting, func() { close(answered) })
	select {
	case <-answered:
	case <-time.After(batchInterval):
	case <-c.ctx.Done():
	}
}

func dropAll(proposals []proposal) {
	for i := range proposals {
		proposals[i].drop()
	}
}

// sendTogether sends proposals in one request and calls done when the request has ended.
func (c *Client) sendTogether(l *coordinator, proposals []proposal, done func()) {
	changes := make([]partition.Change, len(proposals))
	for i := range proposals {
		changes[i] = proposals[i].change
	}
	request := protocol.TimedRequest{Timeout: requestTimeout, Request: protocol.Encode(protocol.ProposeChanges{Changes: changes})}
	l.conn.Call(protocol.Encode(request), requestTimeout, func(raw []byte, err error) {
		defer done()
		if neverSent(err) {
			dropAll(proposals)
		}
		reply := protocol.Reply{Code: protocol.OK}
		if err == nil {
			reply, err = decodeReply(raw)
		}
		if err != nil || reply.Code != protocol.OK {
			c.log.Debug("changes not proposed", "partitions", len(changes), "reason", reply.Text, "err", err)
		}
	})
}

// neverSent reports whether an error of transport.Conn.Call means that no coordinator has
// seen the request.
func neverSent(err error) bool {
	return errors.Is(err, transport.ErrDown) || errors.Is(err, transport.ErrBacklog) || errors.Is(err, transport.ErrTooLarge)
}
