// Package salvage merges what remains in the data directories of stopped nodes, when no replica is
// intact. It decides which values are certain: committed, and neither replaced nor deleted since.
// The command "holdfast recover salvage" calls it. It never writes to the directories. The rules are described in
// dataplane/internal/storage/DESIGN.md#salvage.
//
// This package is not a supported API: it may change in any release.
package salvage

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"sync"
	"time"

	"github.com/holdfast-io/holdfast/dataplane/internal/kv/entry"
	"github.com/holdfast-io/holdfast/dataplane/internal/storage"
	"github.com/holdfast-io/holdfast/partition"
)

// Item is a key with the newest value that remains.
type Item struct {
	Key      string
	Value    []byte // the value is valid until Output.Item returns
	Format   entry.Format
	TimeLeft time.Duration // 0 if the value never expires
	// ExpiresAt is the cluster time at which TimeLeft ends. It is zero unless the partition has recorded that time.
	ExpiresAt time.Time
	IsCertain bool
}

// Warning explains why a key is uncertain. Without a key it concerns the partition, which may also lack keys.
type Warning struct {
	Partition partition.ID
	Key       string
	Reason    string
}

// Output receives the results. A Warning precedes each uncertain Item.
type Output interface {
	Item(Item) error
	Warn(Warning)
}

// passWALBytes is about how many bytes of all WALs are in memory. Larger WALs are read in several passes,
// each for some partitions.
const passWALBytes = 256 << 20

// Source is a set of locked data directories of one cluster.
type Source struct {
	Partitions int // 0 if no store.json is intact

	dirs   []*storage.Remains
	passes int // how many passes over the WALs it takes to stay within passWALBytes
}

// Open locks the data directories, and checks that they belong to one cluster. The caller must close the Source.
func Open(dirs []string) (*Source, error) {
	s := &Source{}
	var walBytes int64
	for _, dir := range dirs {
		r, err := storage.OpenRemains(dir)
		if err != nil {
			return nil, errors.Join(err, s.Close())
		}
		if err := s.checkCompatible(r); err != nil {
			return nil, errors.Join(err, r.Close(), s.Close())
		}

		s.dirs = append(s.dirs, r)
		walBytes += r.WALBytes
		s.Partitions = max(s.Partitions, r.Settings.Partitions)
	}

	s.passes = int(walBytes/passWALBytes) + 1
	return s, nil
}

// checkCompatible rejects a directory that duplicates an earlier one, or belongs to another cluster.
func (s *Source) checkCompatible(r *storage.Remains) error {
	for _, other := range s.dirs {
		if r.Store != partition.NoStore && r.Store == other.Store {
			return fmt.Errorf("%s and %s are the same store: give only the newer one", other.Dir, r.Dir)
		}
		if r.ClusterID != "" && other.ClusterID != "" && r.ClusterID != other.ClusterID {
			return fmt.Errorf("data directory %s %w: its cluster is %q, that of %s is %q",
				r.Dir, storage.ErrWrongCluster, r.ClusterID, other.Dir, other.ClusterID)
		}
	}
	return nil
}

// Close releases the directories.
func (s *Source) Close() (err error) {
	for _, r := range s.dirs {
		err = errors.Join(err, r.Close())
	}
	return err
}

// Run salvages the partitions in only, or all if only is empty.
func (s *Source) Run(ctx context.Context, only []partition.ID, out Output) error {
	// Reading the commit records takes another pass over all WALs, so it waits until a lock needs them.
	readDecisions := sync.OnceValues(func() (*decisions, error) { return s.readDecisions(ctx) })
	return s.eachHistory(ctx, only, func(id partition.ID, h *history) error {
		m := merger{
			history:   h,
			id:        id,
			out:       out,
			now:       h.loggedTime(),
			anchor:    h.anchor(),
			decisions: readDecisions,
			isInDoubt: map[string]bool{},
		}
		return m.merge(ctx)
	})
}

// eachHistory visits the partitions in only, or all if only is empty.
func (s *Source) eachHistory(ctx context.Context, only []partition.ID, visit func(partition.ID, *history) error) error {
	for pass := range s.passes {
		isInPass := func(id partition.ID) bool { return int(id)%s.passes == pass }
		if len(only) > 0 && !slices.ContainsFunc(only, isInPass) {
			continue
		}

		copies, err := s.read(ctx, only, isInPass)
		if err != nil {
			return err
		}
		for _, id := range slices.Sorted(maps.Keys(copies)) {
			if err := visit(id, newHistory(copies[id], s.dirs)); err != nil {
				return err
			}
		}
	}
	return nil
}

// read returns what each directory holds of the partitions of a pass. The result also includes the partitions of which
// nothing remains, so that they get a warning.
func (s *Source) read(
	ctx context.Context, only []partition.ID, isInPass func(partition.ID) bool,
) (map[partition.ID][]storedCopy, error) {
	isWanted := func(id partition.ID) bool { return isInPass(id) && (len(only) == 0 || slices.Contains(only, id)) }
	all := map[partition.ID][]storedCopy{}
	for id := range partition.ID(partition.MaxPartitions) {
		isKnownToExist := int(id) < max(1, s.Partitions) // even a cluster of unknown size has partition 0
		if isWanted(id) && (isKnownToExist || len(only) > 0) {
			all[id] = nil
		}
	}

	for _, dir := range s.dirs {
		found, err := dir.Copies(isWanted)
		if err := errors.Join(err, ctx.Err()); err != nil {
			return nil, err
		}
		for id, copies := range found {
			for _, c := range copies {
				all[id] = append(all[id], storedCopy{c, dir})
			}
		}
	}
	return all, nil
}
