package replica

import (
	"cmp"
	"slices"

	"github.com/holdfast-io/holdfast/dataplane/entry"
	"github.com/holdfast-io/holdfast/partition"
)

// unsynced describes records of one replica that are not known to be on disk.
type unsynced struct {
	record  uint64 // the number of the last of them
	replica *replica
	last    entry.Position  // the last entry in them, or zero
	adopted partition.Epoch // the epoch adopted with them, or zero
}

// writeRecords hands records of one replica to the driver.
func (g *Shard) writeRecords(r *replica, last entry.Position, adopted partition.Epoch, records ...entry.Record) {
	g.out.Records = append(g.out.Records, records...)
	g.lastRecord += uint64(len(records))
	g.unsynced = append(g.unsynced, unsynced{record: g.lastRecord, replica: r, last: last, adopted: adopted})
}

// Synced reports that the records numbered after+1 to upTo are on disk. The records of one
// partition are synced in order. Those of another partition may overtake them.
func (g *Shard) Synced(now Time, after, upTo uint64) {
	g.advanceClock(now)
	first, _ := slices.BinarySearchFunc(g.unsynced, after+1, func(run unsynced, record uint64) int { return cmp.Compare(run.record, record) })
	n := first
	for n < len(g.unsynced) && g.unsynced[n].record <= upTo {
		run := g.unsynced[n]
		run.replica.synced(run.last, run.adopted)
		n++
	}
	g.unsynced = slices.Delete(g.unsynced, first, n)
}

// synced continues what waited for this replica's entries up to last, or for the adoption of an
// epoch, to be on disk.
func (r *replica) synced(last entry.Position, adopted partition.Epoch) {
	if adopted > r.adoptedDurable {
		r.adoptedDurable = adopted
		if r.isPrimary() {
			// The primary sent nothing in this epoch until now, so no replica can have answered
			// (C3).
			r.resetTimeouts()
			r.g.beacons.due = true
		}
	}
	if last.Sequence > r.durable && r.log.has(last) { // not if another entry has replaced it
		r.durable = last.Sequence
		r.diskTimer.stop(r.durable, r.g.now, &r.g.delays.disk)
	}
	switch r.role {
	case Secondary, Learner:
		r.scheduleAck(ackNow)
		r.applyCommitted()
	case Waiting:
		r.maybeBecomePrimary()
	case Comparing:
		r.compareLogs()
	case Committing, Serving:
		r.maybeCommit()
	case Idle:
	}
	r.queueSend()
}
