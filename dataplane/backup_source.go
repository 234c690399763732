package dataplane

import (
	"context"

	"github.com/holdfast-io/holdfast/dataplane/backup"
	"github.com/holdfast-io/holdfast/dataplane/internal/replication/capture"
	"github.com/holdfast-io/holdfast/partition"
)

// backupSource is the node as its backup scheduler sees it.
type backupSource struct{ backend }

// RecordBackup implements backup.Node.
func (s backupSource) RecordBackup(ctx context.Context, r partition.BackupReport) bool {
	return s.cluster.client().RecordBackup(ctx, r)
}

// Describe implements backup.Source.
func (s backupSource) Describe(context.Context) (backup.Cluster, error) {
	m := s.cluster.client().Map()
	return backup.Cluster{
		ID:             m.ClusterID,
		ClusterVersion: m.ClusterVersion,
		Restore:        m.Restore,
		Settings:       m.Settings,
		RBACPolicy:     s.requestService.RBACPolicy(),
	}, nil
}

// Capture implements backup.Source.
func (s backupSource) Capture(
	ctx context.Context, o capture.Options, write func(capture.Piece) error,
) (*capture.Result, error) {
	return capture.Run(ctx, s.captures.Call, o, write)
}
