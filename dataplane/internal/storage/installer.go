package storage

import (
	"errors"
	"fmt"

	"github.com/holdfast-io/holdfast/dataplane/internal/kv/entry"
	"github.com/holdfast-io/holdfast/dataplane/internal/storage/internal/disk"
	"github.com/holdfast-io/holdfast/dataplane/internal/storage/partitionfile"
	"github.com/holdfast-io/holdfast/partition"
)

// Installer receives a snapshot and installs it as the partition's replica. The caller must end the
// installer with Commit or Abort. An Installer is not safe for concurrent use.
type Installer struct {
	engine *Engine
	id     partition.ID
	writer *partitionfile.SnapshotWriter
	// isLogged is true once the WAL may contain the installedRecord. The next start then needs the received
	// file, even if Commit fails.
	isLogged bool
}

// Receive begins to receive a snapshot of a partition at a position. An existing replica stays in
// use until Commit. If Receive, CreatePartition or BeginDrop is called for the partition before Commit,
// Commit fails.
func (e *Engine) Receive(id partition.ID, lineage uint32, applied entry.Position) (*Installer, error) {
	generation, err := e.reserveGeneration(id)
	if err != nil {
		return nil, fmt.Errorf("receive snapshot of %s: %w", id, err)
	}

	// The WAL does not record the generation of an unfinished snapshot, so a snapshot after a crash
	// can have the same generation. The writer replaces the earlier file.
	path := receivingPath(e.partitionsDir(), id, generation)
	meta := partitionfile.Meta{
		Store:      e.identity.get().StoreID,
		Partition:  id,
		Lineage:    lineage,
		Generation: generation,
		Applied:    applied,
	}
	w, err := partitionfile.NewSnapshotWriter(path, e.mapSize(), meta, e.pacer)
	if err != nil {
		return nil, fmt.Errorf("receive snapshot of %s: %w", id, err)
	}
	w.OnClusterVersion = e.RaiseClusterVersion // the sender may learn of a new cluster version before this node does
	return &Installer{engine: e, id: id, writer: w}, nil
}

// reserveGeneration returns the generation of a partition's next replica, which supersedes all earlier installers.
func (e *Engine) reserveGeneration(id partition.ID) (uint64, error) {
	e.mu.Lock()
	defer e.mu.Unlock()
	if e.closed {
		return 0, ErrClosed
	}
	h := e.handleLocked(id)
	h.generation++
	return h.generation, nil
}

// Write stores the next chunk. After an error the caller must call Abort.
func (in *Installer) Write(chunk []byte) error { return in.writer.Write(chunk) }

// Commit durably installs a complete snapshot as the partition's replica. It waits for the disk, and ends the
// installer whether or not it succeeds. After an error the earlier replica remains, unless the engine has failed, in
// which case the next start may recover either replica.
func (in *Installer) Commit() (*Partition, error) {
	p, err := in.commit()
	if err != nil {
		in.Abort()
		return nil, fmt.Errorf("install snapshot of %s: %w", in.id, err)
	}
	return p, nil
}

func (in *Installer) commit() (*Partition, error) {
	e := in.engine
	f, err := in.writer.Finish(e.wal.LastIndex())
	if err != nil {
		return nil, err
	}

	p := newPartition(in.id, f.Meta().Generation, &e.memtableBytes, &e.shared)
	if err := p.load(f, &e.shared); err != nil {
		return nil, err
	}
	if err := in.install(p); err != nil {
		if in.isLogged { // Abort leaves such a file alone, so it must be closed here
			err = disk.JoinClose(err, f)
		}
		return nil, err
	}
	return p, nil
}

// Abort ends the installer and removes what it has received, unless the WAL may already refer to the file.
func (in *Installer) Abort() {
	if in.writer == nil || in.isLogged {
		return
	}
	if err := in.writer.Abort(); err != nil {
		in.engine.options.Logger.Warn("unfinished snapshot not removed; the next start removes it",
			"partition", in.id.String(), "err", err)
	}
}

// install replaces the partition's replica by a received one, whose file is complete and
// synced.
//
//  1. It syncs the name of the received file.
//  2. It appends an installedRecord and waits for its sync. From then on the received file is the
//     replica: after a crash, Open finishes the installation. Without the record, Open removes
//     the file.
//  3. It renames the file to the partition's path and syncs the name.
func (in *Installer) install(p *Partition) error {
	e := in.engine
	if err := e.syncPartitions(); err != nil {
		return err
	}

	e.mu.Lock()
	h := e.handleLocked(p.id)
	e.mu.Unlock()

	h.fileMu.Lock()
	defer h.fileMu.Unlock()
	synced, err := in.appendInstalled(h, p)
	if err != nil {
		return err
	}
	if !e.writer.waitSynced(synced) {
		return ErrClosed
	}
	if err := e.renameReceived(h, p); err != nil {
		e.fail(fmt.Errorf("install snapshot of %s: %w", p.id, err)) // the WAL says that the snapshot is installed
		return err
	}

	// mu was not held during the I/O, so the partition may have been created, received or dropped again.
	e.mu.Lock()
	defer e.mu.Unlock()
	if h.generation != p.generation {
		return errSuperseded
	}
	e.retireLocked(h)
	h.current = p
	return nil
}

// errSuperseded is returned by an installation if the partition was created, received or dropped in the meantime.
var errSuperseded = errors.New("a later replica of the partition has replaced it")

// appendInstalled queues the installedRecord, and returns a channel that is closed after its sync. It checks the
// generation under the same lock, so that the record cannot follow that of a later replica.
func (in *Installer) appendInstalled(h *partitionHandle, p *Partition) (<-chan struct{}, error) {
	e := in.engine
	e.mu.Lock()
	defer e.mu.Unlock()
	if e.closed {
		return nil, ErrClosed
	}
	if h.generation != p.generation {
		return nil, errSuperseded
	}

	synced := make(chan struct{})
	in.isLogged = true
	e.writer.append(appendRequest{
		internal: &record{
			kind:       installedRecord,
			partition:  p.id,
			lineage:    p.file.Meta().Lineage,
			generation: p.generation,
			applied:    p.applied,
		},
		done: func() { close(synced) },
	})
	return synced, nil
}

// renameReceived durably makes the received file the partition's file. The caller holds fileMu.
func (e *Engine) renameReceived(h *partitionHandle, p *Partition) error {
	e.quarantineDiscarded(h, p.id)
	if err := p.file.Rename(partitionPath(e.partitionsDir(), p.id)); err != nil {
		return err
	}
	h.fileGeneration = p.generation
	return e.syncPartitions()
}
