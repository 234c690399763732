package simulation

import (
	"context"
	"fmt"
	"sync"
	"time"

	"github.com/holdfast-io/holdfast/dataplane/simulation/violation"
	"github.com/holdfast-io/holdfast/partition"
	"github.com/holdfast-io/holdfast/transport"
)

// maxOpenCalls takes the place of maxOpenWrites for servers with a Storage, whose calls wait during failovers.
const maxOpenCalls = 12

// callStorage begins a call for a key at a random server, which may have an old map or may have been replaced.
func (w *world) callStorage(rng randSource) {
	p := pick(rng, w.processes())
	own := rng.split()
	newest := w.c.currentMap()

	w.mu.Lock()
	defer w.mu.Unlock()

	// Each history has its own keys, which start without a value.
	history := w.histories[len(w.histories)-1]
	key := fmt.Sprintf("key-%d-%d", len(w.histories), rng.IntN(keys))
	id := partition.OfString(key, partitions)

	if p == nil || w.openWrites == maxOpenCalls {
		return
	}
	// A sole replica serves data that the cluster has given up, until it gets the new map.
	known, isPlaced := p.client.Map().Partition(id)
	if !isPlaced || known.Lineage != newest.Partitions[id].Lineage || p.isGivenUp[id] {
		return
	}

	timeout := 5 * time.Second
	if own.oneIn(20) {
		timeout = own.upTo(30 * time.Millisecond)
	}

	w.openWrites++
	w.wg.Go(func() {
		ctx, cancel := context.WithTimeout(w.ctx, timeout)
		defer cancel()
		history.Request(ctx, p.client, key, own.Rand)
		w.trace.add("%s ends a call for %s", p.name, key)

		w.mu.Lock()
		defer w.mu.Unlock()
		w.openWrites--
	})
}

// checkHistories checks the calls of callStorage, once all of them have returned.
func (w *world) checkHistories() {
	for _, history := range w.histories {
		w.counts.updates += history.Updates()
		for _, key := range history.Keys() {
			if err := history.Check(key); err != nil {
				w.report(violation.WrongResult, "%v", err)
				return
			}
		}
	}
}

// listener implements transport.Listener. Requests reach a process through process.peers.
type listener struct{ transport.Listener }

func (listener) Close() error { return nil }

// peerLink connects a server to whichever process has the address of another node. Requests and replies are delayed,
// reordered or lost. It implements the part of transport.Link that a server with a Storage uses.
type peerLink struct {
	transport.Link
	from *process
	to   partition.NodeID
}

func (l *peerLink) Call(body []byte, timeout time.Duration, done func(reply []byte, err error)) {
	w := l.from.w
	if w.process(l.to) == nil || l.from.hasExited() {
		done(nil, transport.ErrDown)
		return
	}

	rng := w.seed.newRand("call", l.from.name, l.to, body)
	isLost := func() bool { return rng.oneIn(200) && !w.calm.Load() }
	losesRequest := isLost()
	losesReply := isLost()
	requestDelay := rng.upTo(5 * time.Millisecond)
	replyDelay := rng.upTo(5 * time.Millisecond)

	var once sync.Once
	finish := func(reply []byte, err error) { once.Do(func() { done(reply, err) }) }
	time.AfterFunc(timeout, func() { finish(nil, transport.ErrTimeout) })
	if losesRequest {
		time.AfterFunc(requestDelay, func() { finish(nil, transport.ErrBroken) })
		if rng.oneIn(2) {
			return
		}
		requestDelay += rng.upTo(3 * time.Second) // the request arrives although its sender has given up
	}

	time.AfterFunc(requestDelay, func() {
		to := w.process(l.to)
		if to == nil {
			finish(nil, transport.ErrBroken)
			return
		}
		to.peers.Request(nil, body, func(reply []byte) {
			var err error
			if losesReply || to.hasExited() {
				err = transport.ErrBroken
			}
			time.AfterFunc(replyDelay, func() { finish(reply, err) })
		})
	})
}

func (*peerLink) Close() error    { return nil }
func (*peerLink) Connected() bool { return true }
func (*peerLink) Err() error      { return nil }
