package cluster

import (
	"errors"
	"fmt"
	"maps"
	"slices"
	"sync"
	"time"

	"github.com/holdfast-io/holdfast/coordinator/core/protocol"
	"github.com/holdfast-io/holdfast/coordinator/mapclient"
	"github.com/holdfast-io/holdfast/partition"
)

// ErrNotPrimary means that this incarnation of the node is not the partition's primary. If the partition
// has no primary at all, the error that wraps ErrNotPrimary explains why and what to do.
var ErrNotPrimary = errors.New("this node is not the partition's primary")

// proposeInterval is the time between two proposals of the same change, until the map shows
// another epoch.
const proposeInterval = 250 * time.Millisecond

// leaderships tracks the partitions whose primary is this process, and proposes the changes of configuration that they
// need. A partition's leadership is created on demand, for example by its first write or by a learner's request.
type leaderships struct {
	c    *Client
	wake chan struct{} // a partition may need a change, or be ready for its handover
	mu   struct {
		sync.Mutex
		active         map[partition.ID]*leadership
		lastSequences  map[partition.ID]uint64 // the last sequences issued by leaderships that have ended
		takeover       TakeoverHook            // nil unless the application has called OnTakeover
		warnNoTakeover bool                    // a missing takeover hook must still be logged
	}
}

func (l *leaderships) init(c *Client) {
	l.c = c
	l.wake = make(chan struct{}, 1)
	l.mu.active = make(map[partition.ID]*leadership)
	l.mu.lastSequences = make(map[partition.ID]uint64)
	l.mu.warnNoTakeover = !c.config.NothingToCopy && c.config.Storage == nil
}

func (l *leaderships) wakeUp() { signal(l.wake) }

// handleMap updates the leaderships to a new map and removes those that have ended.
func (l *leaderships) handleMap(v *view) {
	l.mu.Lock()
	defer l.mu.Unlock()
	for id, lead := range l.mu.active {
		if _, placed := v.m.Partition(id); !placed {
			l.remove(id, lead)
			continue
		}
		if !lead.advance(l.c.partitions.partition(v, id)) {
			l.remove(id, lead)
		}
	}
}

// remove ends a leadership, and remembers its last sequence so that no sequence is issued twice. The caller holds mu.
func (l *leaderships) remove(id partition.ID, lead *leadership) {
	l.mu.lastSequences[id] = lead.end()
	delete(l.mu.active, id)
}

// refresh brings a partition's leadership up to date with the newest map, and returns it. It ends a leadership that
// the map contradicts, and starts one if this process is the primary and has none. The error wraps ErrNotPrimary,
// ErrNotPlaced or ErrFenced.
func (l *leaderships) refresh(id partition.ID) (*leadership, error) {
	l.mu.Lock()
	defer l.mu.Unlock()

	// Load the map before checking Fenced, which is set before the map that causes it is published.
	v := l.c.current.Load()
	if err := l.c.Fenced(); err != nil {
		return nil, fmt.Errorf("%v: %w", id, err)
	}
	if _, placed := v.m.Partition(id); !placed {
		return nil, fmt.Errorf("%v: %w", id, ErrNotPlaced)
	}

	p := l.c.partitions.partition(v, id)
	lead := l.mu.active[id]
	if lead != nil && !lead.advance(p) { // the map is newer than the one that handleMap saw
		l.remove(id, lead)
		lead = nil
	}

	if p.primary == nil {
		return nil, l.c.explainNoPrimary(p)
	}
	if !l.c.isSelf(p.primary) {
		return nil, fmt.Errorf("%v at epoch %d: %w", id, p.Epoch, ErrNotPrimary)
	}
	if lead == nil {
		lead = newLeadership(l.c, p, l.mu.lastSequences[id])
		l.mu.active[id] = lead
	}
	return lead, nil
}

// handleRequest handles a learner's request for a copy. If the copy is open and the learner
// does not know this yet, handleRequest returns its sequence and true.
func (l *leaderships) handleRequest(from protocol.NodeIncarnation, hint protocol.CopyHint) (uint64, bool) {
	lead, err := l.refresh(hint.Partition)
	if err != nil {
		return noSequence, false // this node is not the primary, and the learner resends its request
	}
	if l.c.copies.isDropping(hint.Partition) {
		// A partition may start empty on a node that is still deleting its old data, which must not be copied.
		return noSequence, false
	}

	sequence, action := lead.handleRequest(time.Now(), from, hint)
	if action == promoteLearner {
		l.wakeUp()
	}
	return sequence, action == announceCopy
}

// run proposes the changes that the partitions need. It is idle while they need none. A change for writes or
// learners takes precedence over one for a move, because a later proposal for a partition replaces an earlier one.
func (l *leaderships) run() {
	defer l.endAll()
	for {
		newMap := l.c.maps.Changed() // subscribe before reading the map, so that no change is missed
		proposals, handoverWaits := l.c.moveProposals()
		proposals = append(proposals, l.prepareProposals()...)

		var resend <-chan time.Time
		if handoverWaits || len(proposals) > 0 {
			l.c.maps.Propose(proposals...)
			resend = time.After(proposeInterval)
		}

		select {
		case <-l.c.ctx.Done():
			return
		case <-newMap:
		case <-l.wake:
		case <-resend:
		}
		if !l.c.gather(l.wake) {
			return
		}
	}
}

// prepareProposals returns the changes that writes and learners need. The caller must propose them.
func (l *leaderships) prepareProposals() (proposals []mapclient.Proposal) {
	for _, lead := range l.all() {
		if change, wanted := lead.prepareProposal(); wanted {
			dropped := func() { lead.proposalDropped(&change) }
			proposals = append(proposals, mapclient.Proposal{Change: change, Dropped: dropped})
		}
	}
	return proposals
}

func (l *leaderships) all() []*leadership {
	l.mu.Lock()
	defer l.mu.Unlock()
	return slices.Collect(maps.Values(l.mu.active))
}

// endAll ends all leaderships, because the client was closed or fenced.
func (l *leaderships) endAll() {
	for _, lead := range l.all() {
		lead.end()
	}
}
