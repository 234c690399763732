package simulation

import (
	"bytes"
	"slices"
	"time"

	"github.com/holdfast-io/holdfast/dataplane/internal/kv/entry"
	"github.com/holdfast-io/holdfast/dataplane/internal/replication/replica"
	"github.com/holdfast-io/holdfast/dataplane/simulation/violation"
	"github.com/holdfast-io/holdfast/partition"
)

// The bounds of a clock's rate relative to true time.
const (
	minClockRate = 0.9
	maxClockRate = 1.1
)

// expiryGrace is how long a value may outlive its TTL after all faults have ended: for a
// takeover, a slow clock and the sweep.
const expiryGrace = 4 * time.Second

// noCallIndex is the index of a call that no client has made.
const noCallIndex = -1

// isExpiry reports whether an entry deletes an expired value. Only such deletes belong to no request.
func isExpiry(e *entry.Entry) bool { return e.Kind == entry.Delete && e.Request.IsZero() }

// checkExpiry checks a committed delete that no client asked for. expired is the version that the entry replaces, or
// nil if there is none. It must have a TTL, which must have passed in logged time and in true time.
func (t *groundTruth) checkExpiry(expired *keyVersion, e *entry.Entry) {
	w := t.w
	if !isExpiry(e) {
		return
	}

	w.coverage[valuesExpired]++
	if expired == nil {
		return // an unsafe recovery discarded the value
	}

	if !expired.present || expired.write.Expires == entry.Never {
		w.fail(violation.Expiry, "%s: %q expires at sequence %d, but has no value with a TTL (value present: %v)",
			t.id, e.Key, e.Sequence, expired.present)
		return
	}
	if expired.write.Expires > e.LoggedAt {
		w.fail(violation.Expiry, "%s: %q expires at sequence %d in logged time %d, want %d or later",
			t.id, e.Key, e.Sequence, e.LoggedAt, expired.write.Expires)
	}

	if expired.ttlFrom != nil {
		t.checkTTLPassed(expired.ttlFrom)
	}
}

// checkTTLPassed checks that the TTL of a call has passed in true time, which catches a logged time that runs ahead.
// Logged time follows the clocks of the partition's primaries, so it must not outrun the fastest possible clock.
// After an outage it follows the cluster time.
func (t *groundTruth) checkTTLPassed(c *call) {
	w := t.w
	const rounding = 2 * time.Millisecond // logged time counts whole milliseconds
	shortest := time.Duration(float64(c.ttl-rounding) / maxClockRate)
	if skippedAt := t.timeline.skippedAt; skippedAt >= c.startedAt {
		if w.hadWrongMajority {
			return // values expire by the wrong time, as on a single machine with a wrong clock
		}
		shortest -= w.skipError(skippedAt)
	}
	if age := time.Duration(w.now - c.startedAt); age < shortest {
		w.fail(violation.Expiry, "%s: the value of %s expires after %v, want at least %v", t.id, c, age, shortest)
	}
}

// checkHorizon checks a replica's published view that allows a read now. The view must reject a value that has just
// expired by the serving primary's logged time, which is the partition's own clock (rule R2).
func (t *groundTruth) checkHorizon(reader *process, v *replica.View) {
	for _, n := range t.w.nodes {
		if !n.up {
			continue
		}
		primary := n.process.views[t.id]
		now := n.process.now()
		if !primary.MayRead(now) || primary.Lineage != v.Lineage || primary.Epoch < v.Epoch {
			continue
		}

		if logged := primary.LoggedAt(now); v.IsUnexpired(logged, reader.now()) {
			t.w.fail(violation.Expiry, "%s: %s would serve a value that has expired at primary %s, in logged time %d",
				t.id, reader.n.id, n.id, logged)
		}
	}
}

// checkUnexpired checks a value with a TTL that is read without the executor, against true time (rule R2). Within
// an epoch, logged time runs at least as fast as the slowest clock.
func (t *groundTruth) checkUnexpired(q *request, v *replica.View, read entry.Version) {
	w := t.w
	w.coverage[localReadsWithTTL]++
	for _, version := range t.key(q.op.Key).versions {
		if version.sequence != read.Sequence || version.write.Epoch != v.Epoch || t.wasUnsafelyRecovered() {
			continue
		}
		longest := time.Duration(float64(read.TimeLeft(version.write.LoggedAt)) / minClockRate)
		if age := time.Duration(w.now - version.at); age > longest {
			w.fail(violation.Expiry, "%s finds the value with sequence %d after %v, want at most %v", q, version.sequence, age, longest)
		}
	}
}

// checkRefreshed checks that an entry which only changes a value's expiry keeps the value. old is the version that the
// entry replaces, or nil if there is none.
func (t *groundTruth) checkRefreshed(old *keyVersion, e *entry.Entry) {
	if !e.Refreshed || old == nil {
		return
	}

	t.w.coverage[valuesRefreshed]++
	if !old.present || !bytes.Equal(old.value, e.Value) || old.write.Format != e.Format {
		t.w.fail(violation.WrongResult, "%s: sequence %d changes only the expiry of %q, but its value is %q of format %q, "+
			"and was %q of format %q (value present: %v)",
			t.id, e.Sequence, e.Key, e.Value, e.Format, old.value, old.write.Format, old.present)
	}
}

// checkKeptExpiry checks that a write with keepTTL inherits the expiry of the previous value, or never expires if
// there was none. It returns the call that chose the expiry. e is one of the writes of the log entry parent, and old is
// the version that e replaces, or nil.
func (t *groundTruth) checkKeptExpiry(old *keyVersion, parent, e *entry.Entry) *call {
	c := t.w.callOf(parent)
	isPut := e.Kind == entry.Put && !e.Refreshed
	if c == nil || !c.keepTTL || !isPut {
		return c
	}

	want := entry.Never
	chosenBy := c
	if old != nil && old.present {
		want = old.write.Expires
		chosenBy = old.ttlFrom
	}
	if e.Expires != want {
		t.w.fail(violation.Expiry, "%s: %s gives %q the expiry %d at sequence %d, want %d", t.id, c, e.Key, e.Expires, e.Sequence, want)
	}

	if want != entry.Never {
		t.w.coverage[expiriesKept]++
		t.checkKeptInTime(c, parent, e, want)
	}
	return chosenBy
}

// checkKeptInTime checks that the expiry which a write has kept had not passed when the primary evaluated the write.
// An expired value counts as absent, so it has no expiry to pass on.
func (t *groundTruth) checkKeptInTime(c *call, parent, write *entry.Entry, kept entry.LoggedTime) {
	evaluated := parent
	if parent.Kind == entry.Finish { // a Finish only applies the writes that its Prepare has evaluated
		evaluated = findStep(t.log, entry.Prepare, parent.Step().ID)
	}
	if evaluated == nil || kept <= evaluated.LoggedAt {
		t.w.fail(violation.Expiry, "%s: %s keeps the expiry %d of %q, which has passed in logged time %d",
			t.id, c, kept, write.Key, write.LoggedAt)
	}
}

// isOverdue reports whether a value must have expired by an instant, even by the slowest
// clock. The TTL counts from the latest of three events: the write, the end of all faults,
// and the start of the partition's only copy. While no copy runs, the partition's time
// may stand still: see checkOutagesCounted.
func (w *world) isOverdue(t *groundTruth, v *keyVersion, at instant) bool {
	if !v.present || v.write.Expires == entry.Never || !w.healed {
		return false
	}

	if v.ttlFrom == nil {
		return false // only the call records the length of the TTL
	}

	// A value disappears only once its delete has committed, so the check cannot demand the exact instant.
	// expiryGrace does not cover that delay for a value that is written after clockRunsFrom.
	const margin = 300 * time.Millisecond
	clockRunsFrom := max(w.healedAt, t.lastCopyStartedAt).add(expiryGrace)
	longestTTL := time.Duration(float64(v.ttlFrom.ttl) / minClockRate)
	return at > max(v.at, clockRunsFrom).add(longestTTL+margin)
}

// recordLastCopyStart records the start of a node that hosts the only running copy of a
// partition, among the in-sync and eligible ones.
func (n *node) recordLastCopyStart() {
	w := n.w
	m := w.raft.machine.Map()
	for i := range m.Partitions {
		c := &m.Partitions[i]
		counted := slices.Concat(c.Replicas, c.Eligible)
		if _, ok := partition.FindReplica(counted, n.id); !ok {
			continue
		}
		runsElsewhere := func(r partition.Replica) bool { return r.Node != n.id && w.machineOf(r.Node).up }
		if !slices.ContainsFunc(counted, runsElsewhere) {
			w.truth[i].lastCopyStartedAt = w.now
		}
	}
}

// checkExpiredRemoved checks that expired values are deleted, even if no client reads them.
func (w *world) checkExpiredRemoved() {
	for i := range w.keys {
		name := w.keys[i].name
		t := w.truth[w.keys[i].partition]
		latest := t.key(name).latest()
		if latest == nil || t.needsOperator() {
			continue
		}

		if w.isOverdue(t, latest, w.now) && !w.waitsForLostHome(&w.keys[i]) {
			w.fail(violation.Expiry, "%s: the value of %q has not expired, though its TTL has passed", t.id, name)
		}
	}
}

// expirySpans returns the expiries of a key as deletes that no client called. Each took
// effect at some time before it was first applied.
func (w *world) expirySpans(k *key) (out []*span) {
	t := w.truth[k.partition]
	if t.wasUnsafelyRecovered() {
		return nil
	}

	for _, version := range t.key(k.name).versions {
		if !isExpiry(t.log[version.sequence-1]) {
			continue
		}
		c := &call{
			w:          w,
			index:      noCallIndex,
			key:        k,
			action:     replica.Delete,
			outcome:    callApplied,
			sequence:   version.sequence,
			existed:    true,
			returnedAt: version.at,
		}
		out = append(out, &span{call: c, start: 0, end: int64(version.at) << tieBits})
	}
	return out
}
