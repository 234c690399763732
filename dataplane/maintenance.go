package dataplane

import (
	"github.com/holdfast-io/holdfast/dataplane/internal/api/gateway"
	"github.com/holdfast-io/holdfast/dataplane/internal/storage"
)

// CompactionStatus is the JSON representation of a node's latest compaction.
type CompactionStatus = gateway.CompactionStatus

// QuarantinedFile is the JSON representation of a file in a node's quarantine.
type QuarantinedFile = gateway.QuarantinedFile

// FreeSpace returns the bytes that a node can still write to the disk of dir.
func FreeSpace(dir string) (int64, error) {
	return storage.FreeSpace(dir)
}
