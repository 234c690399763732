package dataplane

import (
	"time"

	"github.com/holdfast-io/holdfast/coordinator/ops/status"
	"github.com/holdfast-io/holdfast/dataplane/internal/api/gateway"
	"github.com/holdfast-io/holdfast/dataplane/internal/storage"
	"github.com/holdfast-io/holdfast/partition/database"
	"github.com/holdfast-io/holdfast/partition/mapjson"
)

// storageAdmin is the part of the node's storage that the gateway uses.
type storageAdmin struct{ engine *storage.Engine }

var _ gateway.StorageAdmin = storageAdmin{}

// Disk implements gateway.StorageAdmin.
func (a storageAdmin) Disk() (own, used, total int64) {
	total = a.engine.DiskSize()
	return a.engine.DiskUsage().OwnBytes, max(0, total-a.engine.DiskFree()), total
}

// ReplicaSizes implements gateway.StorageAdmin.
func (a storageAdmin) ReplicaSizes() (sizes []status.ReplicaSize) {
	for id, size := range a.engine.Sizes {
		sizes = append(sizes, status.ReplicaSize{Partition: id, Keys: size.Keys, Bytes: size.Bytes})
	}
	return sizes
}

// DatabaseBytes implements gateway.StorageAdmin. It returns nil unless the disk is full or nearly full.
func (a storageAdmin) DatabaseBytes() *database.Sizes {
	_, used, total := a.Disk()
	isNearlyFull := total > 0 && 100*used/total >= status.DiskWarningPercent
	if !isNearlyFull && !a.engine.DiskFull() {
		return nil
	}
	return a.engine.DatabaseBytes()
}

// LargeCollections implements gateway.StorageAdmin.
func (a storageAdmin) LargeCollections() (largest status.LargeCollections) {
	for id, c := range a.engine.LargeCollections {
		largest.Add(status.LargeCollection{Key: mapjson.KeyOf([]byte(c.Key)), Partition: id, Bytes: c.Bytes})
	}
	return largest
}

// Compact implements gateway.StorageAdmin.
func (a storageAdmin) Compact() gateway.CompactionStatus {
	return gateway.CompactionStatus(a.engine.Compact())
}

// CompactionStatus implements gateway.StorageAdmin.
func (a storageAdmin) CompactionStatus() gateway.CompactionStatus {
	return gateway.CompactionStatus(a.engine.CompactionStatus())
}

// PreservedReplicas implements gateway.StorageAdmin.
func (a storageAdmin) PreservedReplicas() int { return a.engine.DiskUsage().Preserved }

// SyncTime implements gateway.StorageAdmin.
func (a storageAdmin) SyncTime() (time.Duration, bool) { return a.engine.SyncTime() }

// QuarantinedFiles implements gateway.StorageAdmin.
func (a storageAdmin) QuarantinedFiles() ([]gateway.QuarantinedFile, error) {
	return convertFiles(a.engine.QuarantinedFiles())
}

// EmptyQuarantine implements gateway.StorageAdmin.
func (a storageAdmin) EmptyQuarantine() ([]gateway.QuarantinedFile, error) {
	return convertFiles(a.engine.EmptyQuarantine())
}

func convertFiles(files []storage.QuarantinedFile, err error) ([]gateway.QuarantinedFile, error) {
	out := make([]gateway.QuarantinedFile, len(files))
	for i, f := range files {
		out[i] = gateway.QuarantinedFile(f)
	}
	return out, err
}
