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

	// meta becomes the file's meta record. The snapshot's header must match its Partition, Lineage and Applied.
	meta Meta

	decoder SnapshotDecoder
	err     error // the error of the first failed Write
}

// NewSnapshotWriter creates the file for a snapshot, in place of any file at the path. meta is the file's
// meta record, except for ClusterVersion, LoggedTime, Anchor, Hash and WALEnd.
func NewSnapshotWriter(path string, mapSize int64, meta Meta, pacer *Pacer) (*SnapshotWriter, error) {
	b, err := newFileBuilder(path, mapSize, pacer)
	if err != nil {
		return nil, err
	}
	return &SnapshotWriter{fileBuilder: b, meta: meta}, nil
}

// Finish checks that the snapshot is complete, writes the meta record and syncs the file. The caller must
// sync the file's name.
func (w *SnapshotWriter) Finish(walEnd uint64) (*File, error) {
	if w.err != nil {
		return nil, w.err
	}
	if !w.decoder.complete {
		return nil, fmt.Errorf("%w: it ends after %d chunks, before its last item",
			disk.ErrCorrupt, w.decoder.nextChunk)
	}

	w.meta.WALEnd = walEnd
	if err := w.seal(w.meta); err != nil {
		return nil, err
	}
	return w.file, nil
}

// Write stores the next chunk. After an error the caller must call Abort.
func (w *SnapshotWriter) Write(chunk []byte) error {
	if w.err != nil {
		return w.err
	}

	if err := recoverFault(w.path, func() error { return w.addChunk(chunk) }); err != nil {
		w.err = fmt.Errorf("receive snapshot of %s: %w", w.meta.Partition, err)
		return w.err
	}
	return nil
}

// addChunk adds the items of a chunk to the transaction, and commits if that is full or the snapshot is complete.
func (w *SnapshotWriter) addChunk(chunk []byte) error {
	if err := w.decoder.decode(chunk, w.addItem); err != nil {
		return err
	}
	if w.pendingBytes > buildBatchBytes || w.decoder.complete {
		return w.commitBatch(w.decoder.complete)
	}
	return nil
}

// addItem writes a verified item to the file. The item aliases the chunk, and bbolt keeps
// its arguments until the commit, so keys and values are copied.
func (w *SnapshotWriter) addItem(i *chunkItem) error {
	if i.kind == itemHeader {
		if err := w.setHeader(i.header, i.clusterVersion); err != nil {
			return err
		}
	}
	if err := w.makeRoom(); err != nil {
		return err
	}

	w.pendingBytes += len(i.key) + len(i.stored)
	switch i.kind {
	case itemValue:
		return w.addValue(i)
	case itemSession:
		return putSessions(w.writer, map[partition.StoreID][]byte{i.origin: bytes.Clone(i.stored)})
	case itemIdempotency:
		return putBlock(w.writer, bytes.Clone(i.key), bytes.Clone(i.stored))
	case itemTwoPhase:
		old := w.writer.get(twoPhaseKind, i.key)
		return w.writer.put(twoPhaseKind, bytes.Clone(i.key), old, bytes.Clone(i.stored))
	case itemEnd:
		// The decoder has verified the totals, so the file's sum differs only if one item has overwritten another.
		if w.writer.sums.otherSum() != i.totals.otherSum {
			return fmt.Errorf("%w: it has a request result, a lock or a commit record twice", disk.ErrCorrupt)
		}
	}
	return nil
}

// setHeader completes the meta record from the snapshot's header, and verifies that this is the expected snapshot.
func (w *SnapshotWriter) setHeader(got snapshotHeader, clusterVersion partition.ClusterVersion) error {
	w.meta.ClusterVersion = clusterVersion
	w.meta.LoggedTime = got.loggedTime
	w.meta.Anchor = got.anchor
	w.meta.Hash = got.hash
	if w.OnClusterVersion != nil {
		if err := w.OnClusterVersion(clusterVersion); err != nil {
			return err
		}
	}

	if got.partition != w.meta.Partition || got.lineage != w.meta.Lineage || got.applied != w.meta.Applied {
		return fmt.Errorf("%w: it contains %s at %v, want %s at %v",
			disk.ErrCorrupt, got.partition, got.applied, w.meta.Partition, w.meta.Applied)
	}
	return nil
}

// addValue writes a value and its item of the expiry index, which a snapshot does not contain.
func (w *SnapshotWriter) addValue(i *chunkItem) error {
	version, err := decodeVersion(i.key, i.stored)
	if err != nil {
		return err
	}
	if err := addToIndex(w.writer, i.key, version.Expires); err != nil {
		return err
	}

	// The decoder has verified that the keys ascend, so this one is new and follows all others.
	w.writer.loadEnd(dataKind, i.key)
	return w.writer.put(dataKind, bytes.Clone(i.key), nil /* old */, bytes.Clone(i.stored))
}
