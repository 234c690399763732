// Package memstorage is a cluster.Storage that keeps its data in memory:
//
//	client, err := cluster.Join(ctx, cluster.Config{Storage: memstorage.New(), ...})
//
// A server that restarts copies its partitions from the other replicas. A partition is lost if all its replicas exit
// at once, so such a cluster is usually ephemeral: see docs/use/library-advanced.md. Nothing is ever evicted.
//
// Later releases stay compatible with this package: see docs/reference/compatibility.md.
package memstorage

import (
	"sync"

	"github.com/tidwall/btree"

	"github.com/holdfast-io/holdfast/coordinator/cluster"
)

// Storage implements cluster.Storage with one B-tree for each partition. Its methods never fail. They are meant for
// the client, because calls for the same partition must not overlap.
type Storage struct {
	partitions sync.Map // maps a partition's name to its *tree
}

type tree = btree.Map[string, []byte]

// New returns an empty Storage.
func New() *Storage { return &Storage{} }

func (s *Storage) tree(partition string) *tree {
	values, exists := s.partitions.Load(partition)
	if !exists {
		values = &tree{}
		s.partitions.Store(partition, values)
	}
	return values.(*tree)
}

// Get implements cluster.Storage.
func (s *Storage) Get(partition, key string) (value []byte, found bool, err error) {
	value, found = s.tree(partition).Get(key)
	return value, found, nil
}

// Apply implements cluster.Storage.
func (s *Storage) Apply(partition string, changes []cluster.Change) error {
	values := s.tree(partition)
	for _, c := range changes {
		if c.Deleted {
			values.Delete(c.Key)
		} else {
			values.Set(c.Key, c.Value)
		}
	}
	return nil
}

// Scan implements cluster.Storage.
func (s *Storage) Scan(partition, from string, yield func(key string, value []byte) bool) error {
	s.tree(partition).Ascend(from, yield)
	return nil
}

// Drop implements cluster.Storage.
func (s *Storage) Drop(partition string) error {
	s.partitions.Delete(partition)
	return nil
}
