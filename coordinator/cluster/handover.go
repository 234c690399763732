package cluster

import (
	"fmt"
	"slices"
	"time"

	"github.com/holdfast-io/holdfast/coordinator/mapclient"
	"github.com/holdfast-io/holdfast/partition"
)

// maxHandoverPause limits how long a handover pauses new writes.
const maxHandoverPause = time.Second

// moveProposals returns the changes that moves require of a primary: handing over to a successor, and
// removing outgoing replicas. A write that is open during a handover has an unknown outcome, so the primary
// first gives its open writes up to maxHandoverPause to end. waits reports whether a handover is still
// waiting for them.
func (c *Client) moveProposals() (proposals []mapclient.Proposal, waits bool) {
	m := c.Map()
	for i := range m.Moves {
		change, wanted := c.changeForMove(m, &m.Moves[i])
		if !wanted {
			continue
		}

		isHandover := change.Primary != c.config.NodeID
		if isHandover && !c.leaderships.prepareHandover(time.Now(), change.Partition) {
			waits = true
			continue
		}
		proposals = append(proposals, mapclient.Proposal{Change: change})
	}
	return proposals, waits
}

// changeForMove returns the change with which this node, as the primary, advances a move: a handover to the
// successor, or the removal of the outgoing replica.
func (c *Client) changeForMove(m *partition.Map, move *partition.Move) (change partition.Change, wanted bool) {
	p, placed := m.Partition(move.Partition)
	if !placed || p.Primary != c.config.NodeID || !c.namesSelf(m) {
		return change, false
	}

	change = partition.Change{
		Partition: p.ID,
		Epoch:     p.Epoch,
		Primary:   p.Primary,
		Replicas:  p.Replicas,
		Proposer:  c.config.NodeID,
	}
	if successor := partition.Successor(move, p); successor != "" {
		change.Primary = successor
		change.Reason = fmt.Sprintf("hands over to %s", successor)
		return change, true
	}

	outgoing := partition.OutgoingReplica(move, p)
	if outgoing == "" {
		return partition.Change{}, false
	}
	isOutgoing := func(r partition.Replica) bool { return r.Node == outgoing }
	change.Replicas = slices.DeleteFunc(slices.Clone(p.Replicas), isOutgoing)
	change.Reason = fmt.Sprintf("the replica on %s moves away", outgoing)
	return change, true
}

// prepareHandover pauses a partition's new writes, and reports whether it can be handed over now: no write is open,
// or the pause is over.
func (l *leaderships) prepareHandover(now time.Time, id partition.ID) bool {
	lead, err := l.refresh(id)
	if err != nil {
		return true // without a leadership, there are no writes to wait for
	}
	return lead.prepareHandover(now)
}

// prepareHandover is leaderships.prepareHandover for a partition whose primary is this node.
func (l *leadership) prepareHandover(now time.Time) bool {
	l.mu.Lock()
	defer l.mu.Unlock()

	if !l.hasPausedInEpoch() { // a handover pauses writes at most once per epoch
		l.mu.pausedEpoch = l.mu.p.Epoch
		l.mu.pauseEnds = now.Add(maxHandoverPause)
	}
	return len(l.mu.open) == 0 || !now.Before(l.mu.pauseEnds)
}

// hasPausedInEpoch reports whether a pause of new writes has begun in the current epoch. The caller holds mu.
func (l *leadership) hasPausedInEpoch() bool { return l.mu.pausedEpoch == l.mu.p.Epoch }

// pauseRemaining returns how long new writes must still wait for a handover. The result is zero or negative if they
// need not wait. The caller holds mu.
func (l *leadership) pauseRemaining(now time.Time) time.Duration {
	if !l.hasPausedInEpoch() {
		return 0
	}
	return l.mu.pauseEnds.Sub(now)
}
