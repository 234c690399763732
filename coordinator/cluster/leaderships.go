package cluster

import (
	"context"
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

// leaderships manages the partitions whose primary is this incarnation, if they have writes or learners. It
// proposes the changes that they need.
type leaderships struct {
	c    *Client
	wake chan struct{} // a partition may need a change, or be ready for its handover
	mu   struct {
		sync.Mutex
		active         map[partition.ID]*leadership
		lastSequences  map[partition.ID]uint64 // the last sequences issued by leaderships that have ended
		takeover       TakeoverHook
		warnNoTakeover bool // a missing takeover hook must still be logged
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
	lead, err := l.leadership(hint.Partition)
	if err != nil || l.c.copies.isDropping(hint.Partition) {
		// A partition may start empty on a node that is still deleting its old data, which must not be copied.
		return noSequence, false
	}

	sequence, open, ready := lead.handleRequest(time.Now(), from, hint)
	if ready {
		l.wakeUp()
	}
	return sequence, open
}

// run proposes the changes that the partitions need. It is idle while they need none. A change for writes or
// learners takes precedence over one for a move.
func (l *leaderships) run() {
	defer l.endAll()
	for {
		newMap := l.c.maps.Changed()
		proposals, waits := l.c.moveProposals()
		for _, lead := range l.all() {
			if change, wanted := lead.wantedChange(); wanted {
				dropped := func() { lead.proposalDropped(&change) }
				proposals = append(proposals, mapclient.Proposal{Change: change, Dropped: dropped})
			}
		}

		var again <-chan time.Time
		if waits || len(proposals) > 0 {
			l.c.maps.Propose(proposals...)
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
	return slices.Collect(maps.Values(l.mu.active))
}

// endAll ends all leaderships, because the client was closed or fenced.
func (l *leaderships) endAll() {
	for _, lead := range l.all() {
		lead.end()
	}
}

// TakeoverHook brings the in-sync replicas of a partition to the state of this node: see
// Protocol.OnTakeover.
type TakeoverHook func(ctx context.Context, w *Write) error

// OnTakeover registers the hook that runs after this node has become a partition's primary,
// before its first Write. Write waits for the hook. There is one such hook: a second call
// replaces the first.
//
// The hook brings every target of w to this node's state: it replaces all data of the
// target below w.Sequence. The target rejects the data if Accept rejects w.Epoch. The hook
// calls w.MarkFailed for each target that fails, and returns nil when all others are done.
// If the hook returns an error, that Write fails, and the next Write calls the hook again.
//
// Without the hook, a read after a failover may return an older value than an earlier read.
// The old primary may have sent its last, unacknowledged writes to only some replicas, so
// one primary could return these writes while the next does not.
func (pr Protocol) OnTakeover(hook TakeoverHook) {
	l := &pr.c.leaderships
	l.mu.Lock()
	defer l.mu.Unlock()
	l.mu.takeover = hook
}

// takeoverHook returns the hook, or nil. It logs a missing hook once.
func (l *leaderships) takeoverHook() TakeoverHook {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.mu.takeover == nil && l.mu.warnNoTakeover {
		l.mu.warnNoTakeover = false
		l.c.log.Warn("no takeover hook: after a failover, reads may return older values than before; "+
			"register one with Protocol.OnTakeover", "node", l.c.config.NodeID)
	}
	return l.mu.takeover
}

// ensureTakenOver runs the takeover hook once in a leadership.
func (l *leadership) ensureTakenOver(ctx context.Context) error {
	if l.isTakenOver() {
		return nil
	}

	select {
	case l.takeoverLock <- struct{}{}:
		defer func() { <-l.takeoverLock }()
	case <-ctx.Done():
		return ctx.Err()
	}
	if l.isTakenOver() {
		return nil
	}

	if hook := l.c.leaderships.takeoverHook(); hook != nil {
		err := errNotStored
		for errors.Is(err, errNotStored) { // the hook runs again if a learner was promoted meanwhile
			_, err = l.write(ctx, true, hook)
		}
		if err != nil {
			return err
		}
	}

	l.mu.Lock()
	defer l.mu.Unlock()
	l.mu.takenOver = true
	return nil
}

func (l *leadership) isTakenOver() bool {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.mu.takenOver
}
