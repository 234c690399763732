package replica

import (
	"sync/atomic"

	"github.com/holdfast-io/holdfast/dataplane/internal/kv/entry"
	"github.com/holdfast-io/holdfast/partition"
)

// An absent key has no ETag, so two reads that miss it cannot tell whether it had a value in between. Such a value ends
// with a delete in the log, even if it expires. Each replica therefore remembers the last applied delete among the keys
// with the same hash. An unchanged key may look changed, but never the other way round (R3).
//
// A delete of an absent key may stand for commands that have set the key and deleted it again in one commit. It
// therefore counts too, unless the primary has marked it as having no effect.

// marksNoEffect reports whether the primary may log Entry.NoEffect.
func (r *replica) marksNoEffect() bool { return r.group.clusterVersion >= partition.ClusterVersion5 }

// DeleteTable gives absent keys a version. Only the goroutine that runs the executor group updates it, and its exported
// methods are safe for concurrent use. A reader calls Applied, then reads the key, and then calls Absence.
type DeleteTable struct {
	sequences atomic.Pointer[[dirtyKeyCounters]atomic.Uint64] // 4 KiB, or nil before the first delete
	base      atomic.Uint64                                   // any entry up to this one may have deleted any key
	applied   atomic.Uint64
}

// Applied returns a sequence up to which all entries are readable.
func (t *DeleteTable) Applied() uint64 { return t.applied.Load() }

// Absence returns the version of a key that a read has not found. applied is the result of Applied before that read.
func (t *DeleteTable) Absence(key []byte, lineage uint32, applied uint64) entry.Absence {
	return entry.Absence{IsKnown: true, Lineage: lineage, From: t.last(key), Until: applied}
}

// last returns a sequence that is no lower than that of the key's last applied delete.
func (t *DeleteTable) last(key []byte) uint64 {
	last := t.base.Load()
	if sequences := t.sequences.Load(); sequences != nil {
		first, second := slotsOf(key)
		last = max(last, min(sequences[first].Load(), sequences[second].Load()))
	}
	return last
}

// slotsOf returns the two slots of a key. As in a Bloom filter, a key looks deleted only if both have changed. With one
// slot, a lock that is released all the time would abort every WATCH of one in 512 other keys.
func slotsOf(key []byte) (first, second uint64) {
	hash := mixedHash(key)
	return hash >> (64 - dirtyKeyBits), hash << dirtyKeyBits >> (64 - dirtyKeyBits)
}

// note records the deletes of entries that are about to be applied.
func (t *DeleteTable) note(entries []*entry.Entry) {
	for _, e := range entries {
		for i := range e.WriteCount() {
			w := e.Write(i)
			if w.Kind != entry.Delete || w.NoEffect {
				continue
			}
			if t.sequences.Load() == nil {
				t.sequences.Store(new([dirtyKeyCounters]atomic.Uint64))
			}
			first, second := slotsOf(w.Key)
			t.sequences.Load()[first].Store(e.Sequence)
			t.sequences.Load()[second].Store(e.Sequence)
		}
	}
}

// reset starts over with a state that contains the entries up to applied. A state does not show what they have deleted.
func (t *DeleteTable) reset(applied uint64) {
	t.base.Store(applied)
	t.sequences.Store(nil)
	t.applied.Store(applied)
}
