package replica

import (
	"errors"
	"time"

	"github.com/holdfast-io/holdfast/dataplane/internal/kv/entry"
)

// The primary evaluates a write against its newest state, including uncommitted entries, and logs only the effect. As a
// result, all replicas apply the same change, and two writers cannot both create the same key (W1).
//
// admit calls evaluate to find the effect, and logWrite once it has found room for the entry. appendOwnEntry hands the
// entry to the disk and to replicate.go, and the operation becomes a waiter, to which commit.go responds.

// effect is what an evaluated operation is about to log.
type effect struct {
	needsEntry bool // if not, the operation has its response, or the host has taken it back

	// These fields describe the key of a write of one key, as the results of newestState.version do.
	current entry.Version
	exists  bool

	// These fields describe a transaction or a part.
	writes []entry.Entry // for a Prepare, the writes of both branches
	result string
	branch entry.Branch // Decide
	ballot *ballot      // Prepare
}

var errExpiryStalled = errors.New("the deletion of an expired value would not commit soon")

// evaluate stores an operation's effect in ef, or responds if there is nothing to log. It fails with
// errExpiryStalled, or with an error of storage.
func (r *replica) evaluate(op *Operation, ef *effect) (err error) {
	// Expired values are deleted first, so that the operation finds their keys absent.
	for key := range op.keys {
		if ef.current, ef.exists, err = r.newest.version(key); err != nil {
			return err
		}
		if ef.exists && r.isExpired(ef.current) {
			if r.role != Serving || r.isCommitStalled() || r.rangeHolds.holdsKey(key) {
				return errExpiryStalled
			}
			ef.current = entry.Version{Sequence: r.deleteExpired(key).Sequence}
			ef.exists = false
		}
	}

	switch {
	case op.Action == Get:
		r.readExpired(op)
	case op.Action == Transact:
		return r.evaluateTransaction(op, ef)
	case op.Action.IsTwoPhase():
		return r.evaluatePart(op, ef)

	case !op.Condition.holds(ef.current, ef.exists, r.lineage):
		response := Response{Tag: op.Tag, Outcome: PreconditionFailed}
		if ef.exists {
			response.Result = entry.Result{Sequence: ef.current.Sequence, Existed: true}
		}
		r.respondUnlogged(op, ef.current.Sequence, response)
	case op.Action == Touch && !ef.exists:
		r.respondUnlogged(op, ef.current.Sequence, Response{Tag: op.Tag, Outcome: NotFound})
	case op.Action == Delete && !ef.exists && op.Idempotency == nil: // an Idempotency-Key needs a logged result (Q2)
		r.respondUnlogged(op, ef.current.Sequence, Response{Tag: op.Tag, Outcome: Done})
	default:
		ef.needsEntry = true
	}
	return nil
}

// logWrite logs the effect of a write of one key. The response waits until the entry commits.
func (r *replica) logWrite(op *Operation, ef *effect) error {
	e := &entry.Entry{
		Kind:        entry.Put,
		Existed:     ef.exists,
		Request:     op.Request,
		LowestOpen:  op.LowestOpen,
		Key:         op.Key,
		Value:       op.Value,
		Format:      op.Format,
		Idempotency: op.Idempotency,
	}

	switch op.Action {
	case Delete:
		e.Kind = entry.Delete
		e.Value = nil
		e.NoEffect = !ef.exists && r.marksNoEffect()
	case Remember:
		e.Kind = entry.Remember
		e.Key = nil
		e.Existed = op.Result.Existed
		e.Value = op.Result.Details
	case Touch:
		if !r.group.cfg.reserve(op, Copies{Logged: r.newest.loggedSize(op, nil)}) {
			return nil // the host has taken the operation back
		}
		value, version, err := r.newest.value(op.Key)
		if err != nil {
			return err
		}
		e.Refreshed = true
		e.Value = value
		e.Format = version.Format
	default: // a Put needs no adjustment
	}

	if op.TTL > 0 {
		e.Expires = r.loggedNow() + entry.LoggedTime(op.TTL/time.Millisecond)
	} else if op.KeepTTL && ef.exists {
		e.Expires = ef.current.Expires
	}

	r.appendOwnEntry(op, e)
	r.waiters.add(waiterFor(op, e.Sequence))
	return nil
}

// appendOwnEntry gives an entry of this primary its position and time, and logs it. op is nil if no operation
// asked for the entry.
func (r *replica) appendOwnEntry(op *Operation, e *entry.Entry) {
	r.assertMayCreate(e)

	// The first value with a TTL must not be acknowledged before an anchor is on disk, or it could miss an outage (Q6).
	if e.SetsExpiry() && r.canSetFirstAnchor() {
		r.appendOwnEntry(nil, r.moveAnchor())
	}

	e.ClusterVersion = r.group.clusterVersion
	position := entry.Position{Sequence: r.log.last().Sequence + 1, Epoch: r.conf.Epoch}
	loggedAt := r.clock.advance(r.group.now)
	e.Place(position, loggedAt)
	r.appendEntry(e)
	r.newest.add(e)
	r.creditExpiry(e)
	r.group.pacing.charge(r.group.now, r.backpressure().Slowdown(), op, e)
	r.queueSend()
}

// newestState is a primary's applied state, overlaid with its uncommitted entries. Without the overlay, two
// conditional writes could both succeed, and a retry could be logged twice (W1, Q1, Q2).
type newestState struct {
	data *localData // newestState only reads it

	byKey         map[string]*entry.Entry // the newest uncommitted entry of each key
	byRequest     map[entry.RequestID]*entry.Entry
	byIdempotency map[entry.IdempotencyID]*entry.Entry
	removedUpTo   uint64 // entries up to this one are in none of the maps
}

func newestStateOf(d *localData) newestState {
	n := newestState{
		data:        d,
		byKey:       map[string]*entry.Entry{},
		byRequest:   map[entry.RequestID]*entry.Entry{},
		removedUpTo: d.committed,
	}
	for s := d.committed + 1; d.log.at(s) != nil; s++ {
		n.add(d.log.at(s))
	}
	return n
}

func (n *newestState) add(e *entry.Entry) {
	for i := range e.WriteCount() {
		w := e.Write(i)
		n.byKey[w.KeyString()] = w
	}

	if !e.Request.IsZero() {
		n.byRequest[e.Request] = e
	}
	if e.Idempotency != nil {
		if n.byIdempotency == nil {
			n.byIdempotency = map[entry.IdempotencyID]*entry.Entry{}
		}
		n.byIdempotency[e.Idempotency.ID] = e
	}
}

// removeUpTo removes the entries up to sequence, which are committed and applied now.
func (n *newestState) removeUpTo(sequence uint64) {
	for s := sequence; s > n.removedUpTo && len(n.byKey)+len(n.byRequest)+len(n.byIdempotency) > 0; s-- {
		e := n.data.log.at(s)
		if e == nil {
			break
		}

		// A key stays in the index if a later entry has written it again.
		for i := range e.WriteCount() {
			if w := e.Write(i); n.byKey[string(w.Key)] == w {
				delete(n.byKey, string(w.Key))
			}
		}
		if n.byRequest[e.Request] == e {
			delete(n.byRequest, e.Request)
		}
		if e.Idempotency != nil && n.byIdempotency[e.Idempotency.ID] == e {
			delete(n.byIdempotency, e.Idempotency.ID)
		}
	}
	n.removedUpTo = sequence
}

// hasUncommittedKeyOf reports whether an uncommitted entry writes one of the operation's keys.
func (n *newestState) hasUncommittedKeyOf(op *Operation) bool {
	for key := range op.keys {
		if n.byKey[string(key)] != nil {
			return true
		}
	}
	return false
}

// version returns the newest version of a key, uncommitted entries included. ok is false if
// the key is absent, in which case the version carries the sequence of the uncommitted delete, or zero.
func (n *newestState) version(key []byte) (v entry.Version, ok bool, err error) {
	if e := n.byKey[string(key)]; e != nil {
		return e.Version(), e.Kind == entry.Put, nil
	}
	return n.data.state.Lookup(key)
}

// value is like version, but also returns the value. The key must exist.
func (n *newestState) value(key []byte) ([]byte, entry.Version, error) {
	if e := n.byKey[string(key)]; e != nil {
		return e.Value, e.Version(), nil
	}
	value, version, _, err := n.data.state.Get(key)
	return value, version, err
}

func (n *newestState) size(key []byte) (int, error) {
	if e := n.byKey[string(key)]; e != nil {
		return len(e.Value), nil
	}
	return n.data.state.ValueSize(key)
}
