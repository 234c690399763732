package storage

import (
	"cmp"
	"encoding/binary"
	"slices"
	"sync"

	"github.com/holdfast-io/holdfast/dataplane/internal/kv/codec"
	"github.com/holdfast-io/holdfast/dataplane/internal/kv/entry"
	"github.com/holdfast-io/holdfast/dataplane/internal/storage/internal/disk"
	"github.com/holdfast-io/holdfast/partition"
)

// replicaMeta is the state of a partition's replica according to the WAL, without the entries. Its
// encoding in a checkpoint:
//
//	partition      uvarint
//	generation     uvarint
//	flags          1        flagExists, flagHasFile
//	lineage        4
//	adopted epoch  uvarint
//	configuration           see appendConfiguration
//	mark           1
//	flushed        uvarint  sequence
//	               uvarint  epoch
type replicaMeta struct {
	partition partition.ID
	// generation counts the replicas of the partition that this directory has had. A file with
	// another generation belongs to another replica.
	generation    uint64
	exists        bool // false after a drop
	lineage       uint32
	adoptedEpoch  partition.Epoch
	configuration *partition.Configuration // the configuration of adoptedEpoch; nil if it is unknown
	mark          partition.Mark           // whether the replica is known to be corrupt
	hasFile       bool                     // the partition's file must exist
	flushed       entry.Position           // the file contains at least the entries up to here
}

const (
	flagExists = 1 << iota
	flagHasFile
)

// minReplicaMetaSize is the smallest encoded size, with one byte for each uvarint and no configuration.
const minReplicaMetaSize = 1 + 1 + 1 + 4 + 1 + 1 + 1 + 2

func (r *replicaMeta) appendTo(dst []byte) []byte {
	dst = binary.AppendUvarint(dst, uint64(r.partition))
	dst = binary.AppendUvarint(dst, r.generation)

	var flags byte
	if r.exists {
		flags |= flagExists
	}
	if r.hasFile {
		flags |= flagHasFile
	}
	dst = append(dst, flags)

	dst = binary.LittleEndian.AppendUint32(dst, r.lineage)
	dst = binary.AppendUvarint(dst, uint64(r.adoptedEpoch))
	dst = appendConfiguration(dst, r.configuration)
	dst = append(dst, byte(r.mark))
	return disk.AppendPosition(dst, r.flushed)
}

func decodeReplicaMeta(r *codec.Reader) replicaMeta {
	meta := replicaMeta{partition: disk.ReadPartition(r), generation: r.Uvarint("generation")}
	flags := r.Byte("flags")
	if flags&^(flagExists|flagHasFile) != 0 {
		r.Fail("flags")
	}
	meta.exists = flags&flagExists != 0
	meta.hasFile = flags&flagHasFile != 0

	meta.lineage = r.Uint32("lineage")
	meta.adoptedEpoch = partition.Epoch(r.Uvarint("epoch"))
	meta.configuration = readConfiguration(r, meta.partition, meta.adoptedEpoch)
	meta.mark = readMark(r)
	meta.flushed = disk.ReadPosition(r)
	return meta
}

// manifest holds the replicaMeta of every partition as of the last record in the WAL. Recovery applies the records
// that it reads, and afterwards the WAL writer applies those that it writes. Because a checkpoint is a copy of the
// manifest, it supersedes all earlier records except entries. manifest is safe for concurrent use.
type manifest struct {
	mu       sync.Mutex // mu guards replicas
	replicas map[partition.ID]replicaMeta
}

func newManifest() *manifest { return &manifest{replicas: map[partition.ID]replicaMeta{}} }

func (m *manifest) get(id partition.ID) (replicaMeta, bool) {
	m.mu.Lock()
	defer m.mu.Unlock()
	meta, ok := m.replicas[id]
	return meta, ok
}

// sorted returns all replicas ordered by partition, which is the content of a checkpoint.
func (m *manifest) sorted() []replicaMeta {
	m.mu.Lock()
	defer m.mu.Unlock()
	out := make([]replicaMeta, 0, len(m.replicas))
	for _, meta := range m.replicas {
		out = append(out, meta)
	}
	slices.SortFunc(out, func(a, b replicaMeta) int { return cmp.Compare(a.partition, b.partition) })
	return out
}

// effect is what a record does to the entries of its partition.
type effect uint8

const (
	noEffect effect = iota
	addsEntry
	discardsEntries // all earlier entries of the partition are void
)

// apply applies the next record of the WAL, and returns what the caller must do with the partition's entries.
func (m *manifest) apply(r *record) effect {
	m.mu.Lock()
	defer m.mu.Unlock()

	switch r.kind {
	case entryRecord, copyRecord:
		if meta := m.replicas[r.partition]; meta.exists && meta.lineage == r.lineage {
			return addsEntry
		}
	case adoptedRecord:
		m.adoptLocked(r)
	case flushedRecord:
		m.recordFlushLocked(r)
	case createdRecord, installedRecord, droppedRecord:
		return m.replaceLocked(r)
	case checkpointRecord:
		clear(m.replicas)
		for _, meta := range r.replicas {
			m.replicas[meta.partition] = meta
		}
	case idleRecord: // the record carries no state
	case partRecord: // the caller applies the entry that the parts add up to
	}
	return noEffect
}

// adoptLocked applies an adoptedRecord, unless its epoch is older than the adopted one. The
// caller holds mu.
func (m *manifest) adoptLocked(r *record) {
	if meta := m.replicas[r.partition]; meta.exists && r.epoch >= meta.adoptedEpoch {
		meta.adoptedEpoch = r.epoch
		meta.lineage = r.lineage
		meta.configuration = r.configuration
		meta.mark = r.mark
		m.replicas[r.partition] = meta
	}
}

// recordFlushLocked applies a flushedRecord, unless it belongs to an earlier replica. The caller holds mu.
func (m *manifest) recordFlushLocked(r *record) {
	if meta := m.replicas[r.partition]; meta.generation == r.generation && meta.exists {
		meta.hasFile = true
		meta.flushed = r.applied
		m.replicas[r.partition] = meta
	}
}

// replaceLocked applies a record that begins or ends a replica, unless a later generation has
// replaced that replica. The caller holds mu.
func (m *manifest) replaceLocked(r *record) effect {
	old := m.replicas[r.partition]
	if r.generation < old.generation {
		return noEffect
	}

	next := replicaMeta{partition: r.partition, generation: r.generation}
	if r.kind != droppedRecord {
		next.exists = true
		next.lineage = r.lineage
	}
	if r.kind == installedRecord { // the new replica keeps the adopted epoch
		next.adoptedEpoch = old.adoptedEpoch
		next.configuration = old.configuration
		next.mark = old.mark
		next.hasFile = true
		next.flushed = r.applied
	}
	m.replicas[r.partition] = next
	return discardsEntries
}
