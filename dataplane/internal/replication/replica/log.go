package replica

import (
	"cmp"
	"slices"
	"sort"
	"sync/atomic"
	"time"

	"github.com/cespare/xxhash/v2"

	"github.com/holdfast-io/holdfast/dataplane/internal/kv/entry"
	"github.com/holdfast-io/holdfast/dataplane/internal/kv/invariant"
	"github.com/holdfast-io/holdfast/partition"
)

// The log has no gaps, and its epochs never decrease. Only one primary logs in an epoch, so two logs that share a
// position (sequence and epoch) are identical up to there. Every comparison of logs relies on that (W2, T2).
//
//   - An entry counts as durable only if the log still contains it when its sync is reported. Otherwise the sync of a
//     replaced entry would count for its replacement (W2).
//   - A key is dirty from before its entry can be acknowledged until its value is readable, so a secondary never serves
//     a value that an acknowledged write has replaced (R1).
//   - Logged time follows the entries and the monotonic clock, so no TTL depends on a node's wall clock (Q5).
//     Only a takeover after an outage skips forward (anchor.go).

// localData is the replica's log and state, on disk or on the way there.
type localData struct {
	lineage        uint32
	adopted        partition.Epoch          // the highest epoch handed to the WAL
	adoptedConf    *partition.Configuration // the configuration of that epoch
	adoptedDurable partition.Epoch          // the highest epoch on disk

	state        State // nil if this node stores no copy
	log          window
	clock        loggedClock
	served       servedClock
	appendedAt   Time // when this incarnation last appended an entry
	diskTimer    stopwatch
	dirtyKeys    *DirtyKeys // the keys of unapplied entries, for readers outside the executor
	deletes      *DeleteTable
	transactions *transactionTable
	expiryCredit int // how many expired values the sweep may delete beyond its share; see creditExpiry

	durable   uint64 // entries up to this sequence are on disk
	committed uint64
	applied   uint64
	flushed   uint64 // entries up to this sequence are in the partition's file
	// accepted is the last entry that matched a primary's log on arrival. The replica has acknowledged
	// the entries up to there, or will after their sync, so primaries may rely on these entries.
	accepted uint64

	mark        partition.Mark  // what is wrong with the copy (C9)
	markDurable partition.Mark  // the mark on disk
	markedIn    partition.Epoch // the epoch in which the mark was set, or noEpoch if an earlier incarnation set it

	// unverified means that the log may have lost its end before this incarnation started (T4).
	unverified         bool
	preserved          bool // the copy has entries that the new lineage lacks, and goes to the quarantine (T5)
	installingSnapshot bool // storage is replacing the copy
}

// hasCopy reports whether this node stores data of the partition.
func (d *localData) hasCopy() bool { return d.state != nil }

// appendEntry adds an entry to the log in memory, and hands it to the disk.
func (r *replica) appendEntry(e *entry.Entry) {
	r.assertMayAppend(e)

	r.addEntry(e, r.group.now)
	r.appendedAt = r.group.now
	if r.log.bytes(r.durable, e.Sequence) <= maxTimedBytes {
		r.diskTimer.start(e.Sequence, r.group.now)
	}
	r.group.writeRecord(r, e.Position, noEpoch, entry.Record{Partition: r.id, Lineage: r.lineage, Entry: e})
}

func (d *localData) addEntry(e *entry.Entry, now Time) {
	d.clock.observeEntry(e.LoggedAt, now)
	d.dirtyKeys.add(e)
	d.transactions.appended(e)
	d.log.append(e)
}

// apply makes the entries up to sequence readable.
func (d *localData) apply(sequence uint64) {
	entries := d.log.between(d.applied, sequence)
	d.deletes.note(entries) // this precedes Apply, or a reader could miss both a value and its delete (R3)
	d.state.Apply(entries)
	d.deletes.applied.Store(sequence)
	for _, e := range entries {
		d.dirtyKeys.remove(e) // this follows Apply, or a reader could take the old value for the newest (R1)
		d.transactions.applied(e)
	}
	d.applied = sequence
}

// logBytes returns the size of the log in memory.
func (d *localData) logBytes() int { return d.log.bytes(d.log.base.Sequence, d.log.last().Sequence) }

func (d *localData) uncommittedBytes() int { return d.log.bytes(d.committed, d.log.last().Sequence) }

func (d *localData) logEnd() partition.LogEnd {
	last := d.log.last()
	return partition.LogEnd{Epoch: last.Epoch, Sequence: last.Sequence}
}

// truncateFrom removes the entries from sequence on. The entries stay on disk until the next entry
// replaces them.
func (r *replica) truncateFrom(sequence uint64) {
	invariant.Assert(sequence > r.committed, "a committed entry is never truncated (T2)", r)

	r.untrackEntriesFrom(max(sequence, r.applied+1))
	r.clock = loggedClock{at: r.group.now} // the removed entries may be ahead of those that replace them (Q5)
	r.log.truncate(sequence - 1)
	r.diskTimer = stopwatch{}
	r.durable = min(r.durable, sequence-1)
	r.accepted = min(r.accepted, sequence-1)
}

// untrackEntriesFrom undoes the effect on the dirty and locked keys of all entries from sequence on. These entries
// must be unapplied.
func (d *localData) untrackEntriesFrom(sequence uint64) {
	for s := sequence; ; s++ {
		e := d.log.at(s)
		if e == nil {
			return
		}
		d.dirtyKeys.remove(e)
		d.transactions.truncated(e)
	}
}

// unsynced describes a record that is not known to be on disk.
type unsynced struct {
	record  uint64 // the number of the record
	replica *replica
	last    entry.Position  // the entry in the record, or zero
	adopted partition.Epoch // the epoch that the record adopts, or noEpoch
	mark    partition.Mark  // whether the replica is recorded as corrupt after the record
}

// writeRecord hands a replica's WAL record to the host. It remembers the position of its entry and its adopted epoch,
// either of which may be zero, until Synced reports that the record is on disk.
func (g *ExecutorGroup) writeRecord(r *replica, last entry.Position, adopted partition.Epoch, record entry.Record) {
	g.out.Records = append(g.out.Records, record)
	g.lastRecord++
	g.unsynced = append(g.unsynced, unsynced{
		record:  g.lastRecord,
		replica: r,
		last:    last,
		adopted: adopted,
		mark:    r.mark,
	})
}

// Synced reports that the records numbered after+1 to upTo are on disk. The records of one
// partition are synced in order. The records of different partitions may overtake each other.
func (g *ExecutorGroup) Synced(now Time, after, upTo uint64) {
	invariant.Assert(upTo <= g.lastRecord, "a synced record was handed to the WAL (W2)", g)

	g.advanceClock(now)
	first, _ := slices.BinarySearchFunc(g.unsynced, after+1, func(u unsynced, record uint64) int {
		return cmp.Compare(u.record, record)
	})

	end := first
	for end < len(g.unsynced) && g.unsynced[end].record <= upTo {
		u := g.unsynced[end]
		u.replica.wake()
		u.replica.markDurable = u.mark
		u.replica.onSynced(u.last, u.adopted)
		end++
	}

	g.unsynced = slices.Delete(g.unsynced, first, end)
}

// onSynced records that the entries up to last, or the adoption of an epoch, have reached the disk. It then resumes the
// work that was waiting for them.
func (r *replica) onSynced(last entry.Position, adopted partition.Epoch) {
	if adopted > r.adoptedDurable {
		r.adoptedDurable = adopted
		if r.role.isActingPrimary() {
			// The primary has sent nothing in this epoch, so no replica may be removed for its silence (C3).
			r.resetTimeouts()
			r.group.beacons.due = true
		}
	}

	// The sync does not count if its last entry was replaced in the meantime.
	if last.Sequence > r.durable && r.log.has(last) {
		r.durable = last.Sequence
		if took, isTimed := r.diskTimer.stop(r.durable, r.group.now); isTimed {
			r.group.ackTimes.add(r.group.cfg.Self, took)
		}
	}
	r.maybeVerify()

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
	case Idle: // nothing was waiting for the disk
	}
	r.queueSend()
}

const (
	// minShrunkCapacity is the capacity up to which a window does not bother to shrink its array.
	minShrunkCapacity = 64
	// maxPreallocatedEntries caps the initial capacity of the entries for one message.
	maxPreallocatedEntries = 64
)

// window is the part of a partition's log that is in memory: the entries after base, without gaps.
// The entries up to base are committed and flushed, and are the same in every log of the lineage.
type window struct {
	base    entry.Position
	entries []sizedEntry

	// These fields cache data from the first and the last entry, which every message and tick needs. With hundreds of
	// partitions, those entries are not in the CPU's cache: reading them took 4 % of the CPU time of a pipelined SET.
	end               entry.Position // the position of the last entry, or base
	baseSize, endSize uint64         // the cumulative sizes at base and at end
}

// sizedEntry is an entry with the size of the log up to its end, so that the size of a range is one
// subtraction.
type sizedEntry struct {
	*entry.Entry
	cumulativeSize uint64
}

func (w *window) reset(base entry.Position) { *w = window{base: base, end: base} }

func (w *window) last() entry.Position { return w.end }

// isTrimmed reports whether the entry with that sequence has been dropped from the log in memory.
func (w *window) isTrimmed(sequence uint64) bool { return sequence-1 < w.base.Sequence }

// at returns the entry with that sequence, or nil if it is outside the window.
func (w *window) at(sequence uint64) *entry.Entry {
	if sequence <= w.base.Sequence || sequence > w.last().Sequence {
		return nil
	}
	return w.entries[sequence-w.base.Sequence-1].Entry
}

// position returns the position of the entry with that sequence, which may be base.
func (w *window) position(sequence uint64) (entry.Position, bool) {
	if sequence == w.base.Sequence {
		return w.base, true
	}
	if sequence == w.end.Sequence {
		return w.end, true
	}
	if e := w.at(sequence); e != nil {
		return e.Position, true
	}
	return entry.Position{}, false
}

// has reports whether the log contains the entry at p (T2). Entries before base match every log of the
// lineage, because they are committed.
func (w *window) has(p entry.Position) bool {
	switch {
	case p.Sequence < w.base.Sequence:
		return true
	case p.Sequence == w.base.Sequence:
		return p.Epoch == w.base.Epoch
	case p == w.end:
		return true
	}
	e := w.at(p.Sequence)
	return e != nil && e.Epoch == p.Epoch
}

// isContiguous reports whether the entries follow previous without a gap or a duplicate, and
// whether their epochs neither decrease nor exceed highest (W2).
func isContiguous(previous entry.Position, entries []*entry.Entry, highest partition.Epoch) bool {
	for _, e := range entries {
		if e == nil || e.Sequence != previous.Sequence+1 {
			return false
		}
		if e.Epoch < previous.Epoch || e.Epoch > highest {
			return false
		}
		previous = e.Position
	}
	return true
}

func (w *window) append(e *entry.Entry) {
	w.end = e.Position
	w.endSize += uint64(e.Size())
	w.entries = append(w.entries, sizedEntry{e, w.endSize})
}

// truncate removes the entries after sequence. Slices that were returned earlier keep their contents.
func (w *window) truncate(sequence uint64) {
	if sequence < w.last().Sequence {
		n := int(sequence - w.base.Sequence)
		w.endSize = w.sizeUpTo(sequence)
		w.end, _ = w.position(sequence)
		w.entries = w.entries[:n:n]
	}
}

// trim drops the entries up to sequence from memory.
func (w *window) trim(sequence uint64) {
	e := w.at(sequence)
	if e == nil {
		return
	}

	n := sequence - w.base.Sequence
	w.baseSize = w.sizeUpTo(sequence)
	w.base = e.Position
	clear(w.entries[:n]) // the values are freed, although the array may stay
	w.entries = w.entries[n:]

	if cap(w.entries) > minShrunkCapacity && len(w.entries) < cap(w.entries)/4 {
		w.entries = append([]sizedEntry(nil), w.entries...)
	}
}

// bytes returns the size of the entries after from, up to and including to.
func (w *window) bytes(from, to uint64) int {
	return int(w.sizeUpTo(to) - w.sizeUpTo(from))
}

func (w *window) sizeUpTo(sequence uint64) uint64 {
	switch {
	case sequence <= w.base.Sequence:
		return w.baseSize
	case sequence >= w.last().Sequence:
		return w.endSize
	}
	return w.entries[sequence-w.base.Sequence-1].cumulativeSize
}

// after returns the next entries after sequence, at most limit bytes. If the first entry is larger, the
// result is that entry alone. sequence must not be before base.
func (w *window) after(sequence uint64, limit int) []*entry.Entry {
	var out []*entry.Entry
	size := 0
	for s := sequence + 1; ; s++ {
		e := w.at(s)
		if e == nil || (size > 0 && size+e.Size() > limit) {
			return out
		}

		if out == nil {
			out = make([]*entry.Entry, 0, min(w.last().Sequence-sequence, maxPreallocatedEntries))
		}
		out = append(out, e)
		size += e.Size()
	}
}

// between returns the entries after from, up to and including to. All of them must be in the window.
func (w *window) between(from, to uint64) []*entry.Entry {
	out := make([]*entry.Entry, 0, to-from)
	for s := from + 1; s <= to; s++ {
		out = append(out, w.at(s))
	}
	return out
}

// findConflictByEpoch returns the last sequence where this log may match a log that ends at p: the
// last entry with neither a higher sequence nor a higher epoch than p, but not before base. The search
// relies on epochs that never decrease along a log.
func (w *window) findConflictByEpoch(p entry.Position) uint64 {
	if p.Sequence <= w.base.Sequence {
		return w.base.Sequence
	}
	n := min(len(w.entries), int(p.Sequence-w.base.Sequence))
	i := sort.Search(n, func(i int) bool { return w.entries[i].Epoch > p.Epoch })
	return w.base.Sequence + uint64(i)
}

// loggedClock keeps a partition's logged time (Q5): the time of the last entry, plus the time since this replica
// created or received that entry. A new primary thus continues from the current time rather than from the last entry's.
type loggedClock struct {
	last  entry.LoggedTime // the newest time that is known
	at    Time             // when this replica learned that time
	entry entry.LoggedTime // the time of the last entry, or of the applied state; the next entry is not earlier
}

// now returns the logged time at now.
func (c *loggedClock) now(now Time) entry.LoggedTime {
	return c.last + entry.LoggedTime(max(0, now.Sub(c.at))/time.Millisecond)
}

// origin returns the reading of this node's clock that stands for logged time zero. advance does not change it.
func (c *loggedClock) origin() Time { return c.at.Add(-time.Duration(c.last) * time.Millisecond) }

// toLoggedTime returns the logged time that is d after its origin.
func toLoggedTime(d time.Duration) entry.LoggedTime {
	return entry.LoggedTime(max(0, d) / time.Millisecond)
}

// advance returns the logged time for a new entry of this primary. Fractions of a millisecond count
// for the next entry, because entries may follow each other within a millisecond.
func (c *loggedClock) advance(now Time) entry.LoggedTime {
	t := c.now(now)
	c.at = c.at.Add(time.Duration(t-c.last) * time.Millisecond)
	c.last = t
	c.entry = t
	return t
}

// observeEntry sets the clock to the time of the newest entry. That may be earlier than the known time,
// if the primary missed the last commit update of its predecessor. If the clock did not go back then,
// values would expire too early after the next failover.
func (c *loggedClock) observeEntry(t entry.LoggedTime, now Time) {
	c.entry = t
	if t != c.last {
		c.last = t
		c.at = now
	}
}

// observeUpdate sets the clock to the time of a commit update or a skip, unless that is older than the last entry.
func (c *loggedClock) observeUpdate(t entry.LoggedTime, now Time) {
	if t >= c.entry {
		c.last = t
		c.at = now
	}
}

// loggedNow returns the partition's logged time at this input.
func (r *replica) loggedNow() entry.LoggedTime { return r.clock.now(r.group.now) }

// isExpired reports whether a value has expired by this primary's logged time.
func (r *replica) isExpired(v entry.Version) bool {
	return v.Expires != entry.Never && v.Expires <= r.loggedNow()
}

// DirtyKeys tells readers outside the executor which keys have entries that are not applied yet. It counts entries by a
// hash of their keys, so a clean key may look dirty, but never the other way round.
//
// Only the goroutine that runs the executor group updates the counters. IsClean is safe for concurrent use.
type DirtyKeys struct {
	counts atomic.Pointer[[dirtyKeyCounters]atomic.Uint32] // nil before the first write
	total  atomic.Uint32
}

// Under load a partition has some dozens of unapplied entries. With 512 counters, a clean key rarely
// shares a counter with these entries. The counters take 2 KiB for each replica that had a write.
const (
	dirtyKeyBits     = 9
	dirtyKeyCounters = 1 << dirtyKeyBits
)

// counterOf returns the index of a key's counter.
func counterOf(key []byte) uint64 { return mixedHash(key) >> (64 - dirtyKeyBits) }

// mixedHash returns a hash whose highest bits differ among the keys of one partition, although those keys share some
// bits of their plain hash.
func mixedHash(key []byte) uint64 {
	const goldenRatio = 0x9e3779b97f4a7c15 // the multiplier of Fibonacci hashing
	return xxhash.Sum64(key) * goldenRatio
}

// IsClean reports whether the key has no unapplied entry. A value that is read from the state after
// this call was the newest one at some moment since the call.
func (d *DirtyKeys) IsClean(key []byte) bool {
	counts := d.counts.Load()
	return counts == nil || counts[counterOf(key)].Load() == 0
}

// AllClean reports whether there is no unapplied entry. The state as it is after this call was the
// newest one at some moment since the call. Lists need AllClean, because a list also shows which keys have
// no value.
func (d *DirtyKeys) AllClean() bool { return d.total.Load() == 0 }

func (d *DirtyKeys) add(e *entry.Entry) {
	for i := range e.WriteCount() {
		d.count(e.Write(i).Key, 1)
	}
}

func (d *DirtyKeys) remove(e *entry.Entry) {
	for i := range e.WriteCount() {
		d.count(e.Write(i).Key, -1)
	}
}

// count adds delta to a key's counter. A negative delta wraps around, which subtracts it.
func (d *DirtyKeys) count(key []byte, delta int) {
	if d.counts.Load() == nil {
		d.counts.Store(new([dirtyKeyCounters]atomic.Uint32))
	}
	d.total.Add(uint32(delta))
	d.counts.Load()[counterOf(key)].Add(uint32(delta))
}
