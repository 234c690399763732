package simulation

import (
	"slices"
	"time"

	"github.com/holdfast-io/holdfast/dataplane/internal/kv/entry"
	"github.com/holdfast-io/holdfast/dataplane/internal/replication/replica"
	"github.com/holdfast-io/holdfast/dataplane/internal/replication/routing"
	"github.com/holdfast-io/holdfast/dataplane/internal/replication/wire"
	"github.com/holdfast-io/holdfast/partition"
)

const (
	localReadChance    = 0.85 // a read first tries the local replica
	delayedCheckChance = 0.1  // the last check of a response is delayed by a few milliseconds
)

// request is a client's request at the node that received it, or an operation of a transactionDriver. The request
// does what the gateway does around routing.Request.
type request struct {
	p             *process
	call          *call                  // nil if the request recovers an unfinished transaction
	onVerdict     func(routing.Decision) // if nil, the verdict goes to the client
	op            replica.Operation
	routing       routing.Request
	attempt       *attempt // the attempt in progress, or nil
	waitingForMap bool     // the request waits for a newer map
	wakeID        uint64   // the ID of the last timer; earlier timers have no effect
	done          bool
}

// world returns the simulation that the request belongs to.
func (q *request) world() *world { return q.p.n.w }

// attempt is one operation that was sent. It is the tag of the operation's response.
type attempt struct {
	q  *request
	to int // the index of the primary's machine

	wantsAbsence bool // as the primary has decoded it from a forwarded operation
}

// handleCall starts a client's request at this node.
func (p *process) handleCall(c *call) {
	now := p.now()
	q := &request{p: p, call: c, op: replica.Operation{
		Action:    c.action,
		Partition: c.key.partition,
		Key:       c.key.name,
		Write: replica.Write{
			Value:     c.value,
			Condition: c.condition,
			TTL:       c.ttl,
			KeepTTL:   c.keepTTL && c.action == replica.Put,
			Format:    c.format,
		},
		Idempotency: c.idempotency,
		Deadline:    now.Add(c.timeout),
	}}
	if c.transaction != nil {
		c.setTransaction(&q.op)
	}

	w := p.n.w
	mayTakeTurn := w.profile.turns > 0 && !c.isRead() && !c.probe
	if mayTakeTurn && w.chance(w.profile.turns) {
		q.startInTurn()
		return
	}
	q.start()
}

// start executes a client's request.
func (q *request) start() {
	p := q.p
	c := q.call
	if c.spansPartitions() {
		p.beginTransaction(c, q.op)
		return
	}

	action := replica.Get // a read-only transaction is routed like any other read
	if !c.isRead() {
		action = c.action
		q.op.Request = p.newRequestID()
		c.request = q.op.Request
		p.n.w.callsByRequest[c.request] = c
	}

	q.open(action)
	if c.action == replica.Get && p.n.w.chance(localReadChance) {
		p.readLocally(q)
		return
	}
	q.advance()
}

// open registers the request with its process, and prepares to route it as the given action.
func (q *request) open(action replica.Action) {
	q.p.requests = append(q.p.requests, q)
	q.routing.Reset(q.op.Partition, action, q.op.Deadline)
}

func (p *process) newRequestID() entry.RequestID {
	p.requestCounter++
	return entry.RequestID{
		Origin:        p.self.Store,
		Incarnation:   p.self.Incarnation.Number,
		IncarnationID: p.self.Incarnation.ID,
		Counter:       p.requestCounter,
	}
}

// maybePauseBefore runs the last check before a response, usually at once. Sometimes the
// process pauses before the check, so the check sees a later time than the value.
func (p *process) maybePauseBefore(check func()) {
	w := p.n.w
	switch {
	case w.allowsFaults() && w.chance(w.profile.pausedChecks):
		w.coverage[faultPause]++
		p.n.pause(w.between(0, 4*time.Second))
		p.later(0, check)
	case w.chance(delayedCheckChance):
		p.later(w.exponential(5*time.Millisecond), check)
	default:
		check()
	}
}

// advance does the next step that routing decides.
func (q *request) advance() {
	if q.done || q.abandonIfFenced() {
		return
	}

	q.wakeID++
	d := q.routing.Next(q.p.now(), q.p.currentMap)
	switch d.Step {
	case routing.Send:
		q.wakeAt(d.Until)
		q.send(d)
	case routing.WaitForMap:
		if !q.waitingForMap {
			q.waitingForMap = true
			q.p.waitingForMap = append(q.p.waitingForMap, q)
		}
		q.wakeAt(d.Until)
	case routing.WaitForResponse:
		q.wakeAt(d.Until)
	case routing.Finish:
		q.finish(d.Verdict, d.Response)
	}
}

// wakeAt advances the request when the node's clock shows t, unless the request has advanced before.
func (q *request) wakeAt(t replica.Time) {
	timer := q.wakeID
	q.p.later(q.p.n.clock.timeUntil(q.world().now, t), func() {
		if q.wakeID == timer {
			q.advance()
		}
	})
}

// send makes one attempt: at this node, or over the link to the primary.
func (q *request) send(d routing.Decision) {
	p := q.p
	w := p.n.w
	a := &attempt{q: q, to: p.machineIndexOf(d.To)}
	q.attempt = a
	op := q.op
	op.Epoch = d.Epoch
	op.Attempt = d.Attempt
	op.LowestOpen = p.lowestOpen()
	op.Tag = a
	op.SetClusterVersion(p.currentMap.ClusterVersion)
	w.closures.noteAttempt(op.Request, p.currentMap)

	w.logf("%s sends %s to %s in epoch %d", p.n.id, q, d.To, d.Epoch)
	if d.To == p.n.id {
		p.later(0, func() { p.execute(op) })
		return
	}
	q.forward(a, op)
}

// forward sends the operation of an attempt to another machine.
func (q *request) forward(a *attempt, op replica.Operation) {
	p := q.p
	w := p.n.w
	l := p.links[a.to]
	if !l.up {
		const maybeSent = false
		q.endAttempt(a, func(now replica.Time) { q.routing.Failed(now, maybeSent) })
		return
	}

	body := recordMessage(w.codec, "operation", op.Action, wire.AppendOperation(nil, &op, op.Deadline.Sub(p.now())))
	other := w.nodes[a.to]
	w.coverage[callsForwarded]++
	arrive := func() {
		if !other.up || other.pid != l.pid {
			return
		}
		receiver := other.process
		receiver.later(0, func() {
			received := w.codec.decodeOperation(body, receiver.now())
			if received.WantsAbsence && !receiver.checkClusterVersion(partition.ClusterVersion5, "a read") {
				return
			}
			a.wantsAbsence = received.WantsAbsence
			received.Tag = a
			receiver.execute(received)
		})
	}

	if w.interceptForward != nil && w.interceptForward(q, arrive) {
		return
	}
	if !w.healed && w.chance(w.profile.stuckForwards) {
		// The connection breaks, but the operation is delivered from a buffer later.
		p.later(w.between(0, 50*time.Millisecond), func() { p.disconnect(a.to) })
		w.after(w.between(0, 4*time.Second), arrive)
		return
	}
	w.net.sendOnce(p.n.index, a.to, arrive)
}

func (p *process) execute(op replica.Operation) {
	p.group(op.Partition).input(func(g *replica.ExecutorGroup, now replica.Time) { g.Propose(now, op) })
}

// checkLeaseAndDeliver delivers a replica's response. If the response relies on the lease, the lease is checked first.
func (p *process) checkLeaseAndDeliver(resp replica.Response) {
	if resp.Leased {
		p.maybePauseBefore(func() { p.deliverResponse(resp.CheckLease(p.now())) })
		return
	}
	p.deliverResponse(resp)
}

// deliverResponse checks a response against the committed log, and sends it to the process that made the attempt.
func (p *process) deliverResponse(resp replica.Response) {
	w := p.n.w
	a := resp.Tag.(*attempt)
	w.coverage.countResponse(&resp)
	if resp.Outcome == replica.Done && p.n.isTouchOnFullDisk(a.q) {
		w.coverage[valuesRenewedOnFullDisk]++
	}

	truth := w.truth[resp.Partition]
	if a.q.op.Action.IsTwoPhase() {
		truth.checkStepResponse(p, a.q, resp)
	} else {
		truth.checkResponse(a.q, resp)
		truth.checkReplicaCount(p, &resp)
	}
	p.sendResponse(a, resp)
}

// sendResponse sends a response to the process that made the attempt. It is lost unless that process is this one, or
// still has a link to it.
func (p *process) sendResponse(a *attempt, resp replica.Response) {
	if a.q.p == p {
		p.later(0, func() { a.q.handleResponse(a, resp) })
		return
	}

	w := p.n.w
	q := a.q
	resp.OmitAbsence(a.wantsAbsence)
	resp = w.codec.recodeResponse(resp)
	w.net.sendOnce(p.n.index, q.p.n.index, func() {
		q.p.later(0, func() {
			if l := q.p.links[a.to]; l.up && l.pid == p.n.pid {
				q.handleResponse(a, resp)
			}
		})
	})
}

func (q *request) handleResponse(a *attempt, resp replica.Response) {
	q.endAttempt(a, func(now replica.Time) { q.routing.Responded(now, resp) })
}

// failAttempt ends an attempt whose connection has broken.
func (q *request) failAttempt() {
	const maybeSent = true
	q.endAttempt(q.attempt, func(now replica.Time) { q.routing.Failed(now, maybeSent) })
}

// endAttempt reports the end of an attempt to routing, unless a later attempt has superseded it.
func (q *request) endAttempt(a *attempt, report func(now replica.Time)) {
	if q.done || a == nil || q.attempt != a {
		return
	}
	q.attempt = nil
	report(q.p.now())
	q.advance()
}

// requestsTo returns the requests with an attempt in progress at another machine.
func (p *process) requestsTo(to int) []*request {
	var out []*request
	for _, q := range p.requests {
		if q.attempt != nil && q.attempt.to == to {
			out = append(out, q)
		}
	}
	return out
}

// lowestOpen returns the lowest counter of this incarnation's requests that are still open
// (rule Q3).
func (p *process) lowestOpen() uint64 {
	lowest := p.requestCounter + 1
	for _, q := range p.requests {
		if c := q.op.Request.Counter; c != 0 { // plain reads have no request ID
			lowest = min(lowest, c)
		}
	}
	return lowest
}

// retryWaiting resumes the requests that wait for a newer map.
func (p *process) retryWaiting() {
	waiting := p.waitingForMap
	p.waitingForMap = nil
	for _, q := range waiting {
		q.waitingForMap = false
		q.advance()
	}
}

// finish responds to the client or the driver. The request's ID is closed from then on.
func (q *request) finish(verdict routing.Verdict, resp replica.Response) {
	q.done = true
	q.wakeID++
	p := q.p
	if i := slices.Index(p.requests, q); i >= 0 {
		p.requests = slices.Delete(p.requests, i, i+1)
	}

	if q.onVerdict != nil {
		q.onVerdict(routing.Decision{Step: routing.Finish, Verdict: verdict, Response: resp})
		return
	}
	p.n.w.recordFinished(q, verdict, resp)
	q.call.respond(verdict, resp)
}

// loseConnection ends a request whose process has exited. The client knows nothing about the
// outcome.
func (q *request) loseConnection() {
	q.done = true
	q.world().coverage[callsLost]++
}
