package simulation

import (
	"slices"
	"time"

	"github.com/holdfast-io/holdfast/dataplane/internal/kv/entry"
	"github.com/holdfast-io/holdfast/dataplane/internal/replication/replica"
	"github.com/holdfast-io/holdfast/partition"
)

// disk is a model of a data directory: store.json, the WAL with group commit, and a file for each partition. What the
// disk stores of one partition is called a copy. The first group of fields survives a crash.
type disk struct {
	w              *world
	store          partition.StoreID
	incarnations   incarnations
	clusterVersion partition.ClusterVersion // a binary needs this cluster version to read the disk
	heldPromise    time.Duration            // the longest promise of any process, as store.json records it
	settings       partition.Settings       // the cluster's settings, as store.json records them
	verifiedLogs   []partition.ID           // what a clean stop has recorded in store.json
	copies         []diskCopy               // indexed by partition

	pending       []pendingRecord // the records that are written and not synced, in order
	syncing       bool
	pendingSince  instant // when the first pending record was written, or the last sync ended if later
	slowUntil     instant // until then, a sync takes up to 1.5 s
	verySlowUntil instant // until then, every sync takes 0.7 s
	stallsUntil   instant // until then, the disk stops for stallTime in every stallPeriod
}

// pendingRecord is a record of the WAL.
type pendingRecord struct {
	entry.Record
	opened, dropped bool           // an empty copy begins, or a copy ends
	group           *executorGroup // nil in a record of storage itself
	ticket          uint64         // the record's number among those of its group
}

func (w *world) newDisk() *disk {
	return &disk{w: w, store: partition.StoreID(w.drawID()), copies: make([]diskCopy, w.settings.Partitions)}
}

// append writes an executor group's records and starts a sync. A group numbers its records with consecutive tickets,
// and the given ticket is that of the last record.
func (d *disk) append(p *process, g *executorGroup, records []entry.Record, ticket uint64) {
	d.startPendingTime()
	for i, r := range records {
		if r.Entry != nil && r.Entry.ClusterVersion > d.clusterVersion {
			d.w.coverage[entriesBeforeMap]++
			d.raiseClusterVersion(r.Entry.ClusterVersion)
		}
		d.pending = append(d.pending, pendingRecord{
			Record: d.w.codec.recodeRecord(r),
			group:  g,
			ticket: ticket - uint64(len(records)-1-i),
		})
	}

	// A crash that was waiting for this write now races with the sync.
	if crash := p.n.pendingCrash; crash != nil && !d.w.healed {
		p.n.pendingCrash = nil
		d.w.after(d.w.between(0, 4*time.Millisecond), crash)
	}
	d.sync(p)
}

// startPendingTime must precede each write. It starts the clock of pendingTime, unless an earlier record has.
func (d *disk) startPendingTime() {
	if len(d.pending) == 0 {
		d.pendingSince = d.w.now
	}
}

// openCopy writes a record that begins an empty copy.
func (d *disk) openCopy(id partition.ID, lineage uint32) {
	d.startPendingTime()
	d.pending = append(d.pending, pendingRecord{Record: entry.Record{Partition: id, Lineage: lineage}, opened: true})
}

// dropCopy writes a record that ends a copy.
func (d *disk) dropCopy(p *process, id partition.ID) {
	d.startPendingTime()
	d.pending = append(d.pending, pendingRecord{Record: entry.Record{Partition: id}, dropped: true})
	d.sync(p)
}

// isDropping reports whether the deletion or replacement of a copy is still waiting for its sync. Meanwhile d.copies
// contains the deleted copy, although the process may already run a new replica.
func (d *disk) isDropping(id partition.ID) bool {
	return slices.ContainsFunc(d.pending, func(r pendingRecord) bool {
		return (r.dropped || r.opened) && r.Partition == id
	})
}

// neutralizeRecords changes the pending records of a copy so that they have no effect, because a
// snapshot has replaced the copy. They precede the snapshot's own record in the WAL.
func (d *disk) neutralizeRecords(id partition.ID, lineage uint32) {
	for i := range d.pending {
		if r := &d.pending[i]; r.Partition == id {
			r.opened = false
			r.dropped = false
			r.Lineage = lineage
		}
	}
}

// reorderPending moves the records that the next sync writes to the front of pending, and
// returns their number. Usually these are all records. Sometimes one entry is large: then
// the records of other partitions behind it are synced first.
func (d *disk) reorderPending() int {
	w := d.w
	if w.healed || !w.chance(w.profile.reorderedSyncs) {
		return len(d.pending)
	}

	large := w.pick(len(d.pending))
	var included, postponed []pendingRecord
	for i, r := range d.pending {
		if i >= large && r.Partition == d.pending[large].Partition {
			postponed = append(postponed, r)
			continue
		}
		if len(postponed) > 0 {
			w.coverage[recordsReordered]++
		}
		included = append(included, r)
	}

	if len(included) == 0 {
		return len(d.pending)
	}
	d.pending = append(included, postponed...)
	return len(included)
}

// ticketRange is a run of an executor group's records: those after one ticket, up to and including
// another.
type ticketRange struct{ after, upTo uint64 }

// ticketRanges returns the executor group's records among those given, in their order.
func (g *executorGroup) ticketRanges(records []pendingRecord) (out []ticketRange) {
	for i := range records {
		r := &records[i]
		if r.group != g {
			continue
		}
		if last := len(out) - 1; last >= 0 && out[last].upTo == r.ticket-1 {
			out[last].upTo = r.ticket
			continue
		}
		out = append(out, ticketRange{r.ticket - 1, r.ticket})
	}
	return out
}

// sync writes the pending records, and repeats that until none is left. A pause of the
// process does not stop the sync, because the kernel does that work. A crash does.
func (d *disk) sync(p *process) {
	if d.syncing || len(d.pending) == 0 {
		return
	}

	d.syncing = true
	w := d.w
	n := p.n
	pid := n.pid
	batch := d.reorderPending()
	w.after(d.syncTime(), func() {
		if !n.up || n.pid != pid || n.disk != d {
			return
		}
		d.finishSync(p, batch)
		d.sync(p)
	})
}

// finishSync makes the first count pending records durable, and notifies their executor groups.
func (d *disk) finishSync(p *process, count int) {
	w := d.w
	d.syncing = false
	synced := make([][]ticketRange, len(p.groups))
	for i, group := range p.groups {
		synced[i] = group.ticketRanges(d.pending[:count])
	}
	for i := range d.pending[:count] {
		d.write(&d.pending[i])
	}
	d.pending = append(d.pending[:0], d.pending[count:]...)
	d.pendingSince = w.now

	for i, group := range p.groups {
		if len(synced[i]) > 0 {
			p.later(w.between(0, 50*time.Microsecond), func() { group.reportSynced(synced[i]) })
		}
	}
}

// reportSynced tells the replicas that these records are durable.
func (g *executorGroup) reportSynced(synced []ticketRange) {
	g.input(func(replicas *replica.ExecutorGroup, now replica.Time) {
		for _, s := range synced {
			replicas.Synced(now, s.after, s.upTo)
		}
	})
}

// discardEntries removes the entries from the partition's pending records, because the copy
// that replaces this one does not contain them.
func (d *disk) discardEntries(id partition.ID) {
	for i := range d.pending {
		if d.pending[i].Partition == id {
			d.pending[i].Entry = nil
		}
	}
}

// syncTime draws the duration of a sync that begins now.
func (d *disk) syncTime() time.Duration {
	w := d.w
	switch {
	case w.healed:
		return w.between(300*time.Microsecond, 3*time.Millisecond)
	case w.now < d.verySlowUntil:
		return 700 * time.Millisecond
	case w.now < d.stallsUntil && time.Duration(w.now)%stallPeriod < stallTime:
		return stallTime - time.Duration(w.now)%stallPeriod
	case w.now < d.slowUntil:
		return w.between(100*time.Millisecond, 1500*time.Millisecond)
	case w.chance(w.profile.slowSyncs):
		return w.between(0, 500*time.Millisecond)
	default:
		return w.between(300*time.Microsecond, 6*time.Millisecond)
	}
}

// pendingTime returns how long records have been waiting without the end of any sync.
func (d *disk) pendingTime() time.Duration {
	if len(d.pending) == 0 {
		return 0
	}
	return time.Duration(d.w.now - d.pendingSince)
}

// crash keeps a random prefix of the records that were not synced, and loses the rest.
func (d *disk) crash() {
	const partialSyncChance = 0.7

	keep := 0
	if len(d.pending) > 0 && d.w.chance(partialSyncChance) {
		keep = d.w.pick(len(d.pending) + 1)
	}
	if keep < len(d.pending) {
		d.w.coverage[unsyncedWritesLost]++
	}

	for i := range d.pending[:keep] {
		d.write(&d.pending[i])
	}
	d.pending = nil
	d.syncing = false
}

// write makes one record durable. A new lineage (after an unsafe recovery) does not change
// what a copy holds.
func (d *disk) write(r *pendingRecord) {
	c := &d.copies[r.Partition]
	if r.dropped {
		*c = diskCopy{}
		return
	}

	if !c.exists || r.opened {
		*c = diskCopy{exists: true, file: &replicaState{w: d.w, id: r.Partition, lineage: r.Lineage}}
	}
	c.lineage = r.Lineage

	// A foreign configuration, which comes from a duplicate of the cluster, is left out. If a crash made it the last
	// record, the next start would freeze the map, and only schedules with restored coordinators include an operator
	// who recovers from that.
	adoptsEpoch := r.Adopted > 0
	isNewest := adoptsEpoch && r.Adopted >= c.adopted
	if isNewest && !slices.ContainsFunc(d.w.foreignConfigurations, r.Configuration.Equal) {
		c.adopted = r.Adopted
		c.configuration = r.Configuration
	}
	if adoptsEpoch {
		c.mark = r.Mark
	}
	if r.Entry != nil {
		c.append(d, r.Entry)
	}
}

// loadCopies returns the copies that a starting process finds.
func (d *disk) loadCopies(p *process) []replica.Copy {
	var out []replica.Copy
	for id := range d.copies {
		c := &d.copies[id]
		if !c.exists {
			continue
		}

		state := c.file.clone(p)
		state.lineage = c.lineage
		from := 0
		for from < len(c.log) && c.log[from].Sequence <= state.applied.Sequence {
			from++
		}

		out = append(out, replica.Copy{
			Partition:     partition.ID(id),
			Lineage:       c.lineage,
			Adopted:       c.adopted,
			Configuration: c.configuration,
			Applied:       state.applied,
			LoggedAt:      state.logged,
			Log:           append([]*entry.Entry(nil), c.log[from:]...),
			State:         state,
			Mark:          c.mark,
			Verified:      slices.Contains(d.verifiedLogs, partition.ID(id)),
		})
	}
	return out
}
