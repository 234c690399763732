package redis

import (
	"github.com/holdfast-io/holdfast/dataplane/internal/kv/transaction"
)

// MSETs across partitions that share a key would lock it one after the other, and many clients would time out. An MSET
// that overlaps with another one on its node therefore waits in a common queue, whose leader merges all waiting MSETs
// into one transaction. Because they are concurrent and read nothing, they may all take effect at one moment, in the
// order of the queue.
//
// DELs use the same queue. They are merged only with each other, because the reply of a DEL counts the keys that
// existed before the whole transaction.

// mergeQueue names the queue of overlapping MSETs and DELs. No command has this keySet, because no key is empty.
const mergeQueue keySet = "\x00"

// writeAcrossSlots runs an MSET or a DEL, together with the others on this node if it shares a key with one of them.
func (a *attempt) writeAcrossSlots() {
	s := a.server
	keys := hashesOf(a.job.keys)
	overlaps := s.mergeable.add(keys)
	defer s.mergeable.remove(keys)

	// A write with an unavailable key stays out of the queue, because it would make the others fail.
	if !overlaps || !s.requests.MayTryTurn(a.job.keys) {
		a.writeAlone()
		return
	}
	c := newChain(a)
	c.isOverlappingWrite = true
	s.queues.run(c)
}

// writeAlone sends the job's write as an operation of its own, and ends the attempt.
func (a *attempt) writeAlone() {
	op, err := operationFor(a.job.write, a.job.hidesAbsence)
	if err != nil {
		a.end(err)
		return
	}
	a.endWithResult(&op, do(&a.call, op))
}

// leadMerge commits the chain's write together with the waiting ones. If nothing is written, it retries alone, because
// another job may have been the cause.
func (c *chain) leadMerge() {
	leader := c.attempts[0]
	g := newQueuedGroup(c)
	switch err := g.runMerged(); {
	case leader.isDone:
	case len(g.members) > 1 && leader.call.TimeLeft() > 0:
		leader.writeAlone()
	default:
		leader.end(err)
	}
}

// runMerged is like run for MSETs or DELs, which need no copies. Each of them waits as a chain of one job.
func (g *queuedGroup) runMerged() error {
	defer g.dissolve()

	merged := mergedWrites{indexes: map[string]int{}}
	merged.add(g.leader.job.write.Then)
	if g.chains[0].queue == mergeQueue { // an outage can move the leader to a queue that also contains other commands
		// Each write is merged as it is taken, because it reduces the room for the next one.
		g.takeWaiting(func(c *chain) bool {
			j := c.attempts[0].job
			if j.deletes() != g.leader.job.deletes() || !merged.hasRoomFor(j.write.Then) {
				return false
			}
			merged.add(j.write.Then)
			return true
		})
	}
	for _, c := range g.chains {
		g.members = append(g.members, member{attempt: c.attempts[0], hasChanges: true})
	}

	const logsDelete = false // a transaction always does, and there are several keys
	op, err := operationFor(&transaction.Transaction{Then: merged.writes}, logsDelete)
	if err != nil {
		return err
	}
	result, err := g.write(op)
	if err == nil {
		for _, m := range g.members {
			m.reply = m.job.replyTo(merged.takeResult(m.job.write.Then, &result))
		}
	}
	if mayBeApplied(err) {
		g.endMembers(err)
	}
	return err
}

// mergedWrites keeps the last write of each key.
type mergedWrites struct {
	writes  []transaction.Op
	indexes map[string]int // the index in writes of each key
	bytes   int            // the size of their keys and values
}

// hasRoomFor reports whether further writes, whose keys must be distinct, still fit into the transaction.
func (m *mergedWrites) hasRoomFor(writes []transaction.Op) bool {
	count := len(m.writes)
	bytes := m.bytes
	for i := 0; i < len(writes) && count <= transaction.MaxKeys; i++ {
		bytes += m.growthBy(&writes[i])
		if _, isKnown := m.indexes[string(writes[i].Key)]; !isKnown {
			count++
		}
	}
	maxBytes := max(m.bytes, maxGroupBytes) // the leader's own writes may exceed the limit
	return count <= transaction.MaxKeys && bytes <= maxBytes
}

// growthBy returns how many bytes w would add. The result is negative if w replaces a longer value.
func (m *mergedWrites) growthBy(w *transaction.Op) int {
	if at, isKnown := m.indexes[string(w.Key)]; isKnown {
		return len(w.Value) - len(m.writes[at].Value)
	}
	return len(w.Key) + len(w.Value)
}

func (m *mergedWrites) add(writes []transaction.Op) {
	for _, w := range writes {
		m.bytes += m.growthBy(&w)
		if at, isKnown := m.indexes[string(w.Key)]; isKnown {
			m.writes[at] = w
			continue
		}
		m.indexes[string(w.Key)] = len(m.writes)
		m.writes = append(m.writes, w)
	}
}

// takeResult returns one job's share of the merged result. Only the first DEL of a key finds that it existed.
func (m *mergedWrites) takeResult(writes []transaction.Op, all *transaction.Result) *transaction.Result {
	own := &transaction.Result{FailedCheck: transaction.NoFailedCheck}
	for i := range writes {
		result := &all.Operations[m.indexes[string(writes[i].Key)]]
		own.Operations = append(own.Operations, *result)
		result.Existed = false
	}
	return own
}
