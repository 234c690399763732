package replica

import "github.com/holdfast-io/holdfast/partition"

// View is what readers outside the executor may know of a replica. It is immutable. A replica
// publishes a new View for each change (Driver.Publish).
type View struct {
	Epoch       partition.Epoch
	Lineage     uint32
	Serving     bool // a primary whose no-op entry is committed: its applied values are the newest acknowledged
	SoleReplica bool // no other replica is in sync, so reads need no lease
	LeaseUntil  Time
	// GrantUntil is the end of a secondary's read grant in this epoch (L6); zero: no grant. Under a
	// grant, only keys that DirtyKeys reports as clean may be read.
	GrantUntil Time
	DirtyKeys  *DirtyKeys
}

// MayReadClean reports whether a secondary may return a value as a linearizable answer (R1). The
// reader takes these steps, in this order:
//
//  1. load a view that has a grant;
//  2. check that the key is clean (DirtyKeys.IsClean);
//  3. read the value;
//  4. load the view again, v, and check that the epoch is still the same;
//  5. read the clock, and pass it as now.
func (v *View) MayReadClean(now Time) bool {
	return v != nil && now < v.GrantUntil
}

// MayRead reports whether a primary may return a value as a linearizable answer (L3). The reader
// first reads the value, then loads v, then reads the clock and passes it as now.
func (v *View) MayRead(now Time) bool {
	return v != nil && v.Serving && (v.SoleReplica || now < v.LeaseUntil)
}

// publish hands readers outside the executor a new View, if anything in it changed.
func (r *replica) publish() {
	v := View{Lineage: r.lineage, DirtyKeys: r.dirtyKeys}
	if r.conf != nil {
		v.Epoch = r.conf.Epoch
	}
	if r.role == Serving {
		v.Serving = true
		v.LeaseUntil, v.SoleReplica = r.lease()
	}
	if r.role == Secondary {
		v.GrantUntil = r.grantUntil
	}
	if r.view == nil || *r.view != v {
		r.view = &v
		r.g.cfg.Driver.Publish(r.id, r.view)
	}
}
