package redis

import (
	"errors"
	"maps"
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

// maxGroupKeys limits a group of jobs with different keys. Each key beyond the leader's costs a message for its turn.
const maxGroupKeys = 128

// uncommitted is the ETag of a copy that an earlier job of the group has changed. It differs from every ETag that a
// WATCH can have read, so an EXEC that watches the key fails.
var uncommitted = entry.ETag{Sequence: math.MaxUint64}

// A group is a batch of jobs from the same queue that share one read and one commit. They run one after the other on
// the same local copies of the keys. Only the leader can fail on its own: any other job that meets an error waits for
// the next group. For contended keys, the leader takes a turn, during which the primaries delay other writes of them.
//
// Jobs join a group in chains. A chain is a sequence of jobs from one connection that use the same keys.
//
// An attempt takes the turn if it needs one, gathers waiting chains, reads the keys, evaluates the jobs, and commits.
// If the commit may have been applied, the members end. Otherwise the chains return to the queue, and the leader
// retries or fails.
type group struct {
	leader       *job // the first job; its call and its memory serve the read and the write
	isAlone      bool // only the leader runs
	maxExtraKeys int  // how many keys the group may use in addition to the leader's

	// These fields belong to the current attempt, and endAttempt clears them.
	chains         []*chain // the first is the leader's, which is kept across attempts
	copies         []*value // one copy for each distinct key
	byKey          map[string]*value
	extraKeys      int // how many keys the group has asked for in addition to the leader's
	members        []member
	mayHaveWritten bool // the write may be applied, and the members have not ended yet
}

// member is a job that has run on the copies.
type member struct {
	*job
	hasChanges bool
	chargeable []*value // the group's copies that the job has changed, if its caller has a write rate
}

// run completes the leader and any number of the other jobs, in order. It returns early, with the leader unfinished,
// if a conflict shows that the leader belongs in another queue.
func (g *group) run() {
	leader := g.leader
	if leader.overlapsMSet { // overlapping MSETs read nothing, so they need no copies: see mset.go
		g.runMSets()
		return
	}

	// A blind write, which depends on no old value, can skip the read. That pays off only when no other job wants the
	// same keys, because competing jobs are faster when they share a commit.
	leaderChain := g.chains[0]
	if leader.blind != nil && len(leaderChain.jobs) == 1 && !leader.server.queues.hasWaiting(leaderChain.queue) {
		leader.blind.run(leader)
	}

	// The jobs in the queue of a shared key have only that key in common, so the group needs room for their other keys.
	if leaderChain.sharedKey != nil {
		g.maxExtraKeys = maxGroupKeys - len(leader.keys)
	}
	g.makeAttempts()
}

// makeAttempts repeats attempts until the leader is done, or has moved to another queue.
func (g *group) makeAttempts() {
	leader := g.leader
	leaderChain := g.chains[0]
	lostAttempts := 0
	for !leader.isDone {
		needsTurn := g.maxExtraKeys > 0 || leader.needsTurn(lostAttempts)
		err := g.attempt(needsTurn)
		switch {
		case mayBeApplied(err):
			g.endMembers(err)
		case leader.call.TimeLeft() <= 0:
			leader.end(err)
		case errors.Is(err, errConflict):
			if hasMoved := leaderChain.chooseQueue(); hasMoved {
				return
			}
			lostAttempts++
		default:
			g.shrinkOrFail(err)
		}
		g.endAttempt()
	}
}

// mayBeApplied reports whether a write has succeeded or has an unknown outcome. Either way, it must not run again.
func mayBeApplied(err error) bool {
	return err == nil || request.KindOf(err) == request.KindOutcomeUnknown
}

// shrinkOrFail prepares a smaller attempt if other jobs may have caused an error, and otherwise fails the leader.
func (g *group) shrinkOrFail(err error) {
	dependsOnSize := request.KindOf(err) == request.KindDiskFull || errors.Is(err, errTooLarge)
	switch {
	case g.extraKeys > 0:
		// The values of the extra keys may be too large, or one of their partitions may have rejected the write.
		g.maxExtraKeys = g.extraKeys / 4
	case len(g.members) > 1 && dependsOnSize:
		g.isAlone = true
	default:
		g.leader.end(err)
	}
}

// attempt reads the keys, runs the jobs, and writes what they have changed. It returns errConflict if another client
// has changed a key meanwhile.
func (g *group) attempt(needsTurn bool) error {
	leader := g.leader
	_, own := newCopies(leader.keys)
	g.addCopies(own)

	defer leader.cancelTurn()
	if needsTurn {
		if err := leader.takeTurn(own); err != nil {
			return err
		}
	}
	if !g.isAlone {
		g.gather()
	}

	toRead := leader.excludeWriteOnly(g.copies)
	if err := leader.load(toRead); err != nil {
		return err
	}
	if err := g.evaluateAll(); err != nil {
		return err
	}
	return g.commit()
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

// gather takes waiting chains from the queue, and adds their keys to the turn. It must precede the read, because the
// jobs take effect at the read if nothing is written.
func (g *group) gather() {
	leaderChain := g.chains[0]
	mayJoin := leaderChain.admission()
	wanted := map[string]*value{}
	tryJoin := func(c *chain) bool {
		if !mayJoin(c) {
			return false
		}
		if c.keys == leaderChain.keys {
			return true
		}
		return g.tryAddKeys(wanted, c.jobs[0].keys)
	}
	taken := g.leader.server.queues.take(leaderChain.queue, tryJoin)

	g.chains = append(g.chains, taken...)
	if len(wanted) > 0 {
		g.extraKeys = len(wanted)
		granted := g.leader.extendTurn(slices.Collect(maps.Values(wanted)))
		g.addCopies(granted)
	}
}

// tryAddKeys adds to wanted an empty copy of each key that the group lacks. It adds nothing and returns false if the
// keys are too many, or cannot be part of a turn.
func (g *group) tryAddKeys(wanted map[string]*value, keys [][]byte) bool {
	isKnown := func(key []byte) bool { return g.byKey[string(key)] != nil || wanted[string(key)] != nil }
	_, missing := newCopies(slices.DeleteFunc(slices.Clone(keys), isKnown))
	if len(wanted)+len(missing) > g.maxExtraKeys || !g.leader.server.requests.MayTryTurn(keys) {
		return false
	}

	for _, v := range missing {
		wanted[string(v.key)] = v
	}
	return true
}

// evaluateAll runs the leader and then the other jobs. Only the leader's error is returned.
func (g *group) evaluateAll() error {
	began := time.Now()
	if err := g.evaluate(g.leader, g.leader.ownTime(), valid); err != nil {
		return err
	}
	if !g.isAlone {
		g.evaluateFollowers(began)
	}
	return nil
}

// evaluateFollowers runs jobs until one fails or the group is full. It skips chains with a key outside the turn.
func (g *group) evaluateFollowers(began time.Time) {
	held := 0
	for _, c := range g.chains {
		if g.lacksCopies(c.jobs[0]) {
			continue
		}

		previous := valid
		for _, j := range c.jobs {
			if j == g.leader {
				previous = j.validity
				continue
			}
			if previous == discarded { // the rest of the chain must not overtake a job that will run again
				break
			}
			if held >= maxGroupBytes || time.Since(began) >= maxGroupTime {
				return
			}

			if err := g.evaluate(j, g.leader.followerTime(), previous); err != nil {
				j.reset() // the job runs again in a later group
				return
			}
			held += j.memory.held
			previous = j.validity
		}
	}
}

func (g *group) lacksCopies(j *job) bool {
	return slices.ContainsFunc(j.keys, func(key []byte) bool { return g.byKey[string(key)] == nil })
}

// evaluate runs a job on private copies, and merges its changes into the group's copies unless it fails or breaks the
// lock order. previous is the validity of the preceding job in its chain.
func (g *group) evaluate(j *job, limit timeLimit, previous validity) error {
	values, private := g.privateCopies(j.keys)
	if err := j.evaluate(values, limit); err != nil {
		return err
	}
	j.reply.Detach() // a short reply must not keep a large value, whose memory the job does not hold

	hasChanges := !j.reply.IsError() && slices.ContainsFunc(private, (*value).isChanged)
	j.setValidity(hasChanges, previous)
	m := member{job: j, hasChanges: hasChanges && j.validity == valid}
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
		if m.charge != nil {
			m.chargeable = append(m.chargeable, shared)
		}
	}
}

// commit writes back the changed copies. It returns errConflict if a key has changed since it was read.
func (g *group) commit() error {
	leader := g.leader
	t := writeBack(g.copies)
	if len(t.Then) == 0 {
		return nil
	}

	// If one job sets a missing key and the next one deletes it, WAIT must still count a write.
	logsDelete := leader.hidesAbsence || len(g.members) > 1
	op, err := operationFor(t, logsDelete)
	if err != nil {
		return err
	}
	if leader.hasTurn() {
		op.Turn = replica.Turn{ID: leader.turn.id, Ends: true}
	}
	g.chargeCallers()

	// After a success, the flag stays set until endMembers, so that a panic in between cannot make a job run twice.
	g.mayHaveWritten = true
	result, err := leader.resultOf(&op, leader.do(op))
	if err != nil {
		g.mayHaveWritten = false
		return err
	}

	leader.turn = nil // the write has ended the turn
	if result.FailedCheck != transaction.NoFailedCheck {
		g.mayHaveWritten = false
		g.noteContended(t.Checks[result.FailedCheck].Key)
		return errConflict
	}

	g.keepSharedKeyContended()
	return nil
}

// keepSharedKeyContended notes the queue's shared key again after jobs with different keys have changed it. Without
// their common queue, they would have conflicted.
func (g *group) keepSharedKeyContended() {
	shared := g.byKey[string(g.chains[0].sharedKey)]
	if g.extraKeys > 0 && shared != nil && shared.isChanged() {
		g.noteContended(shared.key)
	}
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
		case err != nil && m.isRead(): // the read may have seen changes that were never applied, but is safe to retry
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

// endAttempt forgets an attempt, and returns the other chains to the queue. Their jobs may run again, unless they are
// done or a panic has interrupted the write.
func (g *group) endAttempt() {
	if g.mayHaveWritten {
		g.endMembers(request.ErrOutcomeUnknown)
	}

	for _, m := range g.members {
		if !m.isDone {
			m.reset()
		}
	}
	// The leader is no member if the attempt failed before it ran, but it may hold memory for the read.
	if !g.leader.isDone {
		g.leader.reset()
	}

	for _, c := range g.chains[1:] {
		g.leader.server.queues.giveBack(c)
	}
	*g = group{leader: g.leader, isAlone: g.isAlone, maxExtraKeys: g.maxExtraKeys, chains: g.chains[:1]}
}
