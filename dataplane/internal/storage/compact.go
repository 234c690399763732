package storage

import (
	"errors"
	"fmt"
	"os"
	"time"

	"github.com/holdfast-io/holdfast/dataplane/internal/storage/partitionfile"
	"github.com/holdfast-io/holdfast/partition"
)

// compaction replaces a partition's file by a copy without free space.
type compaction struct {
	engine    *Engine
	handle    *partitionHandle
	partition *Partition
	source    *partitionfile.File
	copier    *partitionfile.Compaction
}

// errReplaced is returned by a compaction whose replica or file was replaced while it ran.
var errReplaced = errors.New("another file has replaced it")

const compactingSuffix = ".compacting"

// compactingPath returns the path of an unfinished compaction. Open removes such files.
func compactingPath(dir string, id partition.ID) string {
	return partitionPath(dir, id) + compactingSuffix
}

// compactFile compacts a partition's file. It calls throttle with the new file's size after each
// batch; an error from throttle aborts the compaction. After an error the old file stays in use. If the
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
	h.fileMu.Lock()
	defer h.fileMu.Unlock()

	c := &compaction{engine: e, handle: h, partition: p, source: p.currentFile()}
	if c.source == nil {
		return nil, errReplaced
	}
	path := compactingPath(e.partitionsDir(), id)
	if c.copier, err = c.source.BeginCompaction(path, e.mapSize(), e.pacer); err != nil {
		return nil, err
	}
	return c, nil
}

// run copies the file and installs the copy. After an error it discards the copy.
func (c *compaction) run(throttle func(size int64) error) error {
	if err := c.copier.Copy(throttle); err != nil {
		return c.abort(err)
	}
	if err := c.install(); err != nil {
		return c.abort(err)
	}
	c.engine.closeCompacted(c.source, c.partition.id)
	return nil
}

// abort reports why the compaction failed, and discards the new file.
func (c *compaction) abort(cause error) error {
	cause = c.partition.reportError("compact", cause)
	return errors.Join(cause, c.copier.Abort())
}

// install copies the last changes, verifies the new file and replaces the old one. It blocks
// flushes until the new name is durable. An earlier crash can give the name back to the old
// file, which would lack everything that was flushed to the new one.
func (c *compaction) install() error {
	c.handle.fileMu.Lock()
	defer c.handle.fileMu.Unlock()

	// The copy ran without fileMu, so the replica may have been dropped or replaced in the meantime.
	if c.handle.fileGeneration != c.partition.generation || c.partition.currentFile() != c.source {
		return errReplaced
	}

	f, err := c.copier.Finish()
	if err != nil {
		return err
	}

	if err := c.renameDurably(f); err != nil {
		return err
	}
	if !c.partition.replaceFile(f) {
		return errReplaced // the replica was dropped, and the drop removes the file
	}
	return nil
}

// renameDurably gives the new file the name of the old one. A failure stops the engine, unless the old file has
// certainly kept its name.
func (c *compaction) renameDurably(f *partitionfile.File) error {
	path := partitionPath(c.engine.partitionsDir(), c.partition.id)
	old, _ := os.Stat(path) // after an error old is nil, and SameFile returns false
	if err := f.Rename(path); err != nil {
		if current, _ := os.Stat(path); os.SameFile(old, current) {
			return err // the old file still has its name
		}
		return c.failRename(err)
	}
	if err := c.engine.syncPartitions(); err != nil {
		return c.failRename(err)
	}
	return nil
}

// failRename stops the engine after a rename with an unknown outcome. Either file may bear the name after a crash,
// so no flush may write to either. At this point their contents are still the same.
func (c *compaction) failRename(err error) error {
	err = fmt.Errorf("compact %s: %w", c.partition.id, err)
	c.partition.disableFlush(err)
	c.engine.fail(err)
	return err
}

// replacedFilePollInterval is the time between checks whether a snapshot still reads from a replaced file.
const replacedFilePollInterval = 100 * time.Millisecond

// closeCompacted closes a file that a compaction has replaced. If snapshots are reading the file, it stays open,
// and occupies its disk space, until they end.
func (e *Engine) closeCompacted(f *partitionfile.File, id partition.ID) {
	if !f.HasSnapshots() {
		e.closeReplaced(f, id)
		return
	}

	e.tasks.Go(func() {
		for f.HasSnapshots() {
			if !sleep(e.flusher.quit, replacedFilePollInterval) {
				break
			}
		}
		e.closeReplaced(f, id)
	})
}
