package main

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"os/exec"
	"path/filepath"
	"reflect"
	"slices"
	"sync"

	"github.com/holdfast-io/holdfast/coordinator/access"
	"github.com/holdfast-io/holdfast/dataplane/backup"
	"github.com/holdfast-io/holdfast/dataplane/backup/bucket"
	"github.com/holdfast-io/holdfast/partition/mapjson"
	"github.com/holdfast-io/holdfast/scripts/internal/cluster"
)

const (
	backupsDir = "backups" // a sibling of the data directories
	backupName = "golden"
)

// source is a cluster that takes a write before each request of its backup. So the backup has entries, besides snapshots.
type source struct {
	node     *cluster.Member
	mu       sync.Mutex // mu guards requests
	requests [][]byte
}

func (s *source) Describe(ctx context.Context) (c backup.Cluster, err error) {
	var described mapjson.Cluster
	err = errors.Join(s.node.Get(ctx, "/v1/rbac-policy", &c.RBACPolicy), s.node.Get(ctx, "/v1/cluster", &described))
	c.ID = described.ID
	c.Settings = described.Settings
	c.ClusterVersion = described.ClusterVersion
	return c, err
}

func (s *source) Capture(ctx context.Context, o backup.CaptureOptions, write func(backup.Piece) error) (*backup.CaptureResult, error) {
	return backup.Capture(ctx, func(ctx context.Context, request []byte) ([]byte, error) {
		s.mu.Lock()
		s.requests = append(s.requests, slices.Clone(request))
		s.mu.Unlock()
		if _, err := (&exchange{Method: http.MethodPut, Path: "/v1/kv/during", Body: "the backup"}).send(ctx, s.node); err != nil {
			return nil, err
		}
		return callCapture(ctx, s.node, request)
	}, o, write)
}

// callCapture sends a request of a backup. It fails if the node does not understand the request.
func callCapture(ctx context.Context, node *cluster.Member, request []byte) ([]byte, error) {
	r, err := node.Do(ctx, http.MethodPost, backup.CapturePath, string(request), "Content-Type", "application/octet-stream")
	if err != nil {
		return nil, err
	}
	if r.Status != http.StatusOK {
		return nil, fmt.Errorf("request %x of a backup: %d %s", request, r.Status, r.Body)
	}
	return []byte(r.Body), nil
}

// writeBackup makes a backup, and returns its requests.
func writeBackup(ctx context.Context, c *cluster.Cluster) ([][]byte, error) {
	b, err := bucket.Open(filepath.Join(c.Options.Data, backupsDir))
	if err != nil {
		return nil, err
	}
	s := &source{node: c.Nodes[0]}
	m, err := backup.Repository{Bucket: b}.Create(ctx, s, backup.Options{Name: backupName})
	if err == nil && !slices.ContainsFunc(m.Partitions, func(p backup.Partition) bool { return len(p.Entries) > 0 }) {
		err = errors.New("the backup has no entries")
	}
	return s.requests, err
}

// checkBackup checks that the node accepts the requests of a release's backup, that the manifest has the RBAC policy,
// and that the cluster's binary restores the backup.
func checkBackup(ctx context.Context, c *cluster.Cluster, requests [][]byte, policy *access.Policy) error {
	for _, request := range requests {
		if err := c.Wait(ctx, "the node takes a request of a backup", func(ctx context.Context) error {
			_, err := callCapture(ctx, c.Nodes[0], request) // a hold may come too late
			return err
		}); err != nil {
			return err
		}
	}
	dir := filepath.Join(c.Options.Data, backupsDir)
	b, err := bucket.Open(dir)
	if err != nil {
		return err
	}
	m, err := backup.Repository{Bucket: b}.Open(ctx, backupName)
	if err != nil {
		return err
	}
	m.RBACPolicy.Signature = policy.Signature
	if !reflect.DeepEqual(&m.RBACPolicy, policy) { // a backup has no signature
		return fmt.Errorf("the backup has the RBAC policy %+v, want %+v", m.RBACPolicy, policy)
	}
	if out, err := exec.CommandContext(ctx, c.Options.Binary, "backup", "verify", "--restore", dir).CombinedOutput(); err != nil {
		return fmt.Errorf("holdfast backup verify: %w: %s", err, out)
	}
	return nil
}
