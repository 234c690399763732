package simulation

import (
	"bytes"
	"math"
	"slices"
	"sort"

	"github.com/holdfast-io/holdfast/dataplane/internal/kv/entry"
	"github.com/holdfast-io/holdfast/dataplane/internal/kv/transaction"
	"github.com/holdfast-io/holdfast/dataplane/internal/replication/replica"
	"github.com/holdfast-io/holdfast/dataplane/simulation/violation"
	"github.com/holdfast-io/holdfast/partition"
)

// reference is a single store of all keys, without partitions or locks. A write takes effect in it when its entry
// commits. A transaction takes effect when its entry commits at its home, the partition that decides it. The store
// evaluates the client's transaction itself. Each response must match the store at some moment between call and
// response, which is strict serializability.
type reference struct {
	w        *world
	versions map[string][]*referenceVersion
	// commits maps the entry that committed a transaction, as stored in the ground truth, to its writes.
	commits map[*entry.Entry][]*referenceVersion
	isVoid  bool // the store's checks are off, because an unsafe recovery may have lost a part of any transaction
}

// referenceVersion is a write in the reference store.
type referenceVersion struct {
	keyVersion
	key   *key
	since uint64 // the moment at which the write took effect
}

// awaitsFinish is the sequence of a write that has taken effect, but is not in its participant's log yet.
const awaitsFinish = math.MaxUint64

func newReference(w *world) *reference {
	return &reference{w: w, versions: map[string][]*referenceVersion{}, commits: map[*entry.Entry][]*referenceVersion{}}
}

// moment returns the current moment: the number of commits in all partitions.
func (r *reference) moment() uint64 { return r.w.coverage[entriesCommitted] }

// at returns the store's contents at a moment.
func (r *reference) at(moment uint64) contents {
	return func(name []byte) keyVersion {
		versions := r.versions[string(name)]
		n := sort.Search(len(versions), func(i int) bool { return versions[i].since > moment })
		for _, v := range slices.Backward(versions[:n]) {
			if !v.noEffect {
				return v.keyVersion
			}
		}
		return keyVersion{}
	}
}

// commit applies the next committed entry of any partition.
func (r *reference) commit(id partition.ID, e *entry.Entry) {
	if r.isVoid {
		return
	}

	switch e.Kind {
	case entry.Put, entry.Delete:
		noEffect := e.Kind == entry.Delete && !r.latest(e.Key).present
		r.write(keyVersion{sequence: e.Sequence, present: e.Kind == entry.Put, noEffect: noEffect, value: e.Value, write: e})
	case entry.Transaction, entry.Decide:
		r.transact(e)
		r.finishPart(id, e, r.commits[e])
	case entry.Finish:
		decide := findStep(r.w.truth[e.Step().Home].log, entry.Decide, e.Step().ID)
		r.finishPart(id, e, r.commits[decide])
		if decide == nil {
			r.w.coverage[locksAborted]++
		}
	default: // the other entries change no value
	}
}

// latest returns the last write of a key, even if it had no effect.
func (r *reference) latest(name []byte) keyVersion {
	if versions := r.versions[string(name)]; len(versions) > 0 {
		return versions[len(versions)-1].keyVersion
	}
	return keyVersion{}
}

func (r *reference) write(v keyVersion) *referenceVersion {
	name := v.write.Key
	if r.latest(name).sequence == awaitsFinish {
		r.w.fail(violation.TornTransaction, "%s is written, but its partition lacks the write of a transaction that has committed before", name)
	}
	added := &referenceVersion{keyVersion: v, key: r.w.keyNamed(name), since: r.moment()}
	r.versions[string(name)] = append(r.versions[string(name)], added)
	return added
}

// transact applies the whole transaction that an entry commits.
func (r *reference) transact(e *entry.Entry) {
	w := r.w
	c := w.callOf(e)

	// A late attempt may arrive after the remembered result has expired.
	isReplayed := c.outcome == callApplied && e.Kind == entry.Transaction
	switch {
	case c.committedAs != nil:
		w.fail(violation.Duplicate, "%s commits with %s, but has committed before", c, describeEntry(e))
	case c.outcome != callUnknown && !isReplayed:
		w.fail(violation.FalseRejection, "%s commits with %s, but has ended before: %s",
			c, describeEntry(e), callOutcomeNames[c.outcome])
	}
	c.committedAs = e

	got, err := transaction.DecodeResult([]byte(e.Result().Details))
	want, writes := r.at(r.moment()).evaluate(c.transaction, got.FailedCheck)
	if err != nil || !sameResult(got, want) {
		w.fail(violation.WrongResult, "%s commits with the result %+v (error %v), want %+v", c, got, err, want)
	}

	for _, v := range writes {
		v.sequence = awaitsFinish
		r.commits[e] = append(r.commits[e], r.write(v))
	}
	if got.FailedCheck == transaction.NoFailedCheck && slices.ContainsFunc(c.transaction.Checks, isStayedAbsent) {
		w.coverage[absencesChecked]++
	}
	if e.Kind == entry.Decide {
		w.coverage[transactionsSpanning]++
	}
}

// finishPart assigns an entry's sequence to those writes of a transaction that belong to its partition, and checks that
// the entry contains exactly these. A try that did not commit must write nothing.
func (r *reference) finishPart(id partition.ID, e *entry.Entry, writes []*referenceVersion) {
	var want []keyVersion
	for _, v := range writes {
		if v.key.partition == id && v.sequence == awaitsFinish {
			v.sequence = e.Sequence
			want = append(want, v.keyVersion)
		}
	}
	r.w.truth[id].checkWrites(r.w.callOf(e), e, want)
}

// checkResponse checks a response that reaches a client.
func (r *reference) checkResponse(c *call, resp *replica.Response) {
	if r.isVoid || c.outcome == callUnknown {
		return
	}

	switch {
	case c.committedAs != nil && c.outcome != callApplied:
		r.w.fail(violation.FalseRejection, "%s ends with %q, but has committed with %s",
			c, callOutcomeNames[c.outcome], describeEntry(c.committedAs))
	case c.outcome == callNotApplied: // the response reveals nothing about the store
	case c.outcome == callDecided:
		r.checkDecided(c, resp)
	case c.transaction != nil:
		r.checkAcknowledged(c, resp)
	case !c.isWrite():
		r.checkRead(c)
		if resp.Absence.IsKnown {
			r.checkAbsence(c, resp.Absence)
		}
	default: // groundTruth.checkResponse has checked the write of a single key
	}
}

// fitsSince reports whether the store has met a condition at some moment since a call.
func (r *reference) fitsSince(c *call, fits func(contents) bool) bool {
	for moment := c.startMoment; moment <= r.moment(); moment++ {
		if fits(r.at(moment)) {
			return true
		}
	}
	return false
}

// checkRead checks a call for one key that has written nothing.
func (r *reference) checkRead(c *call) {
	fits := r.fitsSince(c, func(store contents) bool {
		if v := store(c.key.name); v.present {
			return v.sequence == c.sequence
		}
		return c.sequence == noValue
	})
	if fits {
		return
	}

	kind := violation.StaleRead
	switch {
	case c.sequence == noValue: // an absence has no sequence, so it may be old or uncommitted
		kind |= violation.DirtyRead
	case c.sequence > uint64(len(r.w.truth[c.key.partition].log)):
		kind = violation.DirtyRead
	}
	r.w.fail(kind, "%s returns sequence %d, which the reference store has not had since the call", c, c.sequence)
}

// seenAbsence is the version of an absent key that a read has returned.
type seenAbsence struct {
	entry.Absence
	moment uint64 // when the client received it
}

// checkAbsence checks that the version of an absent key does not overlap one from before the key's last write (rule R3).
func (r *reference) checkAbsence(c *call, absence entry.Absence) {
	var writtenAt uint64
	for _, v := range r.versions[string(c.key.name)] {
		if v.since <= c.startMoment && !v.noEffect {
			writtenAt = v.since
		}
	}

	for _, earlier := range c.key.absences {
		if earlier.moment < writtenAt && absence.Overlaps(earlier.Absence) {
			r.w.fail(violation.StaleRead, "%s returns the absence %+v, which overlaps %+v although the key was written in between",
				c, absence, earlier.Absence)
		}
	}
	c.key.absences = append(c.key.absences, seenAbsence{Absence: absence, moment: r.moment()})
}

// checkDecided checks a transaction that has written nothing.
func (r *reference) checkDecided(c *call, resp *replica.Response) {
	got, err := transaction.DecodeResult(resp.Value)
	fits := err == nil && r.fitsSince(c, func(store contents) bool {
		want, writes := store.evaluate(c.transaction, got.FailedCheck)
		return len(writes) == 0 && sameResult(got, want)
	})
	if !fits {
		r.w.fail(violation.WrongResult, "%s has the result %+v (error %v), which the reference store has not given since the call",
			c, got, err)
	}
	if c.idempotency != nil {
		r.checkNotRemembered(c)
	}
}

// checkNotRemembered checks that a transaction was not evaluated although the result of its Idempotency-Key was known.
func (r *reference) checkNotRemembered(c *call) {
	for _, home := range r.w.partitionsOf(c) {
		for _, first := range home.idempotent[c.idempotency.ID] {
			committedBeforeCall := home.commitNumbers[first.Sequence-1] <= c.startMoment
			isRemembered := first.LoggedAt+idempotencyRetention > home.log[len(home.log)-1].LoggedAt
			if committedBeforeCall && isRemembered {
				r.w.fail(violation.Duplicate, "%s is evaluated, but %s has committed with its Idempotency-Key", c, describeEntry(first))
			}
		}
	}
}

// checkAcknowledged checks the acknowledgement of a committed transaction, or of a retry of one. From now on, lists
// and watches must show all its writes, and no new write may precede them in a log (rule X8).
func (r *reference) checkAcknowledged(c *call, resp *replica.Response) {
	w := r.w
	e := w.truth[resp.Partition].idempotentEntry(c.idempotency, c.sequence)
	if e == nil {
		e = c.committedAs
	}
	if e == nil || e.Result() != resp.Result {
		w.fail(violation.WrongResult, "%s is acknowledged with %+v, but has not committed with that result", c, resp.Result)
	}

	for _, v := range r.commits[e] {
		if v.sequence == awaitsFinish {
			w.fail(violation.TornTransaction, "%s is acknowledged, but a list of %s would lack its write of %s", c, v.key.partition, v.key.name)
		}
		w.truth[v.key.partition].recordSeen(v.key.name, v.sequence)
	}
}

// checkComplete checks at the end that every write of the store has reached its partition.
func (r *reference) checkComplete() {
	if r.isVoid || r.w.needsOperator() {
		return
	}
	for _, k := range r.w.keys {
		if r.latest(k.name).sequence == awaitsFinish {
			r.w.fail(violation.TornTransaction, "%s has never got a committed transaction's write of %s", k.partition, k.name)
		}
	}
}

// callOf returns the call that an entry belongs to; nil for an expiry or a no-op entry.
func (w *world) callOf(e *entry.Entry) *call {
	if s := e.Step(); s != nil {
		return w.callsByRequest[entry.RequestID(s.ID)]
	}
	return w.callsByRequest[e.Request]
}

func (k *key) hasName(name []byte) bool { return bytes.Equal(k.name, name) }

func (w *world) keyNamed(name []byte) *key {
	return &w.keys[slices.IndexFunc(w.keys, func(k key) bool { return k.hasName(name) })]
}
