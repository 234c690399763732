package storage

import (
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
	mark          partition.Mark
	hasFile       bool           // the partition's file must exist
	flushed       entry.Position // the file has at least the entries up to here
}

const (
	flagExists = 1 << iota
	flagHasFile
)

// minReplicaMetaSize is the encoded size with every uvarint of 1 byte and no configuration.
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

// manifest has the replicaMeta of all partitions as of the last record of the WAL. Recovery applies
// the records that it reads, and later the WAL writer applies the records that it writes. A checkpoint is
// a copy of the manifest, so a checkpoint replaces all earlier records except entries. manifest is safe for
// concurrent use.
type manifest struct {
	mu       sync.Mutex
	replicas map[partition.ID]replicaMeta
}

func newManifest() *manifest { return &manifest{replicas: map[partition.ID]replicaMeta{}} }

func (m *manifest) get(id partition.ID) (replicaMeta, bool) {
	m.mu.Lock()
	defer m.mu.Unlock()
	f, ok := m.replicas[id]
	return f, ok
}

// sorted returns the content of a checkpoint: all replicas by partition.
func (m *manifest) sorted() []replicaMeta {
	m.mu.Lock()
	defer m.mu.Unlock()
	out := make([]replicaMeta, 0, len(m.replicas))
	for _, f := range m.replicas {
		out = append(out, f)
	}
	slices.SortFunc(out, func(a, b replicaMeta) int { return int(int64(a.partition) - int64(b.partition)) })
	return out
}

// effect is what a record does to the entries of its partition.
type effect uint8

const (
	noEffect effect = iota
	addsEntry
	discardsEntries // all earlier entries of the partition are void
)

// apply applies the next record of the WAL.
func (m *manifest) apply(r *record) effect {
	m.mu.Lock()
	defer m.mu.Unlock()
	switch r.kind {
	case entryRecord, copyRecord:
		if f := m.replicas[r.partition]; f.exists && f.lineage == r.lineage {
			return addsEntry
		}
	case adoptedRecord:
		m.adoptLocked(r)
	case flushedRecord:
		m.flushedLocked(r)
	case createdRecord, installedRecord, droppedRecord:
		return m.replaceLocked(r)
	case checkpointRecord:
		clear(m.replicas)
		for _, f := range r.replicas {
			m.replicas[f.partition] = f
		}
	case idleRecord, partRecord:
	}
	return noEffect
}

// adoptLocked applies an adoptedRecord, unless its epoch is older than the adopted one. The
// caller holds mu.
func (m *manifest) adoptLocked(r *record) {
	if f := m.replicas[r.partition]; f.exists && r.epoch >= f.adoptedEpoch {
		f.adoptedEpoch = r.epoch
		f.lineage = r.lineage
		f.configuration = r.configuration
		f.mark = r.mark
		m.replicas[r.partition] = f
	}
}

// flushedLocked applies a flushedRecord, unless the record is of an earlier replica. The caller holds mu.
func (m *manifest) flushedLocked(r *record) {
	if f := m.replicas[r.partition]; f.generation == r.generation && f.exists {
		f.hasFile = true
		f.flushed = r.applied
		m.replicas[r.partition] = f
	}
}

// replaceLocked applies a record that begins or ends a replica, unless a later generation has
// replaced that replica. The caller holds mu.
func (m *manifest) replaceLocked(r *record) effect {
	f := m.replicas[r.partition]
	if r.generation < f.generation {
		return noEffect
	}
	n := replicaMeta{partition: r.partition, generation: r.generation}
	if r.kind != droppedRecord {
		n.exists = true
		n.lineage = r.lineage
	}
	if r.kind == installedRecord { // the new replica keeps the adopted epoch
		n.adoptedEpoch = f.adoptedEpoch
		n.configuration = f.configuration
		n.mark = f.mark
		n.hasFile = true
		n.flushed = r.applied
	}
	m.replicas[r.partition] = n
	return discardsEntries
}
