package dataplane

import (
	"github.com/holdfast-io/holdfast/dataplane/internal/api/gateway"
	"github.com/holdfast-io/holdfast/dataplane/internal/storage"
	"github.com/holdfast-io/holdfast/partition"
)

// CompactionStatus is the JSON representation of a node's latest compaction.
type CompactionStatus = gateway.CompactionStatus

// QuarantinedFile is the JSON representation of a file in a node's quarantine.
type QuarantinedFile = gateway.QuarantinedFile

// Fork durably gives data directories another cluster ID, and returns the cluster's settings. It changes nothing
// if a process uses one of the directories, or if they belong to several clusters. An interrupted call can be retried.
func Fork(clusterID string, dirs []string) (partition.Settings, error) {
	return storage.Fork(clusterID, dirs)
}

// FreeSpace returns the bytes that a node can still write to the disk of dir.
func FreeSpace(dir string) (int64, error) {
	return storage.FreeSpace(dir)
}
