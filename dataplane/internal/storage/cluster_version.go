package storage

import (
	"sync/atomic"

	"github.com/holdfast-io/holdfast/partition"
)

// clusterVersions ensures that store.json records a cluster version before any other file uses its formats.
type clusterVersions struct {
	stored atomic.Uint32 // the cluster version in store.json
	queued atomic.Uint32 // the highest cluster version of an entry that was appended
}

// ClusterVersion returns the cluster version that a binary needs to read the directory. It never waits for the disk.
func (e *Engine) ClusterVersion() partition.ClusterVersion {
	return partition.ClusterVersion(e.clusterVersions.stored.Load())
}

// RaiseClusterVersion records durably which cluster version a binary needs to read the directory. From then on,
// flushes write the formats of that version, which never decreases. Only a call that raises it waits for the disk.
func (e *Engine) RaiseClusterVersion(clusterVersion partition.ClusterVersion) error {
	if clusterVersion <= e.ClusterVersion() {
		return nil
	}

	err := e.identity.update(func(s *storeState) error {
		s.ClusterVersionMark = max(s.ClusterVersion, clusterVersion).Mark()
		return nil
	})
	if err != nil {
		return err
	}
	raise(&e.clusterVersions.stored, clusterVersion)
	return nil
}

// storeQueuedClusterVersion records the highest cluster version of any appended entry. It runs before each WAL write
// and each flush, because a primary may learn of a new cluster version before this node does.
func (e *Engine) storeQueuedClusterVersion() error {
	return e.RaiseClusterVersion(partition.ClusterVersion(e.clusterVersions.queued.Load()))
}

// raise atomically sets v to clusterVersion, unless v is already higher.
func raise(v *atomic.Uint32, clusterVersion partition.ClusterVersion) {
	for {
		old := v.Load()
		if old >= uint32(clusterVersion) {
			return
		}
		if v.CompareAndSwap(old, uint32(clusterVersion)) {
			return
		}
	}
}
