package replica

import (
	"sync/atomic"

	"github.com/holdfast-io/holdfast/dataplane/internal/kv/entry"
	"github.com/holdfast-io/holdfast/partition"
)

// A read returns the newest acknowledged value. A primary needs a lease from every replica required for commits:
// without one, a successor may have committed newer values (L3, C2). Until its no-op entry commits, it cannot tell
// whether its uncommitted entries were acknowledged, so their keys wait (T3).
//
// A secondary needs the primary's permission (a grant), and the key must be clean, which means that it has no unapplied
// entry. Every acknowledged write is in the secondary's log, but may not be applied yet (L6, R1). A read at any replica
// waits for a lock that may change its key, or it could see half of a transaction (X3).
//
// Because a process may pause at any moment, a reader loads the value first and checks the lease or grant afterwards,
// with the clock read last.

// Several reads may share that reading of the clock, provided that it follows all of them. These limits keep the values
// that wait for it small.
const (
	// MaxBatchReads is the largest number of such reads.
	MaxBatchReads = 16
	// MaxBatchReadBytes is the total size of their values at which no further read joins.
	MaxBatchReadBytes = 4 << 10
)

// View is what readers outside the executor may know of a replica. Only the times of its lease or grant change.
// For any other change, a replica publishes a new View (Host.Publish).
type View struct {
	Epoch       partition.Epoch
	Lineage     uint32
	Serving     bool // a primary whose no-op entry is committed: its applied values are the newest acknowledged
	SoleReplica bool // no other replica is in sync, so reads need no lease
	Diverged    bool // the data may be wrong, so the copy does not even serve stale reads (C9)
	DirtyKeys   *DirtyKeys
	Deletes     *DeleteTable
	lockedKeys  *DirtyKeys

	until   atomic.Int64  // the expiry of the lease if Serving is set, otherwise of the grant
	origin  atomic.Int64  // the reading of this node's clock that stands for logged time zero
	horizon atomic.Uint64 // a logged time that the primary cannot pass while the grant is valid
}

// Until sets the expiry of the view's lease or grant, and returns the view. Only the replica's owner calls Until.
func (v *View) Until(end Time) *View {
	v.until.Store(int64(end))
	return v
}

// LeaseUntil returns the expiry of a serving primary's lease (L3), or NoTime.
func (v *View) LeaseUntil() Time {
	if !v.Serving {
		return NoTime
	}
	return Time(v.until.Load())
}

// GrantUntil returns the expiry of a secondary's read grant in this epoch (L6), or NoTime. Under a
// grant, only keys that DirtyKeys reports as clean may be read.
func (v *View) GrantUntil() Time {
	if v.Serving {
		return NoTime
	}
	return Time(v.until.Load())
}

// MayBeLocked reports whether a transaction may have locked the key to write it (X3). A reader at any replica calls it
// before it reads the value, and leaves such a key to the primary's executor.
func (v *View) MayBeLocked(key []byte) bool {
	return v.lockedKeys != nil && !v.lockedKeys.AllClean() && !v.lockedKeys.IsClean(key)
}

// MayList reports whether a list of all keys may begin: at a serving primary, or at a secondary with a grant that has
// applied all writes. The list then takes the steps of a read.
//
// A snapshot also needs the locks. A secondary that has not applied a committed Prepare lacks its lock, although no key
// is dirty, so a secondary with any lock leaves a snapshot to the primary (S2).
func (v *View) MayList(isSnapshot bool) bool {
	if v == nil || v.Serving {
		return v != nil
	}
	if v.GrantUntil() == NoTime || !v.DirtyKeys.AllClean() {
		return false
	}
	return !isSnapshot || v.lockedKeys == nil || v.lockedKeys.AllClean()
}

// MayReadClean reports whether a secondary may return a value as a linearizable result (R1). The
// reader takes these steps, in this order:
//
//  1. load a view that has a grant;
//  2. check that the key is clean (DirtyKeys.IsClean);
//  3. read the value;
//  4. load the view again, v, and check that the epoch is still the same;
//  5. read the clock, and pass it as now.
func (v *View) MayReadClean(now Time) bool {
	return v != nil && now < v.GrantUntil()
}

// MayRead reports whether a primary may return a value as a linearizable result (L3). The reader
// first reads the value, then loads v, then reads the clock and passes it as now.
func (v *View) MayRead(now Time) bool {
	return v != nil && v.Serving && (v.SoleReplica || now < v.LeaseUntil())
}

// LoggedAt returns the primary's logged time at now. At a secondary it is an estimate, which is behind by the
// delay of the last beacon.
func (v *View) LoggedAt(now Time) entry.LoggedTime {
	return toLoggedTime(now.Sub(Time(v.origin.Load())))
}

// IsUnexpired reports whether a value with that expiry has certainly not expired at the primary. The entry that deletes
// a value may be late, so a value could otherwise outlive its TTL (R2). The reader calls IsUnexpired after MayRead or
// MayReadClean, with the same time.
func (v *View) IsUnexpired(expires entry.LoggedTime, now Time) bool {
	if v.Serving {
		return expires > v.LoggedAt(now)
	}
	return expires > entry.LoggedTime(v.horizon.Load())
}

// MayListExpiry reports whether a list may rely on this replica's clock for a value with that expiry. The estimate of a
// secondary lags behind, so it leaves a value that may have expired to the primary (S5). The reader calls MayListExpiry
// as it would call IsUnexpired.
func (v *View) MayListExpiry(expires entry.LoggedTime, now Time) bool {
	return v.Serving || expires == entry.Never || v.IsUnexpired(expires, now)
}

// renew sets the times of a lease or a grant. A reader that sees an expiry must find a horizon that covers it, which is
// why the expiry is stored last and the horizon never decreases.
func (v *View) renew(until, origin Time, horizon entry.LoggedTime) {
	v.origin.Store(int64(origin))
	v.horizon.Store(max(v.horizon.Load(), uint64(horizon)))
	v.Until(until)
}

// publish brings the View of readers outside the executor up to date.
func (r *replica) publish() {
	epoch := r.epoch()
	serving := r.role == Serving
	diverged := r.isDiverged() || r.preserved // a copy bound for the quarantine may have applied uncommitted entries

	until := NoTime
	origin := r.grantOrigin
	alone := false
	if serving {
		until, alone = r.lease()
		origin = r.clock.origin()
	} else if r.role == Secondary {
		until = r.grantUntil
	}

	if v := r.view; v != nil && v.Epoch == epoch && v.Lineage == r.lineage {
		allowsSameReads := v.Serving == serving && v.SoleReplica == alone && v.Diverged == diverged
		if allowsSameReads {
			v.renew(until, origin, r.grantHorizon)
			return
		}
	}

	r.view = &View{
		Epoch:       epoch,
		Lineage:     r.lineage,
		Serving:     serving,
		SoleReplica: alone,
		Diverged:    diverged,
		DirtyKeys:   r.dirtyKeys,
		Deletes:     r.deletes,
		lockedKeys:  &r.transactions.locks.published,
	}
	r.view.renew(until, origin, r.grantHorizon)
	r.group.cfg.Host.Publish(r.id, r.view)
}

// tryRead responds to a Get from the applied state. It returns false, and does nothing, if the value has expired.
func (r *replica) tryRead(op *Operation) bool {
	version, ok, err := r.state.Lookup(op.Key)
	if err != nil {
		r.reject(op, StorageFailed)
		return true
	}
	if ok && r.isExpired(version) {
		return false
	}

	response := Response{
		Tag:       op.Tag,
		Outcome:   Found,
		Result:    entry.Result{Sequence: version.Sequence, Existed: ok},
		Format:    version.Format,
		ExpiresIn: version.TimeLeft(r.loggedNow()),
	}
	if !ok {
		response.Outcome = NotFound
		response.Absence = r.deletes.Absence(op.Key, r.lineage, r.applied)
		r.respondLeased(response)
		return true
	}

	size, err := r.state.ValueSize(op.Key)
	if err != nil {
		r.reject(op, StorageFailed)
		return true
	}
	if !op.hasRoomFor(size) {
		response.OmittedSize = size
		r.respondLeased(response)
		return true
	}

	if !r.group.cfg.reserve(op, Copies{Returned: size}) {
		return true // the host has taken the operation back
	}
	response.Value, _, _, err = r.state.Get(op.Key)
	if err != nil {
		r.reject(op, StorageFailed)
		return true
	}
	r.respondLeased(response)
	return true
}

// respondLeased gives a response that is valid only under the lease (L3, W5).
func (r *replica) respondLeased(response Response) {
	until, alone := r.lease()
	response.Leased = !alone
	response.LeaseUntil = until
	r.respond(response)
}
