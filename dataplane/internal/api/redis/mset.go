package redis

import (
	"sync"

	"github.com/holdfast-io/holdfast/dataplane/internal/kv/transaction"
)

// MSETs across partitions that share a key would lock it one after the other, and many clients would time out. An MSET
// that overlaps with another one on its node therefore waits in a common queue, whose leader merges all waiting MSETs
// into one transaction. Because they are concurrent and read nothing, they may all take effect at one moment, in the
// order of the queue.

// msetQueue names the queue of overlapping MSETs. It is not the keySet of any command, because no key is empty.
const msetQueue keySet = "\x00"

// keysInUse counts the running and waiting MSETs for each key. It is safe for concurrent use.
type keysInUse struct {
	mu     sync.Mutex
	counts map[string]int // guarded by mu
}

// add counts the keys of writes, and reports whether one was in use.
func (k *keysInUse) add(writes []transaction.Op) (overlaps bool) {
	k.mu.Lock()
	defer k.mu.Unlock()

	if k.counts == nil {
		k.counts = map[string]int{}
	}
	for i := range writes {
		count := k.counts[string(writes[i].Key)]
		overlaps = overlaps || count > 0
		k.counts[string(writes[i].Key)] = count + 1
	}
	return overlaps
}

func (k *keysInUse) remove(writes []transaction.Op) {
	k.mu.Lock()
	defer k.mu.Unlock()

	for i := range writes {
		if key := string(writes[i].Key); k.counts[key] > 1 {
			k.counts[key]--
		} else {
			delete(k.counts, key)
		}
	}

	if len(k.counts) == 0 { // a map keeps the memory of its largest size
		k.counts = nil
	}
}

// isMSetAcrossSlots reports whether the job is an MSET that may need locks.
func (j *job) isMSetAcrossSlots() bool {
	return j.name == "mset" && j.slot == severalSlots && !j.isSplit
}

// runMSetAcrossSlots runs an MSET, together with the others on this node if it shares a key with one of them.
func (j *job) runMSetAcrossSlots() {
	j.overlapsMSet = j.server.msets.add(j.write.Then)
	defer j.server.msets.remove(j.write.Then)
	if j.belongsInMSetQueue() {
		j.server.queues.run([]*job{j})
	} else {
		j.writeAlone()
	}
}

// belongsInMSetQueue reports whether the job should be merged with other MSETs. A job with an unavailable key stays
// out, because it would make the others fail.
func (j *job) belongsInMSetQueue() bool {
	return j.overlapsMSet && j.server.requests.MayTryTurn(j.keys)
}

// writeAlone sends the job's write as an operation of its own, and ends the job.
func (j *job) writeAlone() {
	op, err := operationFor(j.write, j.hidesAbsence)
	if err != nil {
		j.end(err)
		return
	}
	j.endWithResult(&op, j.do(op))
}

// runMSets commits the leader's MSET together with the waiting ones. If nothing is written, the leader retries alone,
// because another job may have been the cause.
func (g *group) runMSets() {
	err := g.commitMSets(g.gatherMSets())
	if mayBeApplied(err) {
		g.endMembers(err)
		return
	}

	leader := g.leader
	g.mayHaveWritten = false
	mayRetry := len(g.members) > 1 && leader.call.TimeLeft() > 0
	g.endAttempt()
	if mayRetry {
		leader.writeAlone()
	} else {
		leader.end(err)
	}
}

// commitMSets sends the merged transaction, and sets the reply of each member if it succeeds.
func (g *group) commitMSets(t *transaction.Transaction) error {
	const logsDelete = false // an MSET deletes nothing
	op, err := operationFor(t, logsDelete)
	if err != nil {
		return err
	}

	g.mayHaveWritten = true
	if _, err = g.leader.resultOf(&op, g.leader.do(op)); err != nil {
		return err
	}
	for _, m := range g.members {
		m.reply = m.replyTo(&transaction.Result{FailedCheck: transaction.NoFailedCheck})
	}
	return nil
}

// gatherMSets makes the leader and the waiting MSETs members of the group, and returns a transaction with the last
// write of each key. Each MSET waits as a chain of one job.
func (g *group) gatherMSets() *transaction.Transaction {
	merged := mergedWrites{indexes: map[string]int{}}
	merged.add(g.leader.write.Then)
	if g.chains[0].queue == msetQueue { // an outage can move the leader to a queue that also contains other commands
		g.mergeWaiting(&merged)
	}

	for _, c := range g.chains {
		g.members = append(g.members, member{job: c.jobs[0], hasChanges: true})
	}
	return &transaction.Transaction{Then: merged.writes}
}

// mergeWaiting moves the waiting MSETs that fit from the queue into the group, and adds their writes to merged.
func (g *group) mergeWaiting(merged *mergedWrites) {
	mayJoin := g.chains[0].admission()

	// Each MSET is merged as it is taken, because it reduces the room for the next one.
	tryMerge := func(c *chain) bool {
		writes := c.jobs[0].write.Then
		if !mayJoin(c) || !merged.hasRoomFor(writes) {
			return false
		}
		merged.add(writes)
		return true
	}
	taken := g.leader.server.queues.take(msetQueue, tryMerge)
	g.chains = append(g.chains, taken...)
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
