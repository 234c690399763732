package dataplane

import (
	"context"

	"github.com/holdfast-io/holdfast/dataplane/backup"
	"github.com/holdfast-io/holdfast/dataplane/internal/replication/capture"
)

// backupSource is the node as its backup scheduler sees it.
type backupSource struct{ *DataNode }

// MakesBackups implements backup.Node.
func (s backupSource) MakesBackups() bool {
	m := backend(s).Map()
	return m != nil && m.Placed() && m.Partitions[0].Primary == s.cfg.NodeID && !m.Restore.IsRunning()
}

// Describe implements backup.Source.
func (s backupSource) Describe(context.Context) (backup.Cluster, error) {
	m := s.cluster.client().Map()
	return backup.Cluster{ID: m.ClusterID, ClusterVersion: m.ClusterVersion, Restore: m.Restore, RBACPolicy: s.requestService.RBACPolicy()}, nil
}

// Capture implements backup.Source.
func (s backupSource) Capture(ctx context.Context, o capture.Options, write func(capture.Piece) error) (*capture.Result, error) {
	return capture.Run(ctx, s.captures.Call, o, write)
}
