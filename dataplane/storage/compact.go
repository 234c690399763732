package storage

import (
	"errors"
	"fmt"
	"os"

	"go.etcd.io/bbolt"

	"github.com/holdfast-io/holdfast/partition"
)

// compaction copies a partition's file without its free space and replaces it by the copy.
// Flushes go on meanwhile and report the keys that they change. The compaction copies those keys
// again, the last of them while flushes are blocked.
type compaction struct {
	engine    *Engine
	handle    *partitionHandle
	partition *Partition
	source    *partitionFile
	target    *fileBuilder
	position  scanPosition // everything before it was copied
	changed   *changedKeys
}

// errReplaced is the error of a compaction whose replica or file was replaced meanwhile.
var errReplaced = errors.New("another file has replaced it")

const compactingSuffix = ".compacting"

// compactingPath returns the path of an unfinished compaction. Open removes such files.
func compactingPath(dir string, id partition.ID) string {
	return partitionPath(dir, id) + compactingSuffix
}

// compactFile compacts a partition's file. It calls throttle with the new file's size after each
// batch; an error of throttle ends the compaction. After an error the old file stays in use. If the
// old file is corrupt, compactFile calls Options.OnCorruption.
func (e *Engine) compactFile(id partition.ID, throttle func(size int64) error) error {
	c, err := e.newCompaction(id)
	if err != nil {
		return err
	}
	return c.run(throttle)
}

// newCompaction begins a compaction. The caller must call run.
func (e *Engine) newCompaction(id partition.ID) (*compaction, error) {
	h, p, err := e.lookup(id)
	if err != nil {
		return nil, err
	}
	c := &compaction{engine: e, handle: h, partition: p, changed: &changedKeys{}}
	if p.currentFile() == nil {
		return nil, errReplaced
	}
	if c.target, err = newFileBuilder(compactingPath(e.partitionsDir(), id), e.mapSize()); err != nil {
		return nil, withoutCorruption(err)
	}
	// fileMu excludes a running flush, which would not report its changes.
	h.fileMu.Lock()
	defer h.fileMu.Unlock()
	if c.source = p.currentFile(); c.source == nil {
		return nil, errors.Join(errReplaced, c.discard())
	}
	c.source.compactionChanges.Store(c.changed)
	return c, nil
}

func (c *compaction) run(throttle func(size int64) error) error {
	defer c.source.compactionChanges.Store(nil)
	err := c.copy(throttle)
	if err == nil {
		err = c.install()
	}
	if err != nil {
		return errors.Join(c.partition.reportError("compact", err), c.discard())
	}
	c.engine.closeCompacted(c.source, c.partition.id)
	return nil
}

// discard removes the new file, unless it has replaced the old one.
func (c *compaction) discard() error {
	if c.target.file == nil {
		return nil
	}
	return errors.Join(withoutCorruption(c.target.close()), os.Remove(c.target.path))
}

// install copies the last changes, verifies the new file and replaces the old one. It blocks
// flushes until the new name is durable. A crash before that can give the name back to the old
// file, which would lack everything that was flushed to the new one.
func (c *compaction) install() error {
	c.handle.fileMu.Lock()
	defer c.handle.fileMu.Unlock()
	if c.handle.fileGeneration != c.partition.generation || c.partition.currentFile() != c.source {
		return errReplaced
	}
	if err := c.catchUp(); err != nil {
		return err
	}
	var meta fileMeta
	err := c.source.view(func(tx *bbolt.Tx) (err error) {
		meta, err = decodeFileMeta(tx.Bucket(metaBucket).Get(metaKey))
		return err
	})
	if err != nil {
		return err
	}
	for kind := range numBuckets {
		if err := meta.sums.verify(kind, c.target.sums[kind]); err != nil {
			return err
		}
	}
	if err := c.target.finish(&meta); err != nil {
		return withoutCorruption(err)
	}
	return c.rename()
}

// rename gives the new file the partition's path. The caller holds the handle's fileMu.
func (c *compaction) rename() error {
	path := partitionPath(c.engine.partitionsDir(), c.partition.id)
	if err := os.Rename(c.target.path, path); err != nil {
		if old, statErr := c.source.handle.Stat(); statErr == nil {
			if now, statErr := os.Stat(path); statErr == nil && os.SameFile(old, now) {
				return err // the old file still has its name
			}
		}
		return c.failRename(err)
	}
	if err := c.engine.syncPartitions(); err != nil {
		return c.failRename(err)
	}
	f := c.target.file
	f.path, c.target.file = path, nil
	if !c.partition.replaceFile(f) {
		return errors.Join(errReplaced, f.Close()) // the replica was dropped, and its file will be removed
	}
	return nil
}

// failRename ends the engine: either file may have the name after a crash, so no flush may write
// to one of them. Both have the same content now.
func (c *compaction) failRename(err error) error {
	err = fmt.Errorf("compact %s: %w", c.partition.id, err)
	c.partition.disableFlush(err)
	c.engine.fail(err)
	return err
}
