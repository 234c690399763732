package replica

import (
	"slices"
	"time"

	"github.com/holdfast-io/holdfast/dataplane/internal/kv/entry"
	"github.com/holdfast-io/holdfast/partition"
)

// A backup must capture all partitions at one point in time, or it could contain a client's later write without an
// earlier one. Each primary therefore suspends its commits, which is called a hold, and reports its position (B1).
// Resume confirms that position only if the hold is still in place and the primary's lease is valid. Without the lease,
// another primary could have committed in the meantime (B2).
//
// A hold stops only commits, and expires after a limit, so a failed backup cannot stop the writes (B3). A primary that
// cannot commit its no-op entry is stranded. The backup then includes that primary's unapplied entries (its tail),
// because they may be the last copy of acknowledged writes (B4).

// A list holds only the writes to its own keys, and does so before they are logged (see range_hold.go). Both kinds of
// hold are confirmed by the same Resume, and neither excludes the other.

// Point is the state of a partition at one point in time.
type Point struct {
	Lineage  uint32
	Position entry.Position   // the last entry
	Hash     uint64           // the rolling hash of all entries up to there
	Now      entry.LoggedTime // the partition's logged time at that point
}

// HoldResult is the result of a step of a hold.
type HoldResult uint8

// Any result other than Held invalidates the points of all partitions.
const (
	HoldNotServing HoldResult = iota
	HoldBusy
	HoldOver
	HoldNoLease
	Held
	HoldDraining

	// LastHoldResult is the highest HoldResult.
	LastHoldResult = HoldDraining
)

var holdResultNames = [...]string{
	HoldNotServing: "the replica is not a serving primary",
	HoldBusy:       "another backup holds the primary",
	HoldOver:       "the hold ended early, by its time limit or a change of the primary",
	HoldNoLease:    "the primary has no lease",
	Held:           "held",
	HoldDraining:   "earlier writes of the keys have not committed in time",
}

// String returns the reason for a rejection.
func (h HoldResult) String() string { return holdResultNames[h] }

// hold records that a primary has suspended some or all of its writes. The zero value means that it has not.
type hold struct {
	id    uint64
	since Time
	limit time.Duration // how long the hold lasts without a Resume; the next tick then commits (B3)
}

func (h hold) isActive() bool { return h != hold{} }

func (h hold) hasExpired(now Time) bool { return h.isActive() && now.Sub(h.since) >= h.limit }

// Tail returns the unapplied entries of a stranded primary, up to its no-op entry. The previous primary may have
// acknowledged them. For any other replica, Tail returns nil.
func (g *ExecutorGroup) Tail(p partition.ID) []*entry.Entry {
	r := g.replicas[p]
	isStranded := r != nil && r.role == Committing && r.isBelowMinInSync()
	if !isStranded || !r.hasLease() {
		return nil
	}
	return r.log.between(r.applied, r.takeover.noopSequence)
}

// Decisions returns a held primary's commit records as of its applied state and its Tail. A backup needs them because
// it keeps the pending writes of a transaction only if the partition that decides it has a commit record (B5).
func (g *ExecutorGroup) Decisions(p partition.ID) []entry.Decision {
	r := g.replicas[p]
	if r == nil || !r.hold.isActive() {
		return nil
	}

	var u entry.Unfinished
	for _, e := range slices.Concat(r.state.Unfinished(), g.Tail(p)) {
		u.Apply(e)
	}
	return u.Decisions()
}

// Hold stops the commits of a serving or stranded primary until Resume or the limit, and returns its applied state
// (B1). The host must add the Tail in the same step, and pass each ID to a partition at most once.
func (g *ExecutorGroup) Hold(now Time, id uint64, p partition.ID, limit time.Duration) (Point, HoldResult) {
	g.advanceClock(now)
	r := g.replicas[p]
	switch {
	case r == nil || (r.role != Serving && g.Tail(p) == nil):
		return Point{}, HoldNotServing
	case r.hold.isActive(): // holds that overlap could stop the commits forever
		return Point{}, HoldBusy
	}

	r.wake()
	r.hold = hold{id: id, since: g.now, limit: limit}
	applied, _ := r.log.position(r.applied) // the log is never trimmed beyond the applied entry
	return Point{Lineage: r.lineage, Position: applied, Hash: r.state.Hash(), Now: r.loggedNow()}, Held
}

// Resume ends a hold of either kind. Held means that no primary has committed a held entry of the partition since the
// hold reported its point (B2). The host must read the clock after the request has arrived.
func (g *ExecutorGroup) Resume(now Time, id uint64, p partition.ID) HoldResult {
	g.advanceClock(now)
	r := g.replicas[p]
	if r == nil || r.role < Committing {
		return HoldOver
	}

	result := Held
	if !r.hasLease() {
		result = HoldNoLease
	}
	if r.endRangeHolds(func(h rangeHold) bool { return h.id == id }) {
		return result
	}
	if !r.hold.isActive() || r.hold.id != id {
		return HoldOver
	}

	r.endHold()
	r.maybeCommit()
	return result
}

func (r *replica) endHold() {
	if r.hold.isActive() {
		r.group.report(Observation{Kind: HoldEnded, Partition: r.id, Pause: r.group.now.Sub(r.hold.since)})
		r.hold = hold{}
	}
}
