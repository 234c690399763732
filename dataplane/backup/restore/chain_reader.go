package restore

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"

	"github.com/holdfast-io/holdfast/coordinator/access"
	"github.com/holdfast-io/holdfast/dataplane/backup"
	"github.com/holdfast-io/holdfast/dataplane/internal/kv/entry"
	"github.com/holdfast-io/holdfast/dataplane/internal/replication/capture"
	"github.com/holdfast-io/holdfast/partition"
)

// parallelFiles is how many change files are opened at a time, because each costs a round trip to the bucket.
const parallelFiles = 8

// chainReader reads the change files of a chain in order. It carries the locks of transactions from file to file,
// because a point may lie between a transaction's commit and the entry that applies its writes (B5). After an error,
// a chainReader must not be used again.
type chainReader struct {
	repository backup.Repository
	onFile     func() // if set, it is called after each file

	at     backup.Cursor
	points []capture.Point
	locks  map[lockID]lock
	last   *backup.Changes // the file that ends at the cursor; nil before the first one

	policy   *access.Policy // the newest RBAC policy in the files, or nil
	policyAt backup.Cursor  // the end of the file with that policy
}

type lockID struct {
	partition   partition.ID
	transaction entry.TransactionID
}

type lock struct {
	prepare *entry.Entry
	after   backup.Cursor // a reader that begins at this point finds the lock
}

func newChainReader(r backup.Repository, at backup.Cursor, points []capture.Point) *chainReader {
	return &chainReader{repository: r, at: at, points: points, locks: map[lockID]lock{}}
}

var errLocksRead = errors.New("all locks were read")

// readBaseLocks adds the locks that a partition has in the base backup at which the reader begins.
func (c *chainReader) readBaseLocks(ctx context.Context, base *backup.Manifest, id partition.ID) error {
	err := c.repository.Read(ctx, base, id, capture.Visitor{
		Lock:  func(e *entry.Entry) { c.trackLock(id, e) },
		Value: func(capture.Value) error { return errLocksRead }, // the locks precede the values
	})
	if errors.Is(err, errLocksRead) {
		return nil
	}
	return err
}

func (c *chainReader) trackLock(id partition.ID, e *entry.Entry) {
	switch e.Kind {
	case entry.Prepare:
		c.locks[lockID{id, e.Step().ID}] = lock{prepare: e.Clone(), after: c.at}
	case entry.Finish:
		delete(c.locks, lockID{id, e.Step().ID})
	default: // no other entry changes a lock
	}
}

// restartPoint returns the newest point from which another reader finds all the locks that this one has.
func (c *chainReader) restartPoint() backup.Cursor {
	oldest := c.at
	for _, l := range c.locks {
		// A base backup and the files of an idle cluster share their position, but only the former contains locks.
		if cmp.Or(cmp.Compare(l.after.Position, oldest.Position), l.after.Time.Compare(oldest.Time)) < 0 {
			oldest = l.after
		}
	}
	return oldest
}

// read adds the effects of the next files to a set, which then leads to the point at which the last of them ends.
// There must be at least one file. Damage results in a *backup.BrokenChainError.
func (c *chainReader) read(ctx context.Context, files []backup.ChangeFile, set *changeSet) error {
	for group := range slices.Chunk(files, parallelFiles) {
		opened, errs := c.open(ctx, group)
		for i, err := range errs {
			if err == nil {
				err = c.readFile(ctx, opened[i], set)
			}
			if err != nil {
				return backup.BrokenAfter(c.at, err)
			}
		}
	}
	return c.addCommittedLocks(set)
}

func (c *chainReader) open(ctx context.Context, files []backup.ChangeFile) ([]*backup.Changes, []error) {
	opened := make([]*backup.Changes, len(files))
	errs := make([]error, len(files))
	var opening sync.WaitGroup
	for i, f := range files {
		opening.Go(func() { opened[i], errs[i] = c.repository.OpenChanges(ctx, f) })
	}
	opening.Wait()
	return opened, errs
}

func (c *chainReader) readFile(ctx context.Context, file *backup.Changes, set *changeSet) error {
	for piece, err := range file.Pieces(ctx, c.points) {
		if err != nil {
			return err
		}
		err = capture.VisitEntries(piece.Data, func(e *entry.Entry) error {
			c.trackLock(piece.Partition, e)
			return set.addEntry(piece.Partition, e)
		})
		if err != nil {
			return err
		}
	}

	c.at = file.Cursor
	c.points = file.Points
	c.last = file
	if file.RBACPolicy != nil {
		c.policy = file.RBACPolicy
		c.policyAt = file.Cursor
	}
	if c.onFile != nil {
		c.onFile()
	}
	return nil
}

// addCommittedLocks adds the pending writes of the transactions that have committed. They are the newest writes of
// their keys, because no entry changes a locked key.
func (c *chainReader) addCommittedLocks(set *changeSet) error {
	for id, l := range c.locks {
		for _, w := range (entry.Unfinished{id.transaction: l.prepare}).CommittedWrites(c.last.Decisions) {
			if err := set.addWrite(id.partition, &w); err != nil {
				return err
			}
		}
	}
	return nil
}

// peekLast opens the last of some files whose trailer is intact. If there is none, it describes the reader's own
// point. It leaves the damage to read, which can name the last good point.
func (c *chainReader) peekLast(ctx context.Context, files []backup.ChangeFile) (*backup.Changes, error) {
	for _, f := range slices.Backward(files) {
		switch last, err := c.repository.OpenChanges(ctx, f); {
		case errors.Is(err, backup.ErrCorrupt):
		case err != nil:
			return nil, err
		case len(last.Points) != len(c.points):
			return nil, fmt.Errorf("%w: %s has another number of partitions", backup.ErrCorrupt, f.Path())
		default:
			return last, nil
		}
	}
	return &backup.Changes{ChangeFile: backup.ChangeFile{Cursor: c.at}, Points: c.points}, nil
}

// listChanges returns the files that follow a point. If one is missing, it returns those before it, and the error.
func listChanges(ctx context.Context, r backup.Repository, after backup.Cursor) (files []backup.ChangeFile, _ error) {
	for f, err := range r.ChangesAfter(ctx, after) {
		if err != nil {
			return files, err
		}
		files = append(files, f)
	}
	return files, nil
}
