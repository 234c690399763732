package cluster

import (
	"errors"
	"fmt"
	"sync"
	"time"

	"github.com/holdfast-io/holdfast/coordinator/protocol"
	"github.com/holdfast-io/holdfast/partition"
)

// ErrNotPrimary means that this incarnation of the node is not the partition's primary.
var ErrNotPrimary = errors.New("this node is not the partition's primary")

// proposeInterval is the time between two proposals of the same change, until the map shows
// another epoch.
const proposeInterval = 250 * time.Millisecond

// leaderships manages the partitions whose primary is this incarnation, as far as
// they have writes or learners. It proposes the changes that they need.
type leaderships struct {
	c    *Client
	wake chan struct{} // a partition may need a change, or be ready for its handover
	mu   struct {
		sync.Mutex
		active         map[partition.ID]*leadership
		lastSequences  map[partition.ID]uint64 // last issued sequences of ended leaderships
		takeover       TakeoverHook
		warnNoTakeover bool // a missing takeover hook must still be logged
	}
}

func (l *leaderships) init(c *Client) {
	l.c = c
	l.wake = make(chan struct{}, 1)
	l.mu.active = make(map[partition.ID]*leadership)
	l.mu.lastSequences = make(map[partition.ID]uint64)
	l.mu.warnNoTakeover = !c.config.NothingToCopy
}

func (l *leaderships) wakeUp() { signal(l.wake) }

// signal wakes the goroutine that reads from c, a channel with a buffer of one.
func signal(c chan<- struct{}) {
	select {
	case c <- struct{}{}:
	default:
	}
}

// handleMap updates the leaderships to a new map and removes those that have ended.
func (l *leaderships) handleMap(v *view) {
	l.mu.Lock()
	defer l.mu.Unlock()
	for id, lead := range l.mu.active {
		if _, placed := v.m.Partition(id); !placed || !lead.advance(l.c.partitions.partition(v, id)) {
			l.remove(id, lead)
		}
	}
}

// remove ends a leadership. The caller holds mu.
func (l *leaderships) remove(id partition.ID, lead *leadership) {
	l.mu.lastSequences[id] = lead.end()
	delete(l.mu.active, id)
}

// leadership returns the current leadership of a partition, and starts one if necessary.
// The error wraps ErrNotPrimary, ErrNotPlaced or ErrFenced.
func (l *leaderships) leadership(id partition.ID) (*leadership, error) {
	l.mu.Lock()
	defer l.mu.Unlock()
	v := l.c.current.Load() // load the map first: fenced is set before the map that causes it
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
	if !l.c.isSelf(p.primary) {
		return nil, fmt.Errorf("%v at epoch %d: %w", id, p.Epoch, ErrNotPrimary)
	}
	if lead == nil {
		lead = newLeadership(l.c, v, p, l.mu.lastSequences[id])
		l.mu.active[id] = lead
	}
	return lead, nil
}

// handleRequest handles a learner's request for a copy. If the copy is open and the learner
// does not know it yet, handleRequest returns its sequence and true.
func (l *leaderships) handleRequest(from protocol.NodeIncarnation, hint protocol.CopyHint) (sequence uint64, open bool) {
	lead, err := l.leadership(hint.Partition)
	if err != nil {
		return 0, false
	}
	sequence, open, ready := lead.handleRequest(time.Now(), from, hint)
	if ready {
		l.wakeUp()
	}
	return sequence, open
}

// run proposes the changes that the partitions need. It is idle while they need none. What writes and
// learners need replaces what a move needs.
func (l *leaderships) run() {
	defer l.endAll()
	for {
		newMap := l.c.notifier.changed()
		proposals, waits := l.c.moveProposals()
		for _, lead := range l.all() {
			if change, wanted := lead.wantedChange(); wanted {
				proposals = append(proposals, proposal{change: change, dropped: func() { lead.proposalDropped(&change) }})
			}
		}
		var again <-chan time.Time
		if waits || len(proposals) > 0 {
			l.c.proposals.add(proposals...)
			again = time.After(proposeInterval)
		}
		select {
		case <-l.c.ctx.Done():
			return
		case <-newMap:
		case <-l.wake:
		case <-again:
		}
		if !l.c.gather(l.wake) {
			return
		}
	}
}

func (l *leaderships) all() []*leadership {
	l.mu.Lock()
	defer l.mu.Unlock()
	out := make([]*leadership, 0, len(l.mu.active))
	for _, lead := range l.mu.active {
		out = append(out, lead)
	}
	return out
}

// endAll ends all leaderships, because the client was closed or fenced.
func (l *leaderships) endAll() {
	for _, lead := range l.all() {
		lead.end()
	}
}
