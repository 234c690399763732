package storage

import (
	"slices"

	"github.com/holdfast-io/holdfast/dataplane/internal/kv/entry"
	"github.com/holdfast-io/holdfast/dataplane/internal/storage/partitionfile"
	"github.com/holdfast-io/holdfast/dataplane/internal/storage/wal"
	"github.com/holdfast-io/holdfast/partition"
)

// remainsReplay assigns each WAL record to a Copy, which is what remains of one generation of a replica. Unlike
// replay, it continues after a gap, and keeps the entries that later records have replaced or discarded.
type remainsReplay struct {
	isWanted func(partition.ID) bool
	copies   map[partition.ID][]*Copy // in the order of the WAL
	unlogged map[partition.ID][]*Copy // the copies with a file that the WAL has not named yet
	parts    partJoiner
}

// addFile creates the copy for a file. The copy stays in unlogged until a WAL record names its generation.
func (p *remainsReplay) addFile(f remainingFile, states []*partitionfile.SalvagedState) {
	c := &Copy{generation: f.generation, IsQuarantined: f.isQuarantined, States: states}
	if s := states[len(states)-1]; s.HasMeta {
		c.generation = s.Meta.Generation
		c.Lineage = s.Meta.Lineage
	}
	if same := p.takeUnlogged(f.partition, c.generation); same != nil { // a lost file is also in the quarantine
		c.IsQuarantined = c.IsQuarantined || same.IsQuarantined
		c.States = append(c.States, same.States...)
	}
	p.unlogged[f.partition] = append(p.unlogged[f.partition], c)
}

// takeUnlogged removes the copy of a generation from unlogged and returns it, or nil if there is none.
func (p *remainsReplay) takeUnlogged(id partition.ID, generation uint64) *Copy {
	for i, c := range p.unlogged[id] {
		if c.generation == generation {
			p.unlogged[id] = slices.Delete(p.unlogged[id], i, i+1)
			return c
		}
	}
	return nil
}

// prependUnlogged adds the copies that the WAL has never named, as the oldest ones.
func (p *remainsReplay) prependUnlogged() {
	for id, unlogged := range p.unlogged {
		for _, c := range unlogged {
			if last := p.current(id); last != nil && !c.IsQuarantined { // the file may belong to that copy
				c.Mark = last.Mark
			}
		}
		p.copies[id] = append(unlogged, p.copies[id]...)
	}
}

// current returns the partition's latest copy in the WAL so far, or nil.
func (p *remainsReplay) current(id partition.ID) *Copy {
	if all := p.copies[id]; len(all) > 0 {
		return all[len(all)-1]
	}
	return nil
}

// begin makes the copy of a generation the current one.
func (p *remainsReplay) begin(id partition.ID, generation uint64, lineage uint32) *Copy {
	c := p.current(id)
	if c == nil || c.generation != generation {
		c = p.takeUnlogged(id, generation)
		if c == nil {
			c = &Copy{generation: generation}
		}
		p.copies[id] = append(p.copies[id], c)
	}
	c.Lineage = lineage
	return c
}

// ensureCopy returns the copy that a record without a generation belongs to, and begins one if necessary. After a
// gap, a different lineage may mean that the record which began a new copy was lost.
func (p *remainsReplay) ensureCopy(rec *record) *Copy {
	c := p.current(rec.partition)
	if c == nil || (c.Lineage != rec.lineage && !c.HasEnd) {
		c = &Copy{Lineage: rec.lineage}
		p.copies[rec.partition] = append(p.copies[rec.partition], c)
	}
	return c
}

// noteGap notes that records of any partition may be missing.
func (p *remainsReplay) noteGap() {
	p.parts.reset()
	for id := range p.copies {
		c := p.current(id)
		c.HasEnd = false
		c.isInRun = false
	}
}

func (p *remainsReplay) applyBatch(batch wal.SalvagedBatch) {
	if batch.FollowsGap {
		p.noteGap()
	}

	for b := batch.Payload; len(b) > 0; {
		rec, rest, err := p.parts.decode(b)
		b = rest // rest is empty after a record that cannot be decoded
		switch {
		case err != nil:
			p.noteGap()
		case rec.kind == checkpointRecord:
			p.applyCheckpoint(rec.replicas, batch.BeginsWAL)
		case rec.kind.hasPartition() && p.isWanted(rec.partition):
			p.apply(&rec)
		}
	}
}

// applyCheckpoint updates the copies from the checkpoint at the start of a WAL segment.
func (p *remainsReplay) applyCheckpoint(replicas []replicaMeta, beginsWAL bool) {
	for _, m := range replicas {
		if !p.isWanted(m.partition) {
			continue
		}
		c := p.begin(m.partition, m.generation, m.lineage)
		c.Configuration = m.configuration
		c.Mark = m.mark
		c.Flushed = m.flushed

		// A truncation removes only entries that are in the file, unless the replica was lost.
		hasNewestState := slices.ContainsFunc(c.States, func(s *partitionfile.SalvagedState) bool {
			return s.IsNewest && s.HasMeta
		})
		wasNeverFlushed := !m.hasFile && len(c.States) == 0
		truncationLostNothing := hasNewestState || wasNeverFlushed
		if beginsWAL && !c.IsQuarantined && truncationLostNothing {
			c.HasEnd = true
		}
	}
}

// apply is the counterpart of manifest.apply, for a record of one partition.
func (p *remainsReplay) apply(rec *record) {
	switch rec.kind {
	case entryRecord, copyRecord:
		if c := p.ensureCopy(rec); c.Lineage == rec.lineage {
			c.add(rec.entry.Clone())
			if rec.kind == entryRecord { // a copyRecord repeats an earlier entry, so it proves nothing about the end
				c.HasEnd = true
			}
		}
	case adoptedRecord:
		if c := p.ensureCopy(rec); c.Configuration == nil || rec.epoch >= c.Configuration.Epoch {
			c.Lineage = rec.lineage
			c.Configuration = rec.configuration
			c.Mark = rec.mark
		}
	case flushedRecord:
		if c := p.current(rec.partition); c != nil && c.generation == rec.generation {
			c.Flushed = rec.applied
		}
	default:
		p.replace(rec)
	}
}

// replace applies a record that begins or ends a replica: a createdRecord, an installedRecord or a droppedRecord.
func (p *remainsReplay) replace(rec *record) {
	previous := p.current(rec.partition)
	if previous != nil && rec.generation < previous.generation {
		return // a later generation has already replaced that replica
	}

	c := p.begin(rec.partition, rec.generation, rec.lineage)
	c.Flushed = rec.applied
	c.HasEnd = true // the copy's log starts here, so no earlier gap affects it

	// As in the manifest, a snapshot replaces only the data.
	if rec.kind == installedRecord && previous != nil {
		c.Configuration = previous.Configuration
		c.Mark = previous.Mark
	}
}

func (c *Copy) add(e *entry.Entry) {
	if !c.isInRun {
		c.Runs = append(c.Runs, nil)
		c.isInRun = true
	}
	c.Runs[len(c.Runs)-1] = append(c.Runs[len(c.Runs)-1], e)
}
