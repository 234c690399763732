package gateway

import (
	"context"
	"sync"
	"time"

	"github.com/holdfast-io/holdfast/transport/wait"
)

const (
	// startSlots is how many watches may catch up at a time, and clientStartSlots is the share of one client.
	startSlots       = 64
	clientStartSlots = 48
	// maxStartTime is how long a watch keeps its slot. One that takes longer is probably waiting for its client or for
	// a partition, and uses no CPU. On a congested node it may be waiting for a CPU, so maxCongestedStartTime applies.
	maxStartTime          = 250 * time.Millisecond
	maxCongestedStartTime = 5 * time.Second
)

// A startQueue limits how many watches catch up at a time. After a crash or a broken network, all users return at once,
// and thousands of starting watches would fill Go's run queue until the node is failed over. In this queue they cost
// nothing, and their clients receive bookmarks, so nobody has to be rejected and try again.
//
// A watch first waits for a slot of its own client, so that one client's watches cannot delay those of the others.
// A startQueue is safe for concurrent use.
type startQueue struct {
	slots       chan struct{} // holds a token for each slot in use
	isCongested func() bool

	mu      sync.Mutex
	clients map[string]*clientStarts
}

// clientStarts contains the watches of one client that are starting or waiting.
type clientStarts struct {
	slots   chan struct{}
	watches int // guarded by startQueue.mu
}

func newStartQueue(isCongested func() bool) *startQueue {
	return &startQueue{
		slots:       make(chan struct{}, startSlots),
		isCongested: isCongested,
		clients:     map[string]*clientStarts{},
	}
}

// isBacklogged reports whether a new watch of the client would wait for a slot on a congested node. A partition's
// outage fills the slots too, but then clients should soon learn that the watch cannot begin.
func (q *startQueue) isBacklogged(client string) bool {
	q.mu.Lock()
	defer q.mu.Unlock()
	own := q.clients[client]
	isFull := len(q.slots) == startSlots || (own != nil && len(own.slots) == clientStartSlots)
	return isFull && q.isCongested()
}

// acquire waits for a slot until ctx is done. client is a watchOwner.client. The slot is held until it expires or
// release is called, which may happen more than once.
func (q *startQueue) acquire(ctx context.Context, client string) (release func(), _ error) {
	own := q.join(client)
	select {
	case own.slots <- struct{}{}:
	case <-ctx.Done():
		q.leave(client)
		return nil, ctx.Err()
	}
	releaseOwn := func() {
		<-own.slots
		q.leave(client)
	}

	select {
	case q.slots <- struct{}{}:
	case <-ctx.Done():
		releaseOwn()
		return nil, ctx.Err()
	}

	starting, release := context.WithTimeout(context.Background(), maxCongestedStartTime)
	go func() {
		for wait.Sleep(starting, maxStartTime) {
			if !q.isCongested() {
				break
			}
		}
		<-q.slots
		releaseOwn()
	}()
	return release, nil
}

func (q *startQueue) join(client string) *clientStarts {
	q.mu.Lock()
	defer q.mu.Unlock()
	if q.clients[client] == nil {
		q.clients[client] = &clientStarts{slots: make(chan struct{}, clientStartSlots)}
	}
	q.clients[client].watches++
	return q.clients[client]
}

func (q *startQueue) leave(client string) {
	q.mu.Lock()
	defer q.mu.Unlock()
	q.clients[client].watches--
	if q.clients[client].watches == 0 {
		delete(q.clients, client)
	}
}
