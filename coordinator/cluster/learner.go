package cluster

import (
	"time"

	"github.com/holdfast-io/holdfast/coordinator/core/protocol"
	"github.com/holdfast-io/holdfast/partition"
)

// learnerRetryMin and learnerRetryMax bound how long a learner receives no writes after failing one.
// Without this pause, a broken learner could delay every write.
const learnerRetryMin, learnerRetryMax = 250 * time.Millisecond, 10 * time.Second

// learner is the primary's view of a learner. leadership.mu guards the fields.
//
// A learner receives no writes until it requests a copy, because it may be down or not know
// its role yet. From then on, it receives every new write. The copy opens once all earlier
// writes have ended, which ensures that each acknowledged write is either in the primary's data
// when the copy starts, or was sent to the learner.
type learner struct {
	node *Node
	// copySequence identifies the copy. The learner gets all writes with this sequence or a
	// higher one. noSequence means that there is no copy, and that the learner gets no writes.
	copySequence uint64
	copyOpened   bool // all writes below copySequence have ended
	copyReady    bool // the learner has finished the copy
	maybeInSync  bool // the learner's promotion was proposed in this epoch, and may have been applied

	failures int       // the number of copies that were invalidated
	retryAt  time.Time // the primary ignores requests before this time
}

// receivesWrites reports whether the learner has requested a copy that is still valid, and is sent all new writes.
func (lr *learner) receivesWrites() bool { return lr.copySequence != noSequence }

// reset invalidates the copy. The learner starts another one with its next request.
func (lr *learner) reset(now time.Time) {
	const maxDoublings = 16 // keeps the shift from overflowing
	delay := learnerRetryMin << min(lr.failures, maxDoublings)
	lr.retryAt = now.Add(min(delay, learnerRetryMax))
	lr.failures++
	lr.copySequence = noSequence
	lr.copyOpened = false
	lr.copyReady = false
}

// learnerAction is what a primary must do after a learner's request.
type learnerAction uint8

const (
	noLearnerAction learnerAction = iota
	announceCopy                  // tell the learner that its copy is open
	promoteLearner                // propose the learner as an in-sync replica
)

// handleRequest handles a learner's request for a copy, or its report that the copy is finished. sequence identifies
// the copy if the action is announceCopy, and is noSequence otherwise.
func (l *leadership) handleRequest(
	now time.Time, from protocol.NodeIncarnation, hint protocol.CopyHint,
) (sequence uint64, action learnerAction) {
	l.mu.Lock()
	defer l.mu.Unlock()

	lr := l.mu.learners[from.Node]
	isKnownLearner := lr != nil && protocol.IncarnationOf(lr.node) == from
	isCurrentEpoch := !l.mu.ended && hint.Epoch == l.mu.p.Epoch
	if !isKnownLearner || !isCurrentEpoch || now.Before(lr.retryAt) {
		return noSequence, noLearnerAction
	}

	if !lr.receivesWrites() {
		lr.copySequence = l.nextSequence()
		if lr.copySequence == noSequence {
			return noSequence, noLearnerAction // the epoch has no sequences left, so the learner waits for the next
		}
		lr.copyOpened = l.endedBefore(lr.copySequence)
	}
	if !lr.copyOpened {
		return noSequence, noLearnerAction // openCopies tells the learner when the earlier writes have ended
	}

	if hint.Sequence != lr.copySequence { // the learner does not know of this copy yet
		return lr.copySequence, announceCopy
	}
	if hint.Kind == protocol.CopyFinished {
		lr.copyReady = true
	}
	if lr.copyReady {
		return noSequence, promoteLearner
	}
	return noSequence, noLearnerAction
}

// endedBefore reports whether all writes below a sequence have ended. The caller holds mu.
func (l *leadership) endedBefore(sequence uint64) bool {
	for w := range l.mu.open {
		if w.Sequence < sequence {
			return false
		}
	}
	return true
}

// openCopies opens the copies whose earlier writes have ended. It returns the hints to send
// to the learners. The caller holds mu.
func (l *leadership) openCopies() (out map[protocol.NodeIncarnation][]protocol.CopyHint) {
	for _, lr := range l.mu.learners {
		waitsToOpen := lr.receivesWrites() && !lr.copyOpened
		if !waitsToOpen || !l.endedBefore(lr.copySequence) {
			continue
		}
		lr.copyOpened = true
		if out == nil {
			out = make(map[protocol.NodeIncarnation][]protocol.CopyHint)
		}
		out[protocol.IncarnationOf(lr.node)] = []protocol.CopyHint{{
			Kind:      protocol.CopyOpened,
			Partition: l.id,
			Epoch:     l.mu.p.Epoch,
			Sequence:  lr.copySequence,
		}}
	}
	return out
}

// proposalDropped is called for a proposal that was never sent. Once all of this epoch's proposals to promote learners
// have been dropped, no learner can be in sync, so writes stop waiting for the removal of learners that failed.
func (l *leadership) proposalDropped(change *partition.Change) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.mu.ended || len(change.Promoted) == 0 || change.Epoch != l.mu.p.Epoch {
		return
	}

	l.mu.pendingPromotions--
	if l.mu.pendingPromotions > 0 {
		return
	}

	for id, lr := range l.mu.learners {
		lr.maybeInSync = false
		if l.mu.failedNodes[id] {
			delete(l.mu.failedNodes, id)
			lr.reset(time.Now())
		}
	}
	l.notify()
}
