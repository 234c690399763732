package admin

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"net/http"

	"github.com/holdfast-io/holdfast/coordinator/access"
	"github.com/holdfast-io/holdfast/coordinator/ops/adminjson"
	"github.com/holdfast-io/holdfast/partition"
	"github.com/holdfast-io/holdfast/partition/mapjson"
)

// This file contains the backup schedule, and the low-level requests behind "holdfast backup create" and "holdfast
// backup restore".

// BackupSchedule returns the backup schedule, which is zero if there is none.
func (c *Client) BackupSchedule(ctx context.Context) (partition.BackupSchedule, error) {
	cluster, err := c.newestCluster(ctx)
	if err != nil {
		return partition.BackupSchedule{}, err
	}
	return cluster.Settings.Backup, nil
}

// ChangeBackupSchedule changes the fields of the backup schedule that are not nil. Below cluster version 5, the
// coordinators can only replace the whole schedule, so a concurrent change may be lost until the upgrade is finished.
func (c *Client) ChangeBackupSchedule(
	ctx context.Context, change partition.BackupScheduleChange,
) (*adminjson.Result, error) {
	cluster, err := c.newestCluster(ctx)
	if err != nil {
		return nil, err
	}
	if cluster.ClusterVersion >= partition.ClusterVersion5 {
		return c.ChangeSettings(ctx, partition.SettingsChange{BackupChange: &change})
	}

	schedule, err := change.ApplyTo(cluster.Settings.Backup)
	if err != nil {
		return nil, withClass(ErrInvalid, err)
	}
	return c.ChangeSettings(ctx, partition.SettingsChange{Backup: &schedule})
}

// newestCluster prefers the leader's view, because another server may not have received the last change yet.
func (c *Client) newestCluster(ctx context.Context) (*mapjson.Cluster, error) {
	cluster, err := c.Cluster(ctx)
	if err != nil {
		return nil, err
	}
	return cmp.Or(c.leaderView(ctx, cluster), cluster), nil
}

// BackupMetadata is the information that a backup stores besides the keys.
type BackupMetadata struct {
	Cluster    mapjson.Cluster
	RBACPolicy access.Policy
}

// BackupMetadata fetches the metadata for a backup from the first of the data nodes that responds.
func (c *Client) BackupMetadata(ctx context.Context, nodes []*Server) (*BackupMetadata, error) {
	var metadata *BackupMetadata
	err := c.firstResponse(ctx, nodes, func(ctx context.Context, node *Server) error {
		metadata = &BackupMetadata{}
		if _, err := node.request(ctx, http.MethodGet, "/v1/rbac-policy", &metadata.RBACPolicy); err != nil {
			return err
		}
		_, err := node.request(ctx, http.MethodGet, "/v1/cluster", &metadata.Cluster)
		return err
	})
	if err != nil {
		return nil, err
	}
	return metadata, nil
}

// Capture sends a data node one message of the backup protocol and returns the reply. The format of the messages is
// internal to Holdfast. Because the protocol sets its own deadlines, the client's timeout does not apply.
func (s *Server) Capture(ctx context.Context, message []byte) ([]byte, error) {
	req, err := http.NewRequestWithContext(ctx, http.MethodPost, s.url+"/v1/capture", bytes.NewReader(message))
	if err != nil {
		return nil, err
	}
	req.Header.Set("Content-Type", "application/octet-stream")

	var reply []byte
	sender, err := exchange(s.client.pooled, req, &reply)
	response, ok := errors.AsType[*ResponseError](err)
	if ok && response.Status == http.StatusNotFound && sender.Node != "" {
		return nil, withClass(ErrInvalid, err) // the node does not offer backups
	}
	return reply, err
}

// RecordRestoreStep tells the coordinators that a restore has begun, made progress or ended.
func (c *Client) RecordRestoreStep(ctx context.Context, step partition.RestoreStep) error {
	_, err := c.apply(ctx, "/v1/restore", step)
	return err
}

// ChangeStandby takes one step of "holdfast backup restore --follow" or "holdfast backup promote". The order of the
// steps is what keeps two clusters from serving at once, so prefer those commands.
func (c *Client) ChangeStandby(ctx context.Context, step partition.StandbyStep) error {
	_, err := c.apply(ctx, "/v1/standby", step)
	return err
}
