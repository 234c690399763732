package partitionfile

import (
	"bytes"
	"fmt"

	"github.com/holdfast-io/holdfast/dataplane/internal/storage/internal/disk"
	"github.com/holdfast-io/holdfast/partition"
)

// SnapshotWriter writes the chunks of a snapshot to a new file. The caller must call Abort unless it keeps
// the file that Finish returns. A SnapshotWriter is not safe for concurrent use.
type SnapshotWriter struct {
	*fileBuilder
	// OnClusterVersion, if set, is called with the snapshot's cluster version before any data is written to the file.
	OnClusterVersion func(partition.ClusterVersion) error

	meta Meta // the header must match Partition, Lineage and Applied, and sets LoggedTime and Hash

	decoder SnapshotDecoder
	err     error // the error of the first failed Write
}

// NewSnapshotWriter creates the file for a snapshot, in place of any file at the path. meta is the file's
// meta record, except for ClusterVersion, LoggedTime, Hash and WALEnd.
func NewSnapshotWriter(path string, mapSize int64, meta Meta, pacer *Pacer) (*SnapshotWriter, error) {
	b, err := newFileBuilder(path, mapSize, pacer)
	if err != nil {
		return nil, err
	}
	return &SnapshotWriter{fileBuilder: b, meta: meta}, nil
}

// Finish checks that the snapshot is complete, writes the meta record and syncs the file. The caller must
// sync the file's name.
func (r *SnapshotWriter) Finish(walEnd uint64) (*File, error) {
	if r.err != nil {
		return nil, r.err
	}
	if !r.decoder.complete {
		return nil, fmt.Errorf("%w: it ends after %d chunks, before its last item",
			disk.ErrCorrupt, r.decoder.nextChunk)
	}

	r.meta.WALEnd = walEnd
	if err := r.finish(r.meta); err != nil {
		return nil, err
	}
	return r.file, nil
}

// Write stores the next chunk. After an error the caller must call Abort.
func (r *SnapshotWriter) Write(chunk []byte) error {
	if r.err != nil {
		return r.err
	}

	err := recoverFault(r.path, func() error { return r.decoder.decode(chunk, r.addItem) })
	if err == nil && (r.pending > buildBatchBytes || r.decoder.complete) {
		err = recoverFault(r.path, func() error { return r.write(r.decoder.complete) })
	}
	if err != nil {
		r.err = fmt.Errorf("receive snapshot of %s: %w", r.meta.Partition, err)
		return r.err
	}
	return nil
}

// addItem writes a verified item to the file. The item aliases the chunk, and bbolt keeps
// its arguments until the commit, so keys and values are copied.
func (r *SnapshotWriter) addItem(i *chunkItem) (err error) {
	if i.kind == itemHeader {
		if err := r.setHeader(i.header, i.clusterVersion); err != nil {
			return err
		}
	}
	if err := r.makeRoom(); err != nil {
		return err
	}

	r.pending += len(i.key) + len(i.stored)
	switch i.kind {
	case itemValue:
		return r.addValue(i)
	case itemSession:
		return putSessions(r.writer, map[partition.StoreID][]byte{i.origin: bytes.Clone(i.stored)})
	case itemIdempotency:
		return putBlock(r.writer, bytes.Clone(i.key), bytes.Clone(i.stored))
	case itemTwoPhase:
		return r.writer.put(twoPhaseKind, bytes.Clone(i.key), r.writer.get(twoPhaseKind, i.key), bytes.Clone(i.stored))
	case itemEnd:
		if r.writer.sums.otherSum() != i.totals.otherSum {
			return fmt.Errorf("%w: it has a request result, a lock or a commit record twice", disk.ErrCorrupt)
		}
	}
	return nil
}

func (r *SnapshotWriter) setHeader(got snapshotHeader, clusterVersion partition.ClusterVersion) error {
	r.meta.ClusterVersion = clusterVersion
	r.meta.LoggedTime = got.loggedTime
	r.meta.Hash = got.hash
	if r.OnClusterVersion != nil {
		if err := r.OnClusterVersion(clusterVersion); err != nil {
			return err
		}
	}

	if got.partition != r.meta.Partition || got.lineage != r.meta.Lineage || got.applied != r.meta.Applied {
		return fmt.Errorf("%w: it contains %s at %v, want %s at %v",
			disk.ErrCorrupt, got.partition, got.applied, r.meta.Partition, r.meta.Applied)
	}
	return nil
}

func (r *SnapshotWriter) addValue(i *chunkItem) error {
	version, err := decodeVersion(i.key, i.stored)
	if err != nil {
		return err
	}
	if err := indexExpiry(r.writer, i.key, version.Expires); err != nil {
		return err
	}
	r.writer.loadEnd(dataKind, i.key)
	return r.writer.put(dataKind, bytes.Clone(i.key), nil, bytes.Clone(i.stored))
}
