package redis

import (
	"errors"
	"math"
	"time"

	"github.com/holdfast-io/holdfast/dataplane/internal/api/request"
	"github.com/holdfast-io/holdfast/dataplane/internal/kv/entry"
	"github.com/holdfast-io/holdfast/dataplane/internal/kv/transaction"
	"github.com/holdfast-io/holdfast/dataplane/internal/replication/replica"
)

// A group takes no more jobs when they have computed for maxGroupTime, or when those after the leader hold
// maxGroupBytes.
const (
	maxGroupTime  = 20 * time.Millisecond
	maxGroupBytes = 1 << 20
)

// uncommitted is the ETag of a copy that an earlier job of the group has changed. No WATCH has read it.
var uncommitted = entry.ETag{Sequence: math.MaxUint64}

// group has jobs for the same keys that share one read and one commit. They run one after the other on the same
// copies. Only the leader can fail alone: after an error, any other job waits for the next group.
type group struct {
	leader  *job // the first job; its call and its memory serve the read and the write
	keys    keySet
	chains  []*chain // the leader's chain is the first
	isAlone bool     // only the leader runs

	// These fields belong to the current attempt.
	copies    []*value // each key once
	members   []member
	isWriting bool // the write has no result yet
}

// member is a job that has run on the copies.
type member struct {
	*job
	hasChanges bool
}

// run ends the leader and any number of the other jobs, in their order.
func (g *group) run() {
	j := g.leader
	if j.blind != nil && len(g.chains[0].jobs) == 1 && !j.server.queues.hasWaiting(g.keys) { // jobs for the same keys are faster as a group
		j.blind.run(j)
	}
	for conflicts := 0; !j.isDone; {
		err := g.attempt(j.needsTurn(conflicts))
		kind := request.KindOf(err)
		switch {
		case err == nil, kind == request.KindOutcomeUnknown:
			g.endMembers(err)
		case errors.Is(err, errConflict) && j.call.TimeLeft() > 0:
			conflicts++
		case len(g.members) > 1 && (kind == request.KindDiskFull || errors.Is(err, errTooLarge)):
			g.isAlone = true // another job may have caused the error
		default:
			j.end(err)
		}
		g.abandon()
	}
}

// attempt reads the keys, runs the jobs, and writes what they have changed. It returns errConflict if another client
// has changed a key meanwhile.
func (g *group) attempt(needsTurn bool) error {
	j := g.leader
	j.held = 0
	_, g.copies = newCopies(j.keys)
	defer j.cancelTurn()
	if needsTurn {
		if err := j.takeTurn(g.copies); err != nil {
			return err
		}
	}
	g.takeWaiting()
	if err := j.load(g.copies); err != nil {
		return err
	}
	if err := g.evaluateAll(); err != nil {
		return err
	}
	return g.commit()
}

// takeWaiting must come before the read: if nothing is written, the jobs take effect at the read. No job may run after
// its deadline. Nor does a job join a leader that is about to time out, which would leave its outcome unknown.
func (g *group) takeWaiting() {
	earliest := g.chains[0].deadline
	latest := earliest.Add(time.Until(earliest))
	taken := g.leader.server.queues.take(g.keys, func(c *chain) bool { return !c.deadline.Before(earliest) && !c.deadline.After(latest) })
	g.chains = append(g.chains, taken...)
}

// evaluateAll runs jobs until the group is full. It returns only an error of the leader.
func (g *group) evaluateAll() error {
	began := time.Now()
	if err := g.evaluate(g.leader); err != nil || g.isAlone {
		return err
	}
	held := 0
	for _, c := range g.chains {
		for _, j := range c.jobs {
			if j == g.leader {
				continue
			}
			if held >= maxGroupBytes || time.Since(began) >= maxGroupTime || !g.tryFollower(j) {
				return nil
			}
			held += j.held
		}
	}
	return nil
}

// tryFollower runs a job after the leader, within the leader's time, and without waiting for memory.
func (g *group) tryFollower(j *job) bool {
	own := j.call
	j.call = g.leader.call
	j.mustNotWait = true
	defer func() {
		j.call = own
		j.mustNotWait = false
	}()
	err := g.evaluate(j)
	if err != nil {
		j.reset()
	}
	return err == nil
}

// evaluate runs a job on copies of the copies, and keeps its changes unless it fails.
func (g *group) evaluate(j *job) error {
	private := make(map[string]*value, len(g.copies))
	for _, shared := range g.copies {
		v := *shared
		if v.isChanged() {
			v.etag = uncommitted
		}
		v.hasNewData = false
		v.hasNewTTL = false
		private[string(v.key)] = &v
	}
	values := make([]*value, len(j.keys))
	for i, key := range j.keys {
		values[i] = private[string(key)]
	}
	if err := j.evaluate(values); err != nil {
		return err
	}
	j.reply.Detach() // a short reply must not keep a large value, whose memory the job does not hold
	m := member{job: j}
	for _, shared := range g.copies {
		if v := private[string(shared.key)]; v.isChanged() && !j.reply.IsError() {
			m.hasChanges = true
			v.etag = shared.etag
			v.hasNewData = v.hasNewData || shared.hasNewData
			v.hasNewTTL = v.hasNewTTL || shared.hasNewTTL
			*shared = *v
		}
	}
	g.members = append(g.members, m)
	return nil
}

func (g *group) commit() error {
	j := g.leader
	t := writeBack(g.copies)
	if len(t.Then) == 0 {
		return nil
	}
	// If one job sets a missing key and the next one deletes it, WAIT must still count a write.
	op, err := operationFor(t, j.hidesAbsence || len(g.members) > 1)
	if err != nil {
		return err
	}
	if j.turn != nil {
		op.Turn = replica.Turn{ID: j.turn.id, Step: replica.EndTurn}
	}
	g.isWriting = true
	result, err := j.resultOf(&op, j.do(op))
	g.isWriting = false
	if err != nil {
		return err
	}
	j.turn = nil
	if result.FailedCheck != transaction.NoFailedCheck {
		j.server.conflicts.note(t.Checks[result.FailedCheck].Key, j.server.backend.Now())
		return errConflict
	}
	return nil
}

// endMembers ends the jobs that have run. err is nil, or says that the outcome of the write is unknown.
func (g *group) endMembers(err error) {
	written := g.leader.written
	for _, m := range g.members {
		m.written = notWritten
		switch {
		case err != nil && m.isRead():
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

// abandon forgets an attempt. Its jobs may run again, unless they are done or a panic has interrupted the write.
func (g *group) abandon() {
	if g.isWriting {
		g.endMembers(request.ErrOutcomeUnknown)
	}
	for _, m := range g.members {
		if !m.isDone {
			m.reset()
		}
	}
	g.members = nil
}
