package redis

import (
	"math"
	"slices"
	"time"

	"github.com/holdfast-io/holdfast/dataplane/internal/api/request"
	"github.com/holdfast-io/holdfast/dataplane/internal/kv/entry"
	"github.com/holdfast-io/holdfast/dataplane/internal/kv/transaction"
	"github.com/holdfast-io/holdfast/dataplane/internal/replication/replica"
)

// A group accepts no more jobs once they have computed for maxGroupTime, or once those after the leader hold
// maxGroupBytes.
const (
	maxGroupTime  = 20 * time.Millisecond
	maxGroupBytes = 1 << 20
)

// uncommitted is the ETag of a copy that an earlier job of the group has changed. It differs from every ETag that a
// WATCH can have read, so an EXEC that watches the key fails.
var uncommitted = entry.ETag{Sequence: math.MaxUint64}

// A group is a batch of jobs that share one read and one commit. They run one after the other on the same local copies
// of the keys. A group is used once: if its commit may have been applied, the members end, and otherwise they are free
// to run again. A queuedGroup takes its jobs from a queue, and a mergedRun from one pipeline.
type group struct {
	leader         *attempt // the first job; its call and its memory serve the read and the write
	turn           *turn    // nil if the group relies on the checks of its commit alone
	copies         []*value // one copy for each distinct key
	byKey          map[string]*value
	members        []member
	mayHaveWritten bool // the write may be applied, and the members have not ended yet
}

// member is a job that has run on the copies.
type member struct {
	*attempt
	hasChanges bool
	chargeable []*value // the group's copies that the job has changed, if its caller has a write rate
}

func (g *group) addCopies(values []*value) {
	if g.byKey == nil {
		g.byKey = map[string]*value{}
	}
	for _, v := range values {
		g.copies = append(g.copies, v)
		g.byKey[string(v.key)] = v
	}
}

func (g *group) lacksCopies(a *attempt) bool {
	return slices.ContainsFunc(a.job.keys, func(key []byte) bool { return g.byKey[string(key)] == nil })
}

// evaluate runs a job on private copies, and merges its changes into the group's copies unless it fails or breaks the
// lock order. previous is the validity of the preceding job in its chain.
func (g *group) evaluate(a *attempt, limit timeLimit, previous validity) error {
	values, private := g.privateCopies(a.job.keys)
	if err := a.evaluate(values, limit); err != nil {
		return err
	}
	a.reply.Detach() // a short reply must not keep a large value, whose memory the job does not hold

	hasChanges := !a.reply.IsError() && slices.ContainsFunc(private, (*value).isChanged)
	a.speculation.judge(hasChanges, previous)
	m := member{attempt: a, hasChanges: hasChanges && a.speculation.validity == valid}
	if m.hasChanges {
		g.mergeChanges(&m, private)
	}
	g.members = append(g.members, m)
	return nil
}

// privateCopies is like newCopies, but fills each copy with the group's current state of its key.
func (g *group) privateCopies(keys [][]byte) (values, distinct []*value) {
	values, distinct = newCopies(keys)
	for _, v := range distinct {
		*v = *g.byKey[string(v.key)]
		if v.isChanged() {
			v.etag = uncommitted
		}
		// From here on, the flags show only one job's changes. mergeChanges adds those of earlier jobs again.
		v.hasNewData = false
		v.hasNewTTL = false
	}
	return values, distinct
}

// mergeChanges replaces the group's copies with those that a job has changed.
func (g *group) mergeChanges(m *member, private []*value) {
	for _, v := range private {
		if !v.isChanged() {
			continue
		}
		shared := g.byKey[string(v.key)]
		v.etag = shared.etag // the commit must check the ETag that was read
		v.hasNewData = v.hasNewData || shared.hasNewData
		v.hasNewTTL = v.hasNewTTL || shared.hasNewTTL
		*shared = *v
		if m.job.charge != nil {
			m.chargeable = append(m.chargeable, shared)
		}
	}
}

// commit writes back the changed copies. It returns errConflict if a key has changed since it was read.
func (g *group) commit() error {
	t := writeBack(g.copies)
	if len(t.Then) == 0 {
		return nil
	}

	// If one job sets a missing key and the next one deletes it, WAIT must still count a write.
	logsDelete := g.leader.job.hidesAbsence || len(g.members) > 1
	op, err := operationFor(t, logsDelete)
	if err != nil {
		return err
	}
	if g.turn != nil {
		op.Turn = replica.Turn{ID: g.turn.id, Ends: true}
	}
	g.chargeCallers()

	result, err := g.write(op)
	if err != nil {
		return err
	}
	if g.turn != nil {
		g.turn.keys = nil // the write has ended the turn
	}
	if result.FailedCheck != transaction.NoFailedCheck {
		g.mayHaveWritten = false
		g.noteContended(t.Checks[result.FailedCheck].Key)
		return errConflict
	}
	return nil
}

// write sends the group's operation. Unless that certainly fails, mayHaveWritten stays set until endMembers, so that a
// panic in between cannot make a job run twice.
func (g *group) write(op replica.Operation) (transaction.Result, error) {
	g.mayHaveWritten = true
	result, err := g.leader.write(op)
	g.mayHaveWritten = mayBeApplied(err)
	return result, err
}

// mayBeApplied reports whether a write has succeeded or has an unknown outcome. Either way, it must not run again.
func mayBeApplied(err error) bool {
	return err == nil || request.KindOf(err) == request.KindOutcomeUnknown
}

// noteContended makes the next jobs for a key begin with a turn.
func (g *group) noteContended(key []byte) {
	server := g.leader.server
	server.conflicts.note(key, server.backend.Now())
}

// endMembers ends the jobs that have run. err is either nil or an unknown outcome of the write.
func (g *group) endMembers(err error) {
	g.mayHaveWritten = false
	written := g.leader.written // the leader has sent the write, so it has recorded the durability for all
	for _, m := range g.members {
		m.written = notWritten
		switch {
		case err != nil && m.job.isRead(): // it may have seen changes that were never applied, but is safe to retry
			m.end(errEarlierFailure)
			continue
		case err != nil:
			m.written = inDoubt
		case m.hasChanges:
			m.written = written
		}
		m.end(err)
	}
}

// resetUnfinished discards the results of the members that have not ended. They may run again, unless a panic has
// interrupted the write.
func (g *group) resetUnfinished() {
	if g.mayHaveWritten {
		g.endMembers(request.ErrOutcomeUnknown)
	}

	for _, m := range g.members {
		if !m.isDone {
			m.reset()
		}
	}
	// The leader is no member if the group failed before it ran, but it may hold memory for the read.
	if !g.leader.isDone {
		g.leader.reset()
	}
}
