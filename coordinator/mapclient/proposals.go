package mapclient

import (
	"errors"
	"maps"
	"slices"
	"sync"
	"time"

	"github.com/holdfast-io/holdfast/coordinator/core/protocol"
	"github.com/holdfast-io/holdfast/partition"
	"github.com/holdfast-io/holdfast/transport"
)

// batchInterval limits how long an unanswered request delays the next one. Changes that are
// proposed meanwhile are sent together.
const batchInterval = 250 * time.Millisecond

// timePerChange extends batchInterval for each change of the unanswered request. Otherwise the retries of thousands of
// changes arrive faster than a busy coordinator decodes them, and heartbeats wait behind them.
const timePerChange = 500 * time.Microsecond

// proposalQueue holds the changes that are waiting to be sent, at most one per partition.
type proposalQueue struct {
	wake chan struct{}
	mu   struct {
		sync.Mutex
		pending map[partition.ID]Proposal
	}
}

// Proposal is a change of a partition that a node proposes.
type Proposal struct {
	Change partition.Change
	// Dropped, if set, is called once if the proposal was never sent, because no coordinator was connected or a
	// later proposal for the partition replaced it. It is never called if a coordinator may have received the
	// proposal. Dropped may run before Propose returns, and must not block.
	Dropped func()
}

func (p *proposalQueue) init() {
	p.wake = make(chan struct{}, 1)
	p.mu.pending = make(map[partition.ID]Proposal)
}

// add queues proposals. Each one replaces and drops a queued proposal for the same partition.
func (p *proposalQueue) add(proposals ...Proposal) {
	var replaced []Proposal
	p.mu.Lock()
	for _, next := range proposals {
		if earlier, isQueued := p.mu.pending[next.Change.Partition]; isQueued {
			replaced = append(replaced, earlier)
		}
		p.mu.pending[next.Change.Partition] = next
	}
	p.mu.Unlock()

	dropAll(replaced)
	signal(p.wake)
}

// take empties the queue, and returns its proposals in no particular order.
func (p *proposalQueue) take() []Proposal {
	p.mu.Lock()
	defer p.mu.Unlock()
	out := slices.Collect(maps.Values(p.mu.pending))
	clear(p.mu.pending)
	return out
}

// Propose sends proposals to the coordinators, in one request. It returns at once. A proposal may be lost, so the
// caller resends it until the map shows a higher epoch. The coordinators treat this node as the Proposer regardless
// of that field. Only the primary of a partition can add a learner to the in-sync replicas.
func (c *Client) Propose(proposals ...Proposal) { c.proposals.add(proposals...) }

// ProposeNotify is Propose for one change. See Proposal.Dropped for when it calls dropped.
func (c *Client) ProposeNotify(change partition.Change, dropped func()) {
	c.Propose(Proposal{Change: change, Dropped: dropped})
}

// sendProposals sends the queued proposals until the client is closed.
func (c *Client) sendProposals() {
	for c.ctx.Err() == nil {
		select {
		case <-c.ctx.Done():
		case <-c.proposals.wake:
			c.sendPending()
		}
	}
}

// sendPending sends all pending proposals in one request, and returns when the next request may start. It drops them
// if no coordinator is connected, or if the process is fenced and therefore must not act as its node.
func (c *Client) sendPending() {
	pending := c.proposals.take()
	link := c.BestCoordinator()
	if link == nil || c.acceptance.fenced.Load() != nil {
		dropAll(pending)
		return
	}
	if len(pending) == 0 {
		return
	}

	ended := c.sendTogether(link, pending)
	maxWait := batchInterval + time.Duration(len(pending))*timePerChange
	c.pause(maxWait, ended)
}

// dropAll tells the proposers that their proposals were never sent.
func dropAll(proposals []Proposal) {
	for i := range proposals {
		if dropped := proposals[i].Dropped; dropped != nil {
			dropped()
		}
	}
}

// sendTogether sends proposals in one request. It closes the returned channel when the request has ended.
func (c *Client) sendTogether(link transport.Link, proposals []Proposal) <-chan struct{} {
	ended := make(chan struct{})
	changes := make([]partition.Change, len(proposals))
	for i := range proposals {
		changes[i] = proposals[i].Change
		changes[i].Proposer = c.config.NodeID
	}

	Request(link, protocol.ProposeChanges{Changes: changes}, func(reply protocol.Reply, err error) {
		defer close(ended)
		if neverSent(err) {
			dropAll(proposals)
		}
		if err != nil || reply.Code != protocol.OK {
			c.log.Debug("changes not proposed", "partitions", len(changes), "reason", reply.Text, "err", err)
		}
	})
	return ended
}

// neverSent reports whether an error of transport.Conn.Call means that no coordinator has
// seen the request.
func neverSent(err error) bool {
	return errors.Is(err, transport.ErrDown) ||
		errors.Is(err, transport.ErrBacklog) ||
		errors.Is(err, transport.ErrTooLarge)
}
