// Package capture reads all partitions of a running cluster as they were at one point in time.
// Run copies the partitions in pieces, and Decode turns the pieces of one partition into keys and results.
// Follow reads the entries from one point in time to the next, for a continuous backup.
// Server is the part of a node that serves the requests of Run. The package stores nothing: its caller
// keeps the pieces. DESIGN.md describes the steps.
package capture

import (
	"context"
	"errors"
	"log/slog"
	"time"

	"github.com/holdfast-io/holdfast/dataplane/internal/kv/entry"
	"github.com/holdfast-io/holdfast/dataplane/internal/kv/transaction"
	"github.com/holdfast-io/holdfast/dataplane/internal/replication/replica"
	"github.com/holdfast-io/holdfast/partition"
)

// Path is the HTTP route of a Call. The method is POST, both bodies are application/octet-stream, and the
// caller needs the "backup" capability.
const Path = "/v1/capture"

// MaxReplyBytes limits the reply to a Call, and the data of a Piece. Both must fit the largest log entry.
const MaxReplyBytes = transaction.MaxEncodedBytes + 4<<20

// Call sends a request to any node of the cluster, and returns the reply. That node asks the others. Each call
// may go to another node, and should do so after an error. Run makes several calls at a time, gives each a
// deadline, and retries failed ones. In a node, Server.Call is a Call.
type Call func(ctx context.Context, request []byte) (reply []byte, err error)

// ErrRejected ends Run at once if the error of a Call wraps it. It is for errors that another attempt cannot
// fix, such as the statuses 400, 401, 403 and 404.
var ErrRejected = errors.New("the cluster rejects the backup")

// ErrCorrupt is wrapped by the errors about pieces that are damaged, incomplete or out of order.
var ErrCorrupt = errors.New("corrupt copy of a partition")

// Point is the state of a partition at the point in time.
type Point = replica.Point

// Piece is a part of a partition's copy. A copy consists of two lists of pieces: its snapshot, and the entries that
// follow the snapshot. The caller of Run must preserve the order within each list, and the boundaries between pieces.
type Piece struct {
	Partition partition.ID
	IsEntries bool   // the piece belongs to the list of entries
	IsFirst   bool   // the copy starts over: all earlier pieces of the partition, in both lists, are void
	Data      []byte // usually at most 1 MiB; the receiver may keep it
}

// Options are the settings of Run. The zero value is valid.
type Options struct {
	// Previous is the result of an earlier Run whose pieces the caller still stores, or nil. A partition whose lineage,
	// position and hash are unchanged is not copied again. Run ignores a result from another cluster.
	Previous *Result
	// Rate limits the snapshots, in bytes per second; 0 means no limit. Entries come as fast as clients write.
	Rate   int64
	Logger *slog.Logger // Logger may be nil
	// IsPartial makes Run skip the partitions that are unavailable, unless all are.
	IsPartial bool
	// BufferBytes limits the entries that Run buffers, and determines how many requests it keeps in flight. Zero means
	// MaxBufferBytes.
	BufferBytes int
	// DataBytes is the size of all keys and values, or 0 if it is unknown. Run copies a small cluster faster.
	DataBytes int64
	// Now, if set, is the clock of Result.Time, by which a restore will choose among points. A hold is then repeated
	// if the caller was paused before it could read the clock.
	Now func() (_ time.Time, isConfirmed bool)
}

// These constants bound Options.BufferBytes. Without a buffer, each partition would yield thousands of tiny pieces.
const (
	MinBufferBytes = 4 << 20
	MaxBufferBytes = 32 << 20
)

// Scale lowers a limit that suits MaxBufferBytes in proportion to BufferBytes.
func (o *Options) Scale(limit int) int {
	if o.BufferBytes == 0 {
		return limit
	}
	bufferBytes := min(max(o.BufferBytes, MinBufferBytes), MaxBufferBytes)
	return limit * bufferBytes / MaxBufferBytes
}

func (o *Options) now() (_ time.Time, isConfirmed bool) {
	if o.Now == nil {
		return time.Now(), false
	}
	return o.Now()
}

// Result describes a complete capture.
type Result struct {
	ClusterID string
	Time      time.Time // the point in time, read just after the hold
	// IsTimeConfirmed means that a majority of all servers has confirmed Time as the cluster time.
	IsTimeConfirmed bool
	Points          []Point // by partition
	// Decisions contains the commit records at the point in time. Decode needs them for each partition.
	Decisions entry.Decisions
	// Continues reports for each partition whether both lists of pieces begin with those of Options.Previous. In that
	// case, Run wrote at most the entries that clients logged while it ran.
	Continues []bool
	// Skipped lists the partitions missing from a partial capture, sorted. Their pieces are void and their points zero.
	Skipped []partition.ID
}
