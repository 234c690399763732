package redis

import (
	"bytes"
	"slices"
	"sync"
	"time"

	"github.com/holdfast-io/holdfast/dataplane/internal/kv/codec"
)

// Jobs that would conflict over the same keys wait in a queue. Its leader runs many of them as a group, with one read
// and one commit. For contended keys it first takes a turn, in which the primaries delay other writes of those keys.
//
// A chain of jobs is in one of three states:
//   - leading: it has found no queue in enter, or passOn has handed the queue to it. Its goroutine runs a group.
//   - waiting: it is in queue.waiting, until it leads, is taken, or times out.
//   - taken: another chain's group runs its jobs. giveBack then wakes it, or lets it enter the queue again.

// keySet is an encoding of keys that ignores their order and duplicates.
type keySet string

func keySetOf(keys [][]byte) keySet {
	var encoded []byte
	sorted := slices.SortedFunc(slices.Values(keys), bytes.Compare)
	for _, key := range slices.CompactFunc(sorted, bytes.Equal) {
		encoded = codec.AppendString(encoded, key)
	}
	return keySet(encoded)
}

// maxSharingKeys limits the keys of a job that shares a commit with jobs for other keys. With more, few jobs would fit
// into a group, and the turn for all their keys would seldom be free.
const maxSharingKeys = 16

// sharedKey returns the contended key in whose queue the job should wait, together with jobs whose other keys differ.
// It returns nil if the job should wait only with jobs for exactly the same keys.
func (j *job) sharedKey() []byte {
	// A transaction that reads nothing is faster without a turn, overlapping MSETs have a queue of their own, and the
	// ETags of a WATCH would only grow stale during the wait.
	gainsNothing := j.blind != nil || j.overlapsMSet || j.isWatched
	if gainsNothing || j.writeOnly != nil || len(j.keys) > maxSharingKeys {
		return nil
	}

	// A job with an unavailable key would block the shared queue.
	key := j.server.conflicts.lowestContended(j.keys, j.server.backend.Now())
	if key == nil || !j.server.requests.MayTryTurn(j.keys) {
		return nil
	}
	return key
}

// A chain is a sequence of consecutive jobs from one connection, with the same keys and the same deadline.
type chain struct {
	jobs     []*job
	keys     keySet
	deadline time.Time
	wake     chan struct{} // signals that the first job is done, or that the chain has become the leader

	// Only the chain's own goroutine changes these fields, and never while the chain is waiting or taken.
	sharedKey []byte // see job.sharedKey
	queue     keySet // the name of the chain's queue: its shared key, msetQueue, or else all its keys
}

// isInSharedQueue reports whether the chain's queue may also contain chains with other keys.
func (c *chain) isInSharedQueue() bool { return c.queue != c.keys }

// chooseQueue sets the chain's queue, and reports whether it has changed.
func (c *chain) chooseQueue() (hasMoved bool) {
	before := c.queue
	c.sharedKey = c.jobs[0].sharedKey()
	switch {
	case c.sharedKey != nil:
		c.queue = keySetOf([][]byte{c.sharedKey})
	case c.jobs[0].belongsInMSetQueue():
		c.queue = msetQueue
	default:
		c.queue = c.keys
	}
	return c.queue != before
}

// admission returns a function that reports whether another chain may join the group of this one now. No job may run
// after its deadline. Nor does a job join a leader that is about to time out, which would leave its outcome unknown.
func (c *chain) admission() func(*chain) bool {
	latest := c.deadline.Add(time.Until(c.deadline)) // the other chain may have at most twice as much time left
	return func(other *chain) bool { return !other.deadline.Before(c.deadline) && !other.deadline.After(latest) }
}

// A queue contains the chains that wait behind a leader, which is the chain whose goroutine runs a group.
type queue struct {
	leader  *chain
	waiting []*chain // in the order of their deadlines
}

// queues tracks the node's queues, each of which exists only while it has a leader. It is safe for concurrent use.
type queues struct {
	mu     sync.Mutex // guards byName, and the fields of each queue in it
	byName map[keySet]*queue
}

// run runs consecutive jobs with the same keys, and returns when at least the first one is done.
func (q *queues) run(jobs []*job) {
	first := jobs[0]
	c := &chain{
		jobs:     jobs,
		keys:     keySetOf(first.keys),
		deadline: time.Now().Add(first.call.TimeLeft()),
		wake:     make(chan struct{}, 1),
	}

	for !first.isDone {
		c.chooseQueue()
		if isLeader := q.enter(c); !isLeader {
			q.await(c)
		}
		if !first.isDone {
			q.lead(c)
		}
	}
}

// lead runs a group. In a shared queue, the leader may be stuck on a key that the other jobs do not need, so it passes
// the queue on after half of the timeout.
func (q *queues) lead(c *chain) {
	name := c.queue
	defer q.passOn(name, c) // the queue must move on even after a panic

	if c.isInSharedQueue() {
		if hasMoved := c.chooseQueue(); hasMoved { // an outage may have begun while the chain was waiting
			return
		}
		timer := time.AfterFunc(c.jobs[0].server.limits.Timeout/2, func() { q.passOn(name, c) })
		defer timer.Stop()
	}

	g := group{leader: c.jobs[0], chains: []*chain{c}}
	g.isAlone = g.leader.writeOnly != nil // other jobs would need the values that the leader does not read
	defer g.endAttempt()
	g.run()
}

// enter makes the chain the leader of its queue, or lets it wait there.
func (q *queues) enter(c *chain) (isLeader bool) {
	q.mu.Lock()
	defer q.mu.Unlock()

	if q.byName == nil {
		q.byName = map[keySet]*queue{}
	}
	found := q.byName[c.queue]
	if found == nil {
		q.byName[c.queue] = &queue{leader: c}
		return true
	}

	at := len(found.waiting)
	for at > 0 && found.waiting[at-1].deadline.After(c.deadline) {
		at--
	}
	found.waiting = slices.Insert(found.waiting, at, c)
	return false
}

// await waits until the chain's first job is done, or the chain is the leader.
func (q *queues) await(c *chain) {
	select {
	case <-c.wake:
	case <-time.After(time.Until(c.deadline)):
		removed := q.take(c.queue, func(other *chain) bool { return other == c })
		if len(removed) > 0 {
			c.jobs[0].end(errQueueTimeout)
			return
		}
		<-c.wake // a leader has taken the chain, and the leader's deadline is no later than ours
	}
}

func (q *queues) hasWaiting(name keySet) bool {
	q.mu.Lock()
	defer q.mu.Unlock()
	found := q.byName[name]
	return found != nil && len(found.waiting) > 0
}

// take removes and returns the waiting chains for which accept returns true. It offers each one once, in the order of
// the queue and under the lock, so accept may keep count of what it has accepted.
func (q *queues) take(name keySet, accept func(*chain) bool) (taken []*chain) {
	q.mu.Lock()
	defer q.mu.Unlock()

	if found := q.byName[name]; found != nil {
		found.waiting = slices.DeleteFunc(found.waiting, func(c *chain) bool {
			if !accept(c) {
				return false
			}
			taken = append(taken, c)
			return true
		})
	}
	return taken
}

// giveBack undoes take. The chain continues if its first job is done, and otherwise waits again.
func (q *queues) giveBack(c *chain) {
	first := c.jobs[0]
	if !first.isDone && !time.Now().Before(c.deadline) {
		first.end(errQueueTimeout)
	}
	if first.isDone {
		c.wake <- struct{}{}
		return
	}
	if isLeader := q.enter(c); isLeader {
		c.wake <- struct{}{}
	}
}

// passOn hands the queue to the first waiting chain, unless c has already done so.
func (q *queues) passOn(name keySet, c *chain) {
	q.mu.Lock()
	defer q.mu.Unlock()

	found := q.byName[name]
	if found == nil || found.leader != c {
		return
	}
	if len(found.waiting) == 0 {
		delete(q.byName, name)
		return
	}

	found.leader = found.waiting[0]
	found.waiting = slices.Delete(found.waiting, 0, 1)
	found.leader.wake <- struct{}{}
}
