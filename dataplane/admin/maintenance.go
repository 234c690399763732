package admin

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"time"

	"github.com/holdfast-io/holdfast/coordinator/ops/adminjson"
	"github.com/holdfast-io/holdfast/partition"
	"github.com/holdfast-io/holdfast/transport/wait"
)

// compactionPollInterval is the pause between two requests for the progress of a compaction.
const compactionPollInterval = 200 * time.Millisecond

// StartCompaction asks a data node to reclaim the disk space of deleted values. It does not wait for the result.
func (s *Server) StartCompaction(ctx context.Context) error {
	_, _, err := askNode[adminjson.CompactionStatus](ctx, s, http.MethodPost, "/v1/compact")
	return err
}

// WaitCompacted waits for the compaction started by [Server.StartCompaction]. It returns the node's ID and the result.
func (s *Server) WaitCompacted(ctx context.Context) (partition.NodeID, *adminjson.CompactionStatus, error) {
	for {
		node, status, err := askNode[adminjson.CompactionStatus](ctx, s, http.MethodGet, "/v1/compact")
		switch {
		case err != nil:
			return "", nil, err
		case status.Number == 0: // the node has run no compaction since it started
			return "", nil, errors.New("the node restarted; start the compaction again")
		case !status.Running:
			return node, status, nil
		}

		if !wait.Sleep(ctx, compactionPollInterval) {
			return "", nil, fmt.Errorf("%d of %d files compacted; the node continues: %w",
				status.Files, status.Candidates, ctx.Err())
		}
	}
}

// Quarantine returns a data node's ID and its quarantined files.
func (s *Server) Quarantine(ctx context.Context) (partition.NodeID, *adminjson.Quarantine, error) {
	return askNode[adminjson.Quarantine](ctx, s, http.MethodGet, "/v1/quarantine")
}

// EmptyQuarantine deletes a data node's quarantined files of partitions whose replicas are all in sync. It returns
// the node's ID and the deleted files.
func (s *Server) EmptyQuarantine(ctx context.Context) (partition.NodeID, *adminjson.Quarantine, error) {
	return askNode[adminjson.Quarantine](ctx, s, http.MethodPost, "/v1/quarantine/empty")
}

// askNode sends a request that only a data node can answer.
func askNode[Response any](ctx context.Context, s *Server, method, path string) (partition.NodeID, *Response, error) {
	var response Response
	sender, err := s.request(ctx, method, path, &response)
	// A coordinator responds with an error too, but naming the mistake is more helpful.
	if sender.Node == "" && sender.Coordinator != "" {
		return "", nil, withClass(ErrInvalid, fmt.Errorf("%s is a coordinator, not a data node", sender.Coordinator))
	}
	if err != nil {
		return "", nil, err
	}
	return sender.Node, &response, nil
}
