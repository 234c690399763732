package main

import (
	"context"
	"errors"
	"fmt"
	"sync/atomic"
	"time"

	"github.com/holdfast-io/holdfast/dataplane/admin"
	"github.com/holdfast-io/holdfast/dataplane/backup"
	"github.com/holdfast-io/holdfast/transport/wait"
)

// describeAttempts is how often Describe tries the nodes, so that a short outage does not end a long backup.
const describeAttempts = 20

// remoteSource is a backup.Source that reads a cluster through the admin client.
type remoteSource struct {
	cluster *admin.Client
	nodes   []*admin.Server
	current atomic.Int64 // the index of the node in use, which advances when a request fails
	clock   backup.Clock // the cluster time at the start, which names the backup

	dataBytes int64 // see CaptureOptions.DataBytes
}

func newRemoteSource(ctx context.Context, cluster *admin.Client) (*remoteSource, error) {
	nodes, err := cluster.EntryNodes(ctx)
	if err != nil {
		return nil, err
	}

	s := &remoteSource{cluster: cluster, nodes: nodes}
	if s.clock, err = s.readClock(ctx); err != nil {
		return nil, err
	}
	return s, nil
}

func (s *remoteSource) readClock(ctx context.Context) (backup.Clock, error) {
	return backup.ReadClock(ctx, func() (time.Time, bool, error) {
		metadata, err := s.fetchMetadata(ctx)
		if err != nil {
			return time.Time{}, false, err
		}
		return metadata.Cluster.Time, metadata.Cluster.IsTimeConfirmed, nil
	})
}

// Describe implements backup.Source.
func (s *remoteSource) Describe(ctx context.Context) (backup.Cluster, error) {
	metadata, err := s.fetchMetadata(ctx)
	if err != nil {
		return backup.Cluster{}, err
	}

	return backup.Cluster{
		ID:             metadata.Cluster.ID,
		Settings:       metadata.Cluster.Settings,
		ClusterVersion: metadata.Cluster.ClusterVersion,
		Restore:        metadata.Cluster.Restore,
		RBACPolicy:     metadata.RBACPolicy,
	}, nil
}

// fetchMetadata asks the nodes for the cluster's metadata, and retries while none of them is available.
func (s *remoteSource) fetchMetadata(ctx context.Context) (*admin.BackupMetadata, error) {
	for attempt := 1; ; attempt++ {
		metadata, err := s.cluster.BackupMetadata(ctx, s.nodes)
		if err == nil {
			return metadata, nil
		}

		mayRetry := errors.Is(err, admin.ErrUnavailable) && attempt < describeAttempts
		if !mayRetry || !wait.Sleep(ctx, pollInterval) {
			return nil, err
		}
	}
}

// Capture implements backup.Source.
func (s *remoteSource) Capture(
	ctx context.Context, options backup.CaptureOptions, write func(backup.Piece) error,
) (*backup.CaptureResult, error) {
	options.DataBytes = s.dataBytes
	result, err := backup.Capture(ctx, s.send, options, write)
	if err != nil {
		return nil, err
	}

	// An earlier reading would date the point too early if this machine has slept during the copy, or the servers'
	// clocks were corrected. A restore would then drop keys that have not expired.
	clock, err := s.readClock(ctx)
	if err != nil {
		return nil, err
	}
	result.Time = clock.At(result.Time)
	result.IsTimeConfirmed = clock.IsConfirmed
	return result, nil
}

// send passes one message of the backup protocol to the current node.
func (s *remoteSource) send(ctx context.Context, message []byte) ([]byte, error) {
	current := s.current.Load()
	reply, err := s.nodes[current].Capture(ctx, message)
	if isInvalidRequest(err) {
		return nil, fmt.Errorf("%w: %w", backup.ErrRejected, err)
	}
	if err != nil {
		// When concurrent requests fail at the same node, only the first one advances the index.
		s.current.CompareAndSwap(current, (current+1)%int64(len(s.nodes)))
		return nil, err
	}
	return reply, nil
}
