package gateway

import (
	"net/http"
	"time"

	"github.com/holdfast-io/holdfast/coordinator/access/httpaccess"
	"github.com/holdfast-io/holdfast/coordinator/ops/adminjson"
	"github.com/holdfast-io/holdfast/coordinator/ops/status"
	"github.com/holdfast-io/holdfast/partition/database"
	"github.com/holdfast-io/holdfast/transport/httpguard"
)

// StorageAdmin reports what uses disk space, and runs the commands that free it. Its methods return promptly.
type StorageAdmin interface {
	// Disk returns the size of the node's files, and the used and total bytes of their file system. Zero means
	// unknown.
	Disk() (own, used, total int64)
	// ReplicaSizes returns the sizes of all replicas.
	ReplicaSizes() []status.ReplicaSize
	// DatabaseBytes estimates the size of each database. Because that costs disk reads, it returns nil unless the
	// disk is nearly full.
	DatabaseBytes() *database.Sizes
	// LargeCollections returns the collections that are nearest to their limit, with their names.
	LargeCollections() status.LargeCollections
	// Compact starts a compaction of all partition files. If one is running, Compact does nothing.
	Compact() CompactionStatus
	// CompactionStatus returns the status of the last compaction.
	CompactionStatus() CompactionStatus
	// PreservedReplicas counts the partitions with a preserved copy in the quarantine. It does not wait for the disk.
	PreservedReplicas() int
	// SyncTime returns the median duration of the WAL's recent small commits, or false if there were too few.
	SyncTime() (time.Duration, bool)
	// QuarantinedFiles returns the files of corrupt replicas, the oldest first.
	QuarantinedFiles() ([]QuarantinedFile, error)
	// EmptyQuarantine deletes the quarantined files and returns them.
	EmptyQuarantine() ([]QuarantinedFile, error)
}

// The admin client shares these response bodies.
type (
	// CompactionStatus describes the last compaction that was requested.
	CompactionStatus = adminjson.CompactionStatus
	// QuarantinedFile is a file of a corrupt replica.
	QuarantinedFile = adminjson.QuarantinedFile

	quarantineResponse = adminjson.Quarantine
)

func addStorageRoutes(routes httpaccess.Routes, s StorageAdmin) {
	getCompaction := func(w http.ResponseWriter, _ *http.Request) { writeJSON(w, s.CompactionStatus()) }
	compact := func(w http.ResponseWriter, _ *http.Request) { writeJSON(w, s.Compact()) }

	routes = routes.WithLargeResponses()
	routes.Add("GET /v1/compact", httpaccess.CanView, getCompaction)
	routes.Add("POST /v1/compact", httpaccess.CanOperate, localOnly(compact))
	routes.Add("GET /v1/quarantine", httpaccess.CanView, quarantineHandler(s.QuarantinedFiles))
	routes.Add("POST /v1/quarantine/empty", httpaccess.CanOperate, localOnly(quarantineHandler(s.EmptyQuarantine)))
}

func quarantineHandler(list func() ([]QuarantinedFile, error)) http.HandlerFunc {
	return func(w http.ResponseWriter, _ *http.Request) {
		files, err := list()
		if err != nil {
			diskFailed.with(err.Error()).write(w)
			return
		}

		response := quarantineResponse{Files: append([]QuarantinedFile{}, files...)} // JSON: [], not null
		for _, f := range files {
			response.Bytes += f.Bytes
		}
		writeJSON(w, response)
	}
}

// localOnly denies requests that do not come from this machine.
func localOnly(handler http.HandlerFunc) http.HandlerFunc {
	return func(w http.ResponseWriter, r *http.Request) {
		if !httpguard.IsLocal(r) {
			notLocal.write(w)
			return
		}
		handler(w, r)
	}
}
