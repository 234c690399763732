package storage

import (
	"errors"
	"fmt"

	"github.com/holdfast-io/holdfast/dataplane/storage/internal/disk"
	"github.com/holdfast-io/holdfast/dataplane/storage/sharedlog"
	"github.com/holdfast-io/holdfast/partition"
)

// corruptLogHelp ends the errors about a corrupt log. It tells the operator what to do.
const corruptLogHelp = "acknowledged records may be lost, so this data directory must not be used: " +
	"move it away and start the node with an empty one, and its replicas are rebuilt from the other nodes"

// recoverReplicas reads the partition files and replays the log.
func (e *Engine) recoverReplicas() (err error) {
	if err := disk.MakeDir(e.partitionsDir()); err != nil {
		return fmt.Errorf("open data directory: %w", err)
	}
	files, err := readFiles(e.partitionsDir(), e.mapSize())
	if err != nil {
		return fmt.Errorf("open data directory: %w", err)
	}
	defer func() { err = errors.Join(err, files.close()) }()
	r := &replay{manifest: e.manifest, retention: e.retention, applied: files.applied, logs: map[partition.ID]*recoveredLog{}}
	logEnd := max(e.identity.get().LogEnd, files.logEnd(e.identity.get().StoreID))
	if e.log, err = sharedlog.Open(e.options.logOptions(), logEnd, r.batch); isCorruption(err) {
		return fmt.Errorf("open log: %w; %s", err, corruptLogHelp)
	} else if err != nil {
		return fmt.Errorf("open log: %w", err)
	}
	if err := e.recoverPartitions(r, files); err != nil {
		return fmt.Errorf("open data directory %s: %w", e.options.Dir, err)
	}
	return nil
}

// recoverPartitions combines log and files into replicas, completes what a crash interrupted, and
// removes files that no replica uses.
func (e *Engine) recoverPartitions(r *replay, files *foundFiles) error {
	for _, meta := range e.manifest.sorted() {
		h := e.handleLocked(meta.partition)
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

// recoverPartition adds one replica to the recovered ones or to the lost ones. l has the log
// entries that the replica's file lacks; nil means none.
func (e *Engine) recoverPartition(meta replicaMeta, h *partitionHandle, l *recoveredLog, files *foundFiles) error {
	if l == nil {
		l = &recoveredLog{}
	}
	p, lost, err := e.loadReplica(meta, l, files)
	if err != nil {
		return err
	}
	if lost != nil {
		e.options.Logger.Warn("replica lost; it is rebuilt from other nodes", "partition", meta.partition.String(), "err", lost)
		e.lost = append(e.lost, LostReplica{Partition: meta.partition, Lineage: meta.lineage, Reason: lost})
		e.retention.forget(meta.partition)
		files.retain(meta.partition, meta.generation)
		return nil
	}
	e.retention.flushed(meta.partition, meta.generation, p.applied.Sequence)
	h.current = p
	if p.file != nil {
		h.fileGeneration = meta.generation
	}
	e.recovered = append(e.recovered, RecoveredReplica{
		Partition: meta.partition, Lineage: meta.lineage, AdoptedEpoch: meta.adoptedEpoch, Configuration: meta.configuration,
		Applied: p.applied, Logged: p.loggedTime, Log: l.entries, State: p,
	})
	return nil
}

// loadReplica returns a replica in the state of its file. lost says why the replica cannot be
// used. err ends the start.
func (e *Engine) loadReplica(meta replicaMeta, l *recoveredLog, files *foundFiles) (p *Partition, lost, err error) {
	found, err := files.claim(e.partitionsDir(), meta)
	if err != nil {
		return nil, nil, err
	}
	path := partitionPath(e.partitionsDir(), meta.partition)
	if found == nil && meta.hasFile {
		return nil, fmt.Errorf("%s: %w: %w", path, ErrCorrupt, files.missingReason(meta.partition)), nil
	}
	p = newPartition(meta.partition, meta.generation, &e.memtableBytes, &e.options)
	if found != nil {
		if m := found.meta; m.store != e.identity.get().StoreID || m.partition != meta.partition {
			return nil, errors.Join(fmt.Errorf("%s: %w: it belongs to %s of store %s", path, ErrCorrupt, m.partition, m.store), found.file.Close()), nil
		}
		if err := p.load(found.file, &found.meta, &e.options); err != nil {
			return nil, errors.Join(err, found.file.Close()), nil
		}
	}
	if end := p.applied.Sequence + uint64(len(l.entries)); l.gap == 0 && end >= meta.flushed.Sequence {
		return p, nil, nil
	}
	lost = fmt.Errorf("%s: %w: it has entries up to %d, and the log lacks the next one", path, ErrCorrupt, p.applied.Sequence)
	if p.file != nil {
		lost = errors.Join(lost, p.file.Close())
	}
	return nil, lost, nil
}
