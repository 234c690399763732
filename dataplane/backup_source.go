package dataplane

import (
	"context"
	"time"

	"github.com/holdfast-io/holdfast/coordinator/access"
	"github.com/holdfast-io/holdfast/dataplane/backup"
	"github.com/holdfast-io/holdfast/dataplane/backup/restore"
	"github.com/holdfast-io/holdfast/dataplane/internal/api/gateway"
	"github.com/holdfast-io/holdfast/dataplane/internal/replication/capture"
	"github.com/holdfast-io/holdfast/partition"
)

// backupSpoolDir is the part of the data directory in which change files wait for their upload.
const backupSpoolDir = "backup-spool"

// backupSource is the node as its backup scheduler and its recorder see it.
type backupSource struct{ backend }

// Now implements backup.Node.
func (s backupSource) Now() time.Time { return s.clusterClock.Now() }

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
	o.Now = s.Now
	return capture.Run(ctx, s.captures.Call, o, write)
}

// Follow implements backup.RecorderNode.
func (s backupSource) Follow(ctx context.Context, o capture.Options, f capture.Follower) error {
	o.Now = s.Now
	return capture.Follow(ctx, s.captures.Call, o, f)
}

// RBACPolicy implements backup.RecorderNode.
func (s backupSource) RBACPolicy() access.Policy { return s.requestService.RBACPolicy() }

// SpareDiskBytes implements backup.RecorderNode.
func (s backupSource) SpareDiskBytes() int64 { return s.storage.DiskSpare() }

// RecordStandby implements restore.Node.
func (s backupSource) RecordStandby(ctx context.Context, r partition.StandbyReport) error {
	return s.cluster.client().RecordStandby(ctx, r)
}

// runStandby takes the node's turns at applying another cluster's backup, whenever this cluster is a standby.
func (n *DataNode) runStandby() {
	standby := restore.Standby{
		Node:        backupSource{backend{n}},
		Open:        backup.NewOpener(n.cfg.OpenRepository, n.backups.BufferBytes),
		Transport:   gateway.StandbyTransport{Gateway: n.gateway},
		TempDir:     n.cfg.DataDir,
		BufferBytes: n.backups.BufferBytes,
		Log:         n.cfg.Logger,
	}
	standby.Run(n.ctx)
}
