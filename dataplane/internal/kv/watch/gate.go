package watch

import (
	"cmp"
	"container/list"
	"slices"
	"time"

	"github.com/holdfast-io/holdfast/dataplane/internal/kv/entry"
	"github.com/holdfast-io/holdfast/partition"
)

// The parts of a transaction across partitions arrive one by one. A watch of whole transactions sends them at once, as
// any other watch does, but its client withholds each change from the application until a message releases it. A gate
// decides when that happens. DESIGN.md explains its rules, M1 to M6.

// EntryID identifies an entry, and thus all changes with this partition and sequence.
type EntryID struct {
	Partition partition.ID
	Sequence  uint64
}

// part describes an entry that belongs to a transaction across partitions. It is immutable.
type part struct {
	transaction entry.TransactionID
	partitions  []partition.ID // all partitions of the transaction, or nil if the entry does not list them
	prepared    uint64         // the sequence of a Finish's Prepare, or 0 for a Decide
}

// partOf returns nil for an entry that stands alone. So does any entry from before cluster version 6, because other
// nodes may not understand the lock checks that it would require.
func partOf(e *entry.Entry) *part {
	s := e.Step()
	if s == nil || e.ClusterVersion < partition.ClusterVersion6 {
		return nil
	}

	p := &part{transaction: s.ID, prepared: e.Prepared()}
	if len(s.Participants) > 0 {
		p.partitions = slices.Concat(s.Participants, []partition.ID{s.Home})
	}
	return p
}

// A unit consists of the entries that a client must show together: one entry, or the parts of one transaction.
type unit struct {
	number      uint64 // a gate numbers its units from 1
	transaction entry.TransactionID
	arrival     arrival // that of the first part

	// A part may still come from the awaited partitions, or from any partition if awaitsAll is set.
	awaited   []partition.ID
	awaitsAll bool

	entries []EntryID
	writes  []slotWrite
	size    int
	waiters []*unit       // complete units that cannot be released before this one
	element *list.Element // the unit's place in gate.units, or nil once it is released
}

func (u *unit) isComplete() bool { return !u.awaitsAll && len(u.awaited) == 0 }

func (u *unit) isReleased() bool { return u.element == nil }

// arrival tells when changes have reached a gate.
type arrival struct {
	round uint64    // Hub.round at some moment after their commit
	at    time.Time // zero for changes that a watch has replayed, whose age is unknown
}

// slotWrite is a withheld write, which later writes of its hash slot wait for.
type slotWrite struct {
	unit     *unit
	slot     uint16
	sequence uint64
	place    uint64 // the write waits for those of its slot whose sequence is lower than this
}

// These are the approximate sizes of a gate's data, in bytes.
const (
	unitSize      = 256
	slotWriteSize = 128
)

// A gate tracks the changes that clients withhold, without their values. Each group of whole transactions has one,
// which the hub's lock guards, and so does a watch while it follows its group alone.
type gate struct {
	units      list.List // the withheld *unit values, in the order of their numbers
	incomplete []*unit   // the units that await a part, and some that did until recently
	byID       map[entry.TransactionID]*unit
	bySlot     map[uint16][]slotWrite // in the order of the log; the first write of a slot is never a released one

	created  uint64      // the number of the newest unit
	checks   *lockChecks // the checks that were applied last
	released []EntryID   // the entries that the next message releases
	usage    usage
}

// usage measures what gates withhold.
type usage struct{ changes, bytes int }

func (u *usage) add(other usage, sign int) {
	u.changes += sign * other.changes
	u.bytes += sign * other.bytes
}

func (g *gate) isEmpty() bool { return g.units.Len() == 0 }

// hasReleased reports whether all units up to a number are released.
func (g *gate) hasReleased(number uint64) bool {
	return g.isEmpty() || g.units.Front().Value.(*unit).number > number
}

// withheld yields the units that are not released, the oldest first.
func (g *gate) withheld(yield func(*unit) bool) {
	for e := g.units.Front(); e != nil && yield(e.Value.(*unit)); {
		e = e.Next()
	}
}

// admit tracks the changes of a new message, and sets what the message releases (M4). If nothing is withheld before or
// after it, the message is the same as in any other watch.
func (g *gate) admit(c *Content, a arrival) {
	wasIdle := g.isEmpty() && len(g.released) == 0
	if wasIdle && !slices.ContainsFunc(c.Events, func(e Event) bool { return e.part != nil }) {
		return
	}

	for events := c.Events; len(events) > 0; {
		n := 1
		for n < len(events) && events[n].sharesEntryWith(&events[0]) {
			n++
		}
		if events[0].Kind == Changed {
			g.add(events[:n], a)
		}
		events = events[n:]
	}

	if !wasIdle || !g.isEmpty() {
		c.IsGated = true
		c.Release = g.released
	}
	g.released = nil
}

// add tracks the changes of one entry.
func (g *gate) add(changes []Event, a arrival) {
	id := EntryID{changes[0].Partition, changes[0].Write.Sequence}
	p := changes[0].part
	u := g.unitOf(p, a)
	u.entries = append(u.entries, id)

	// A Finish takes the place of its Prepare. Two transactions may finish in opposite orders in two hash slots, and
	// would then wait for each other. But a write before the Prepare has committed first, so it cannot wait for this
	// transaction (M3).
	place := id.Sequence
	if p != nil && p.prepared != 0 {
		place = p.prepared
	}
	for i := range changes {
		w := slotWrite{unit: u, slot: partition.SlotOf(changes[i].Write.Key), sequence: id.Sequence, place: place}
		u.writes = append(u.writes, w)
		g.bySlot[w.slot] = append(g.bySlot[w.slot], w)
	}
	u.size += slotWriteSize * len(changes)
	g.usage.add(usage{changes: len(changes), bytes: slotWriteSize * len(changes)}, +1)

	if p == nil {
		g.release(u)
	} else if !u.isComplete() {
		g.receive(u, id.Partition, p)
	}
}

// unitOf returns the unit of an entry, which is new unless another part has arrived. p is nil if there are no others.
func (g *gate) unitOf(p *part, a arrival) *unit {
	if p == nil {
		return g.newUnit(a)
	}

	u := g.byID[p.transaction]
	if u == nil {
		u = g.await(p.transaction, nil, a)
		g.byID[p.transaction] = u
	}
	return u
}

func (g *gate) newUnit(a arrival) *unit {
	if g.byID == nil {
		g.byID = map[entry.TransactionID]*unit{}
		g.bySlot = map[uint16][]slotWrite{}
	}

	g.created++
	u := &unit{number: g.created, arrival: a, size: unitSize}
	u.element = g.units.PushBack(u)
	g.usage.bytes += u.size
	return u
}

// await adds a unit without entries, which awaits a transaction in some partitions, or in all if they are nil.
func (g *gate) await(id entry.TransactionID, partitions []partition.ID, a arrival) *unit {
	u := g.newUnit(a)
	u.transaction = id
	u.awaited = partitions
	u.awaitsAll = partitions == nil
	if len(g.incomplete) > 2*g.units.Len() { // a long replay must not keep the units that it has released
		g.incomplete = slices.DeleteFunc(g.incomplete, (*unit).isComplete)
	}
	g.incomplete = append(g.incomplete, u)
	return u
}

// receive notes that the part of a partition has arrived (M1). The unit's entries already include it.
func (g *gate) receive(u *unit, from partition.ID, p *part) {
	u.awaited = slices.DeleteFunc(u.awaited, func(id partition.ID) bool { return id == from })
	if u.awaitsAll && p.partitions != nil {
		hasArrived := func(id partition.ID) bool {
			return slices.ContainsFunc(u.entries, func(e EntryID) bool { return e.Partition == id })
		}
		u.awaitsAll = false
		u.awaited = slices.DeleteFunc(slices.Clone(p.partitions), hasArrived)
		g.checks = nil // they may suffice for fewer partitions
	}

	if u.isComplete() {
		g.release(u)
	}
}

// applyChecks completes the units that the checks prove to have no further parts (M2). All changes that the hub had
// read when it returned the checks must have been admitted, except those of the missing partitions.
func (g *gate) applyChecks(checks *lockChecks, missing []partition.ID) {
	isNew := checks != g.checks
	g.checks = checks

	g.incomplete = slices.DeleteFunc(g.incomplete, func(u *unit) bool {
		if u.isComplete() || !isNew {
			return u.isComplete()
		}

		if u.awaitsAll {
			u.awaitsAll = len(missing) > 0 || !checks.clearEverywhere(u)
		}
		u.awaited = slices.DeleteFunc(u.awaited, func(id partition.ID) bool {
			return checks.clear(u, id) && !slices.Contains(missing, id)
		})
		if u.isComplete() {
			g.release(u)
		}
		return u.isComplete()
	})
}

// release releases a complete unit as soon as the earlier writes of its hash slots are released (M3), and then the
// units that have waited for it.
func (g *gate) release(complete *unit) {
	for ready := []*unit{complete}; len(ready) > 0; ready = ready[1:] {
		u := ready[0]
		if earlier := g.blockerOf(u); earlier != nil {
			earlier.waiters = append(earlier.waiters, u)
			continue
		}

		g.remove(u)
		g.released = append(g.released, u.entries...)
		ready = append(ready, u.waiters...)
		u.waiters = nil
	}
}

// blockerOf returns a withheld unit that must be released before u, or nil. It returns the nearest one, so that the
// units behind a stuck transaction form a chain. If all waited for the first one, releasing them could take quadratic
// time, which was several seconds for a hot key after an outage of 15 s.
func (g *gate) blockerOf(u *unit) *unit {
	bySequence := func(w slotWrite, sequence uint64) int { return cmp.Compare(w.sequence, sequence) }
	for _, w := range u.writes {
		writes := g.bySlot[w.slot]
		earlier, _ := slices.BinarySearchFunc(writes, w.place, bySequence)
		for _, other := range slices.Backward(writes[:earlier]) {
			if !other.unit.isReleased() {
				return other.unit
			}
		}
	}
	return nil
}

func (g *gate) remove(u *unit) {
	g.units.Remove(u.element)
	u.element = nil
	g.usage.add(usage{changes: len(u.writes), bytes: u.size}, -1)
	if g.byID[u.transaction] == u {
		delete(g.byID, u.transaction)
	}

	for _, w := range u.writes {
		writes := g.bySlot[w.slot]
		for len(writes) > 0 && writes[0].unit.isReleased() {
			writes = writes[1:]
		}
		g.bySlot[w.slot] = writes
		if len(writes) == 0 {
			delete(g.bySlot, w.slot)
		}
	}

	// A map never shrinks, and an idle watch should not keep the memory of a burst.
	if g.isEmpty() {
		g.byID = nil
		g.bySlot = nil
	}
}

// cursor returns the offsets, but no further than the first withheld entry of each partition. A watch that resumes
// there thus learns again what its client withholds (M5). at may be nil.
func (g *gate) cursor(at *Offsets) *Offsets {
	if at == nil || g.usage.changes == 0 {
		return at
	}

	released := at.clone()
	for u := range g.withheld {
		for _, e := range u.entries {
			offset := &released.List[e.Partition-at.First]
			offset.Sequence = min(offset.Sequence, e.Sequence-1)
		}
	}
	return released
}

// maxWithheldAge is how long a change may be withheld while its watch still counts as up to date.
const maxWithheldAge = time.Second

// overdue returns the partitions with changes that have been withheld for too long, in no order and with duplicates.
func (g *gate) overdue(now time.Time) (partitions []partition.ID) {
	for u := range g.withheld {
		if now.Sub(u.arrival.at) > maxWithheldAge {
			for _, e := range u.entries {
				partitions = append(partitions, e.Partition)
			}
		}
	}
	return partitions
}

// union returns the partitions of several lists, each once and in order.
func union(lists ...[]partition.ID) []partition.ID {
	all := slices.Concat(lists...)
	slices.Sort(all)
	return slices.Compact(all)
}
