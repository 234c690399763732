package backup

import (
	"context"

	"github.com/holdfast-io/holdfast/dataplane/internal/replication/capture"
)

// CapturePath is the HTTP path at which a node accepts the requests of Capture.
const CapturePath = capture.Path

// ErrRejected ends a capture, because a retry of the request would fail too.
var ErrRejected = capture.ErrRejected

type (
	// CaptureOptions configure a capture.
	CaptureOptions = capture.Options
	// CaptureResult describes a complete capture.
	CaptureResult = capture.Result
	// Piece is a part of a partition's captured data.
	Piece = capture.Piece
	// Visitor receives the content of a partition from Repository.Read.
	Visitor = capture.Visitor
	// Value is a key and its value in a backup.
	Value = capture.Value
)

// Capture reads all partitions at one point in time, for a Source. call sends a request to any node.
func Capture(
	ctx context.Context, call func(context.Context, []byte) ([]byte, error), o CaptureOptions, write func(Piece) error,
) (*CaptureResult, error) {
	return capture.Run(ctx, call, o, write)
}
