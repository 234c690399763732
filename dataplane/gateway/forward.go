package gateway

import (
	"context"
	"sync/atomic"
	"time"

	"github.com/holdfast-io/holdfast/dataplane/replica"
	"github.com/holdfast-io/holdfast/dataplane/routing"
	"github.com/holdfast-io/holdfast/partition"
)

// forwarder sends a client request to the nodes that routing chooses, until there is a
// verdict. Forwarders are pooled. One goes back to the pool when no attempt can call back any
// more.
type forwarder struct {
	gateway   *Gateway
	op        replica.Operation
	request   routing.Request
	timer     *time.Timer
	keyBuffer []byte           // for the key of a read
	target    partition.NodeID // of the last attempt
	trace     *trace           // nil unless the client asked for it
	attempt   *attempt         // the last one, or the next one

	// refs counts the handler and the attempts that have not completed: the backend may still
	// use the request's body. The last one releases the body's memory.
	refs     atomic.Int32
	reserved int64 // of requestMemory, in bytes
}

func newForwarder(g *Gateway) *forwarder {
	f := &forwarder{gateway: g, timer: time.NewTimer(time.Hour)}
	f.timer.Stop()
	f.attempt = newAttempt(f)
	return f
}

// acquireForwarder returns a forwarder for an operation. reserved is the memory that its body
// holds, in bytes.
func (g *Gateway) acquireForwarder(reserved int64) *forwarder {
	f := g.forwarders.Get().(*forwarder)
	f.reserved = reserved
	f.refs.Store(1)
	return f
}

// finish releases the handler's reference.
func (f *forwarder) finish() {
	f.trace = nil
	f.abandonAttempt()
	f.unref()
}

func (f *forwarder) unref() {
	if f.refs.Add(-1) > 0 {
		return
	}
	f.op = replica.Operation{}
	f.gateway.requestMemory.release(f.reserved)
	f.gateway.forwarders.Put(f)
}

// run makes attempts until there is a verdict.
func (f *forwarder) run(ctx context.Context, now replica.Time) routing.Decision {
	for {
		if f.gateway.backend.Fenced() != nil {
			return f.request.Abandon(now)
		}
		m := f.gateway.backend.Map()
		d := f.request.Next(now, m)
		switch d.Step {
		case routing.Send:
			f.send(d, m)
			now = f.awaitAttempt(ctx, now, d.Until)
		case routing.WaitForAnswer:
			now = f.awaitAttempt(ctx, now, d.Until)
		case routing.WaitForMap:
			now = f.waitMap(ctx, now, d)
		default:
			return d
		}
		if ctx.Err() != nil {
			return f.request.Abandon(now)
		}
	}
}

// send starts an attempt. It gives up the one before if that has not completed.
func (f *forwarder) send(d routing.Decision, m *partition.Map) {
	f.abandonAttempt()
	f.trace.startAttempt(d.To, &m.Partitions[f.op.Partition])
	f.op.Epoch, f.op.Attempt, f.target = d.Epoch, d.Attempt, d.To
	f.refs.Add(1)
	f.attempt.start()
	sent := false
	defer func() {
		if !sent { // Send panicked
			f.attempt.discard()
			f.attempt = newAttempt(f)
		}
	}()
	f.gateway.backend.Send(d.To, f.op, f.attempt.done)
	sent = true
}

// abandonAttempt gives up the pending attempt, if there is one.
func (f *forwarder) abandonAttempt() {
	if f.attempt.pending && !f.attempt.abandon() {
		f.unref() // it has just completed, so it has not released its reference
		return
	}
	if f.attempt.pending {
		f.attempt = newAttempt(f)
	}
}

// awaitAttempt waits for the attempt's result, until the given time or the end of ctx. It
// returns the current time.
func (f *forwarder) awaitAttempt(ctx context.Context, now, until replica.Time) replica.Time {
	f.timer.Reset(until.Sub(now))
	defer f.timer.Stop()
	defer f.trace.endPhase(phaseAttempt)
	select {
	case result := <-f.attempt.result:
		f.attempt.pending = false
		f.unref()
		now = f.gateway.backend.Now()
		if result.delivery == routing.Replied {
			f.request.Answered(now, result.answer)
		} else {
			f.request.Failed(now, result.delivery != routing.NeverSent)
		}
		return now
	case <-ctx.Done():
	case <-f.timer.C:
	}
	return f.gateway.backend.Now()
}

// waitMap waits for a newer map, until the given time or the end of ctx. It returns the
// current time.
func (f *forwarder) waitMap(ctx context.Context, now replica.Time, d routing.Decision) replica.Time {
	ctx, cancel := context.WithTimeout(ctx, d.Until.Sub(now))
	defer cancel()
	if f.gateway.backend.WaitMap(ctx, d.MapVersion) != nil && f.gateway.backend.Fenced() == nil {
		<-ctx.Done() // the node receives no maps now; without this, run would loop
	}
	return f.gateway.backend.Now()
}
