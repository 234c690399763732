package storage

import (
	"errors"
	"fmt"

	"github.com/holdfast-io/holdfast/coordinator/datadir"
	"github.com/holdfast-io/holdfast/dataplane/internal/kv/entry"
	"github.com/holdfast-io/holdfast/dataplane/internal/storage/internal/disk"
	"github.com/holdfast-io/holdfast/dataplane/internal/storage/wal"
	"github.com/holdfast-io/holdfast/partition"
)

// corruptWALHelp is appended to errors about a corrupt WAL, and tells the operator what to do.
const corruptWALHelp = "acknowledged records may be lost, so the node cannot use this data directory. " +
	"Keep it: it may contain the last copy of some keys. " +
	"If holdfast status shows a primary on another node for every partition, " +
	"rename the directory and start the node again. " +
	"Otherwise start the other nodes, or save the data with holdfast recover salvage"

// recoverReplicas reads the partition files and replays the WAL.
func (e *Engine) recoverReplicas() (err error) {
	if err := datadir.MakeDir(e.partitionsDir()); err != nil {
		return fmt.Errorf("open data directory: %w", err)
	}
	files, err := readFiles(e.partitionsDir(), e.mapSize())
	if err != nil {
		return fmt.Errorf("open data directory: %w", err)
	}
	defer func() { err = errors.Join(err, files.close()) }()

	r := &replay{
		manifest:  e.manifest,
		retention: e.retention,
		applied:   files.applied,
		logs:      map[partition.ID]*recoveredLog{},
	}

	// Both store.json and the partition files record how far the WAL had reached. A shorter WAL has lost records.
	walEnd := max(e.identity.get().WALEnd, files.walEnd(e.identity.get().StoreID))
	options := e.options.walOptions(e.identity.get().WALSalt)
	options.OnDamagedEnd = e.distrustWAL
	e.wal, err = wal.Open(options, walEnd, r.applyBatch)
	if disk.IsCorrupt(err) {
		return fmt.Errorf("open WAL: %w; %s", err, corruptWALHelp)
	}
	if err != nil {
		return fmt.Errorf("open WAL: %w", err)
	}

	if err := e.recoverPartitions(r, files); err != nil {
		return fmt.Errorf("open data directory %s: %w", e.options.Dir, err)
	}
	return nil
}

// recoverPartitions combines WAL and files into replicas, completes what a crash interrupted, and
// removes files that no replica uses.
func (e *Engine) recoverPartitions(r *replay, files *foundFiles) error {
	for _, meta := range e.manifest.sorted() {
		h := e.handleLocked(meta.partition) // mu is not needed, because no other goroutine runs yet
		h.generation = meta.generation
		if !meta.exists {
			continue
		}
		if err := e.recoverPartition(meta, h, r.logs[meta.partition], files); err != nil {
			return err
		}
	}
	return files.removeUnclaimed(e.partitionsDir(), e.handles, e.options.Logger)
}

// recoverPartition adds one replica to either the recovered or the lost ones. l holds the log entries that the
// replica's file lacks, and may be nil.
func (e *Engine) recoverPartition(meta replicaMeta, h *partitionHandle, l *recoveredLog, files *foundFiles) error {
	if l == nil {
		l = &recoveredLog{}
	}
	found, err := files.claim(e.partitionsDir(), meta)
	if err != nil {
		return err
	}
	if found == nil && meta.hasFile {
		path := partitionPath(e.partitionsDir(), meta.partition)
		reason := fmt.Errorf("%s: %w: %w", path, ErrCorrupt, files.missingReason(meta.partition))
		return e.addLostReplica(meta, l, files, reason)
	}

	// From here on, bad data costs only this replica, and does not fail Open.
	p, err := e.loadReplica(meta, found)
	if err != nil {
		return e.addLostReplica(meta, l, files, err)
	}
	unapplied, err := e.joinLog(meta, p, l)
	if err != nil {
		return e.addLostReplica(meta, l, files, err)
	}

	e.retention.releaseFlushed(meta.partition, meta.generation, p.flushed.Sequence)
	h.current = p
	if p.postponed != nil {
		e.options.Logger.Info("unfinished flush found; continuing it from the WAL",
			"partition", meta.partition.String())
	}
	if err := e.adoptRecoveredFile(meta, h, files); err != nil {
		return err
	}

	e.recovered = append(e.recovered, RecoveredReplica{
		Partition:     meta.partition,
		Lineage:       meta.lineage,
		AdoptedEpoch:  meta.adoptedEpoch,
		Configuration: meta.configuration,
		Applied:       p.applied,
		Logged:        p.loggedTime,
		Log:           unapplied,
		State:         p,
		Mark:          meta.mark,
		Verified:      e.wasVerified(meta.partition),
	})
	return nil
}

// adoptRecoveredFile records the file of a recovered replica in its handle. If the replica has no file, but its
// partition does, a crash has interrupted CreatePartition, and that earlier file moves to the quarantine.
func (e *Engine) adoptRecoveredFile(meta replicaMeta, h *partitionHandle, files *foundFiles) error {
	file := h.current.file
	if file == nil {
		if replaced := files.main[meta.partition]; replaced != nil {
			return e.quarantine(meta.partition, replaced.meta.Generation)
		}
		return nil
	}

	h.fileGeneration = meta.generation
	if meta.mark != partition.Unmarked {
		file.MarkCorrupt()
	}
	return nil
}

// addLostReplica records that a replica cannot be used, and keeps what remains of it in the quarantine.
func (e *Engine) addLostReplica(meta replicaMeta, l *recoveredLog, files *foundFiles, reason error) error {
	e.lost = append(e.lost, LostReplica{Partition: meta.partition, Lineage: meta.lineage, Reason: reason})
	e.retention.forget(meta.partition)
	files.keepLost(meta.partition, meta.generation)
	if err := e.quarantine(meta.partition, meta.generation); err != nil {
		return err
	}

	hasEntriesInWAL := l.hasGap || len(l.entries) > 0
	if hasEntriesInWAL {
		e.quarantineWAL(meta.partition)
	}
	return nil
}

// loadReplica returns a replica in the state of its file's latest flush, or an empty one if found is nil. After an
// error the file is closed.
func (e *Engine) loadReplica(meta replicaMeta, found *foundFile) (*Partition, error) {
	p := newPartition(meta.partition, meta.generation, &e.memtableBytes, &e.shared)
	if found == nil {
		return p, nil
	}

	if m := found.meta; m.Store != e.identity.get().StoreID || m.Partition != meta.partition {
		path := partitionPath(e.partitionsDir(), meta.partition)
		err := fmt.Errorf("%s: %w: it belongs to %s of store %s", path, ErrCorrupt, m.Partition, m.Store)
		return nil, errors.Join(err, found.file.Close())
	}
	if err := p.load(found.file, &e.shared); err != nil {
		return nil, errors.Join(err, found.file.Close())
	}
	return p, nil
}

// joinLog checks that a recovered log continues a replica's file. It gives the replica the entries of a flush that a
// crash has interrupted, and returns the others. After an error the file is closed.
func (e *Engine) joinLog(meta replicaMeta, p *Partition, l *recoveredLog) (unapplied []*entry.Entry, err error) {
	// The file and the WAL together must contain every entry up to the last recorded flush, and all entries of a flush
	// that a crash has interrupted.
	end := p.applied.Sequence + uint64(len(l.entries))
	isLogComplete := !l.hasGap && end >= meta.flushed.Sequence
	if isLogComplete {
		if rest, ok := p.resumeFlush(l.entries); ok {
			return rest, nil
		}
	}

	err = fmt.Errorf("%s: %w: it has entries up to %d, and the WAL lacks a later one",
		partitionPath(e.partitionsDir(), meta.partition), ErrCorrupt, p.applied.Sequence)
	if p.file != nil {
		err = errors.Join(err, p.file.Close())
	}
	return nil, err
}
