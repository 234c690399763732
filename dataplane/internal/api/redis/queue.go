package redis

import (
	"bytes"
	"slices"
	"sync"
	"time"

	"github.com/holdfast-io/holdfast/dataplane/internal/kv/codec"
)

// keySet is an encoding of keys that ignores their order and duplicates.
type keySet string

func keySetOf(keys [][]byte) keySet {
	var encoded []byte
	for _, key := range slices.CompactFunc(slices.SortedFunc(slices.Values(keys), bytes.Compare), bytes.Equal) {
		encoded = codec.AppendString(encoded, key)
	}
	return keySet(encoded)
}

// chain has consecutive jobs of one connection for one keySet. They have the same deadline.
type chain struct {
	jobs     []*job
	deadline time.Time
	wake     chan struct{} // the channel gets a token when the first job is done, or when the chain is the leader
}

// queues has the chains that wait for each keySet, in the order of their deadlines. A keySet is in the map while it has
// a leader: a chain whose goroutine runs a group. The type is safe for concurrent use.
type queues struct {
	mu      sync.Mutex
	waiting map[keySet][]*chain
}

// run runs at least the first of some consecutive jobs with the same keys.
func (q *queues) run(jobs []*job) {
	first := jobs[0]
	keys := keySetOf(first.keys)
	c := &chain{jobs: jobs, deadline: time.Now().Add(first.call.TimeLeft()), wake: make(chan struct{}, 1)}
	if isLeader := q.enter(keys, c); !isLeader {
		q.await(keys, c)
	}
	if first.isDone {
		return
	}
	g := group{leader: first, keys: keys, chains: []*chain{c}}
	defer func() { // after a panic too
		g.abandon()
		q.leave(keys, g.chains[1:])
	}()
	g.run()
}

func (q *queues) enter(keys keySet, c *chain) (isLeader bool) {
	q.mu.Lock()
	defer q.mu.Unlock()
	if _, hasLeader := q.waiting[keys]; hasLeader {
		q.insert(keys, c)
		return false
	}
	if q.waiting == nil {
		q.waiting = map[keySet][]*chain{}
	}
	q.waiting[keys] = nil
	return true
}

// insert adds a waiting chain. The caller holds mu.
func (q *queues) insert(keys keySet, c *chain) {
	waiting := q.waiting[keys]
	at := len(waiting)
	for at > 0 && waiting[at-1].deadline.After(c.deadline) {
		at--
	}
	q.waiting[keys] = slices.Insert(waiting, at, c)
}

// await waits until the chain's first job is done, or the chain is the leader.
func (q *queues) await(keys keySet, c *chain) {
	select {
	case <-c.wake:
	case <-time.After(time.Until(c.deadline)):
		if len(q.take(keys, func(other *chain) bool { return other == c })) > 0 {
			c.jobs[0].end(errQueueTimeout)
			return
		}
		<-c.wake // a leader has taken the chain, and its deadline is not later
	}
}

func (q *queues) hasWaiting(keys keySet) bool {
	q.mu.Lock()
	defer q.mu.Unlock()
	return len(q.waiting[keys]) > 0
}

// take removes and returns some waiting chains.
func (q *queues) take(keys keySet, isWanted func(*chain) bool) (taken []*chain) {
	q.mu.Lock()
	defer q.mu.Unlock()
	if waiting := q.waiting[keys]; len(waiting) > 0 {
		q.waiting[keys] = slices.DeleteFunc(waiting, func(c *chain) bool {
			if !isWanted(c) {
				return false
			}
			taken = append(taken, c)
			return true
		})
	}
	return taken
}

// leave ends a leader's work. Each chain that it has taken continues, or waits again.
func (q *queues) leave(keys keySet, taken []*chain) {
	q.mu.Lock()
	defer q.mu.Unlock()
	for _, c := range taken {
		if c.jobs[0].isDone {
			c.wake <- struct{}{}
		} else {
			q.insert(keys, c)
		}
	}
	waiting := q.waiting[keys]
	if len(waiting) == 0 {
		delete(q.waiting, keys)
		return
	}
	waiting[0].wake <- struct{}{}
	q.waiting[keys] = slices.Delete(waiting, 0, 1)
}
