package status

import (
	"time"

	"github.com/holdfast-io/holdfast/partition"
)

// Report is the response of a data node to GET /v1/report: what the node knows of itself.
type Report struct {
	Node    partition.NodeID `json:"node"`
	Figures Figures          `json:"figures"`
}

// Figures are the current figures of a data node. Sizes are in bytes, and rates are per second. A figure that
// is left out of the JSON when it is zero is unknown then.
type Figures struct {
	Started time.Time `json:"started"`
	Version string    `json:"version"`
	// Requests is the rate of requests for keys that clients have sent to this node in the last seconds.
	Requests float64 `json:"requests"`
	// DiskUsed and DiskTotal describe the file system of the data directory.
	DiskUsed  int64 `json:"disk_used,omitempty"`
	DiskTotal int64 `json:"disk_total,omitempty"`
	// MemoryUsed is the memory of the process, without files that the kernel caches.
	MemoryUsed  int64 `json:"memory_used,omitempty"`
	MemoryLimit int64 `json:"memory_limit,omitempty"`
	// Connections counts the open connections of HTTP clients.
	Connections    int `json:"connections"`
	MaxConnections int `json:"max_connections"`
	// RefusedConnections counts the connections that MaxConnections has ended or refused in the last minute.
	RefusedConnections int `json:"refused_connections"`
	// CertificateExpires is the earliest end of the node's certificates. It is zero without TLS.
	CertificateExpires time.Time `json:"certificate_expires,omitzero"`
	// HotPartition is nil unless one key is hot enough to be a fault.
	HotPartition *HotPartition `json:"hot_partition,omitempty"`
}

// HotPartition describes a hot key without its name, which needs the right to list the key.
type HotPartition struct {
	Partition partition.ID `json:"partition"`
	Requests  float64      `json:"requests"` // is the key's rate at this node
	Share     float64      `json:"share"`    // is the key's part of all operations at this node, from 0 to 1
}
