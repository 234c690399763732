package dataplane

import (
	"math"
	"sync"
	"time"

	"github.com/holdfast-io/holdfast/coordinator/ops/status"
	"github.com/holdfast-io/holdfast/dataplane/internal/api/gateway"
	"github.com/holdfast-io/holdfast/dataplane/internal/replication/replica"
	"github.com/holdfast-io/holdfast/dataplane/internal/storage"
	"github.com/holdfast-io/holdfast/partition/database"
	"github.com/holdfast-io/holdfast/partition/mapjson"
)

// This file describes the node's disk to operators: its contents, its maintenance, and whether it keeps up.

// CompactionStatus is the JSON representation of a node's latest compaction.
type CompactionStatus = gateway.CompactionStatus

// QuarantinedFile is the JSON representation of a file in a node's quarantine.
type QuarantinedFile = gateway.QuarantinedFile

// FreeSpace returns the bytes that a node can still write to the disk of dir.
func FreeSpace(dir string) (int64, error) {
	return storage.FreeSpace(dir)
}

// storageAdmin implements gateway.StorageAdmin.
type storageAdmin struct{ engine *storage.Engine }

func (a storageAdmin) Disk() (own, used, total int64) {
	total = a.engine.DiskSize()
	return a.engine.DiskUsage().OwnBytes, max(0, total-a.engine.DiskFree()), total
}

func (a storageAdmin) ReplicaSizes() (sizes []status.ReplicaSize) {
	for id, size := range a.engine.Sizes {
		sizes = append(sizes, status.ReplicaSize{Partition: id, Keys: size.Keys, Bytes: size.Bytes})
	}
	return sizes
}

// DatabaseBytes returns nil unless the disk is full or nearly full.
func (a storageAdmin) DatabaseBytes() *database.Sizes {
	_, used, total := a.Disk()
	isNearlyFull := total > 0 && 100*used/total >= status.DiskWarningPercent
	if !isNearlyFull && !a.engine.DiskFull() {
		return nil
	}
	return a.engine.DatabaseBytes()
}

func (a storageAdmin) LargeCollections() (largest status.LargeCollections) {
	for id, c := range a.engine.LargeCollections {
		largest.Add(status.LargeCollection{Key: mapjson.KeyOf([]byte(c.Key)), Partition: id, Bytes: c.Bytes})
	}
	return largest
}

func (a storageAdmin) Compact() gateway.CompactionStatus {
	return gateway.CompactionStatus(a.engine.Compact())
}

func (a storageAdmin) CompactionStatus() gateway.CompactionStatus {
	return gateway.CompactionStatus(a.engine.CompactionStatus())
}

func (a storageAdmin) PreservedReplicas() int { return a.engine.DiskUsage().Preserved }

func (a storageAdmin) SyncTime() (time.Duration, bool) { return a.engine.SyncTime() }

func (a storageAdmin) QuarantinedFiles() ([]gateway.QuarantinedFile, error) {
	return convertFiles(a.engine.QuarantinedFiles())
}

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

// saturationWindow is the time constant of diskSaturation, chosen so that a burst of a few seconds is not reported.
const saturationWindow = 10 * time.Second

// diskSaturation averages how often requests queue for the disk. Each heartbeat adds a sample, so an idle node needs
// no further timer. It is safe for concurrent use.
type diskSaturation struct {
	mu      sync.Mutex
	at      replica.Time // the time of the last sample
	average status.DiskSaturation
}

// add includes a sample in the exponential moving averages, weighted by the time since the previous sample.
func (s *diskSaturation) add(now replica.Time, readsWait, writesWait bool) {
	s.mu.Lock()
	defer s.mu.Unlock()

	elapsed := min(max(now.Sub(s.at), 0), time.Second) // one sample says nothing about a long gap
	weight := 1 - math.Exp(-elapsed.Seconds()/saturationWindow.Seconds())
	s.at = now

	s.average.Reads *= 1 - weight
	s.average.Writes *= 1 - weight
	if readsWait {
		s.average.Reads += weight
	}
	if writesWait {
		s.average.Writes += weight
	}
}

// get returns the averages as fractions, rounded to two decimal places.
func (s *diskSaturation) get() status.DiskSaturation {
	s.mu.Lock()
	defer s.mu.Unlock()
	return status.DiskSaturation{
		Reads:  math.Round(100*s.average.Reads) / 100,
		Writes: math.Round(100*s.average.Writes) / 100,
	}
}
