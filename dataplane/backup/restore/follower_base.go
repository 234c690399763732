package restore

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"slices"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/holdfast-io/holdfast/dataplane/backup"
	"github.com/holdfast-io/holdfast/dataplane/internal/replication/capture"
	"github.com/holdfast-io/holdfast/partition"
)

const (
	// partitionMemoryBytes is the share of Standby.BufferBytes for each partition of a base backup that is being read.
	partitionMemoryBytes = 4 << 20
	// damageMemory is how long a node remembers that a base backup is damaged, instead of reading all of it again.
	damageMemory = 10 * time.Minute
)

// damagedBase is the last base backup that has failed its verification.
type damagedBase struct {
	id      string
	err     error
	foundAt time.Time
}

// openBase opens the base backup that the progress names.
func (f *follower) openBase(ctx context.Context) (*backup.Manifest, error) {
	name, _ := ParseBackupID(f.progress.Base)
	base, err := f.repository.OpenBase(ctx, name)
	if err == nil && base.ID != f.progress.Base {
		return nil, fmt.Errorf("%s: %w", f.progress.Base, backup.ErrNotFound)
	}
	return base, err
}

func (f *follower) readerAtBase(ctx context.Context, base *backup.Manifest) (*chainReader, error) {
	reader := newChainReader(f.repository, base.Cursor(), base.Points())
	for id := range partition.ID(len(base.Partitions)) {
		if err := reader.readBaseLocks(ctx, base, id); err != nil {
			return nil, err
		}
	}
	return reader, nil
}

// skipToNewerBase makes a standby that cannot continue begin again with a base backup beyond the obstacle. If there is
// none, it returns the obstacle, and the standby keeps its keys.
func (f *follower) skipToNewerBase(ctx context.Context, obstacle error) error {
	newest, err := f.repository.NewestBase(ctx, f.sourceID)
	if errors.Is(err, backup.ErrNotFound) {
		return obstacle
	}
	if err != nil {
		return err
	}

	// A base backup at or after the restart point leads to the current point again, and needs no earlier file. That
	// helps if such a file was pruned, but not if a later one is damaged.
	at := f.progress.Point
	replacesPruned := errors.Is(obstacle, backup.ErrNotFound) && newest.Chain == at.Chain &&
		newest.Position >= f.progress.Restart.Position
	if newest.ID == f.progress.Base || (!newest.Cursor().IsBeyond(cursorOf(at)) && !replacesPruned) {
		return obstacle
	}

	// The standby may be the only good copy, so it gives up its keys only for a backup that is intact.
	base, err := f.openIntactBase(ctx, newest)
	if err != nil {
		return err
	}
	f.standby.Log.Warn("standby cannot continue with the change files; loading a newer base backup",
		slog.String("backup", base.Name), slog.Any("err", obstacle))
	f.progress = partition.StandbyProgress{Base: base.ID}
	return f.record(ctx, "" /* newRestoreID */)
}

// replaceDamagedBase chooses another base backup. An older one of the same chain leads to the same points.
func (f *follower) replaceDamagedBase(ctx context.Context, damaged *backup.Manifest, damage error) error {
	all, _ := f.repository.List(ctx) // any readable backup will do
	for _, b := range slices.Backward(all) {
		if b.ClusterID != f.sourceID || b.Chain < damaged.Chain || b.ID == damaged.ID {
			continue
		}
		if base, err := f.openIntactBase(ctx, b); err == nil {
			f.progress = partition.StandbyProgress{Base: base.ID}
			return f.record(ctx, "" /* newRestoreID */)
		}
	}
	return damage
}

// openIntactBase opens a base backup, and verifies all its partitions.
func (f *follower) openIntactBase(ctx context.Context, b backup.Summary) (*backup.Manifest, error) {
	if known := f.standby.damagedBase; known.id == b.ID && time.Since(known.foundAt) < damageMemory {
		return nil, known.err
	}
	if err := f.checkClusterVersion(b.ClusterVersion); err != nil {
		return nil, err
	}
	base, err := f.repository.OpenBase(ctx, b.Name)
	if err != nil {
		return nil, err
	}

	for id := range partition.ID(len(base.Partitions)) {
		err := f.repository.Read(ctx, base, id, capture.Visitor{})
		if isDamage(err) {
			f.standby.damagedBase = damagedBase{id: base.ID, err: err, foundAt: time.Now()}
		}
		if err != nil {
			return nil, err
		}
	}
	return base, nil
}

// chooseBase returns the base backup whose loading has begun, or else the newest one.
func (f *follower) chooseBase(ctx context.Context) (*backup.Manifest, error) {
	if f.progress.Base != "" {
		base, err := f.openBase(ctx)
		if isLost := isDamage(err) || errors.Is(err, backup.ErrNotFound); !isLost {
			return base, err
		}
	}
	newest, err := f.repository.NewestBase(ctx, f.sourceID)
	if err != nil {
		return nil, err
	}
	return f.repository.OpenBase(ctx, newest.Name)
}

// loadBase replaces the standby's keys by those of a base backup, or continues to do so.
func (f *follower) loadBase(ctx context.Context) error {
	base, err := f.chooseBase(ctx)
	if err != nil {
		return err
	}
	if err := f.checkClusterVersion(base.ClusterVersion); err != nil {
		return err
	}
	if base.ID != f.progress.Base {
		f.progress = partition.StandbyProgress{Base: base.ID}
	}

	// With read-only credentials the backup is unprotected. If it is pruned, the standby begins again with a newer one.
	if endReading, err := f.repository.BeginReading(ctx, base.Name); err == nil {
		defer endReading(false /* willReturn */)
	}

	reader, err := f.readerAtBase(ctx, base)
	if err == nil {
		err = f.writeBase(ctx, base, reader)
	}
	if isDamage(err) {
		return f.replaceDamagedBase(ctx, base, err)
	}
	if err != nil {
		return err
	}

	f.reader = reader
	f.progress.Point = pointOf(reader.at)
	f.progress.Restart = f.progress.Point
	if err := f.noteNewestFile(ctx); err != nil {
		return err
	}
	return f.record(ctx, "" /* newRestoreID */)
}

// writeBase writes the partitions of a base backup that the progress lacks.
func (f *follower) writeBase(ctx context.Context, base *backup.Manifest, reader *chainReader) error {
	if f.progress.Partitions == 0 {
		if err := f.write(ctx, func(b batcher) error { return f.deleteAll(ctx, b) }); err != nil {
			return err
		}
	}

	// A set without changes only makes the TTLs count from the newest point. A later round reports any damage.
	files, err := listChanges(ctx, f.repository, reader.at)
	if err != nil && !isDamage(err) {
		return err
	}
	newest, err := reader.peekLast(ctx, files)
	if err != nil {
		return err
	}
	r := &Restore{Repository: f.repository, Manifest: new(*base)}
	r.Manifest.Time = newest.Time
	if isBase := newest.Time.Equal(base.Time); !isBase {
		r.Manifest.IsTimeConfirmed = newest.IsTimeConfirmed
	}
	if r.aging, err = f.measureAge(ctx, r.Manifest.Time, r.Manifest.IsTimeConfirmed); err != nil {
		return err
	}
	r.changes = newChangeSet(newest.Points, f.standby.TempDir, f.standby.BufferBytes)

	for f.progress.Partitions < len(base.Partitions) {
		if err := f.write(ctx, func(b batcher) error { return f.writeNextPartitions(ctx, b, r) }); err != nil {
			return err
		}
	}
	return nil
}

// writeNextPartitions writes partitions of a base backup until it is time to record the progress.
func (f *follower) writeNextPartitions(ctx context.Context, b batcher, r *Restore) error {
	tags := hashTags(len(f.cluster.Partitions))
	parallel := min(max(1, f.standby.BufferBytes/partitionMemoryBytes), parallelBatches)

	for began := time.Now(); f.progress.Partitions < len(r.Manifest.Partitions); {
		end := min(f.progress.Partitions+parallel, len(r.Manifest.Partitions))
		group, running := errgroup.WithContext(ctx)
		for id := partition.ID(f.progress.Partitions); int(id) < end; id++ {
			group.Go(func() error {
				if _, err := r.writeKeys(running, b, id, selection{}); err != nil {
					return err
				}
				_, err := r.writeResults(running, b, id, tags)
				return err
			})
		}
		if err := group.Wait(); err != nil {
			return err
		}

		f.progress.Partitions = end
		if time.Since(began) >= progressInterval {
			break
		}
	}
	return nil
}
