package main

import (
	"testing"
	"time"

	"github.com/holdfast-io/holdfast/cmd/internal/devcluster"
	"github.com/holdfast-io/holdfast/dataplane/admin"
	"github.com/holdfast-io/holdfast/dataplane/backup"
)

func TestBackupIsDatedByTheTimeAfterItsCopy(t *testing.T) {
	t.Parallel()
	ctx := t.Context()
	layout := startCluster(t, devcluster.Config{NewRegistry: newRegistry})
	cluster, err := admin.New(admin.Config{Servers: []string{layout.Nodes[0].HTTP}})
	if err != nil {
		t.Fatal(err)
	}
	defer cluster.Close()
	source, err := newRemoteSource(ctx, cluster)
	if err != nil {
		t.Fatal(err)
	}

	// The first reading falls behind by as long as the machine sleeps.
	began := time.Now()
	source.clock, err = backup.ReadClock(ctx, func() (time.Time, bool, error) { return began.Add(-time.Hour), true, nil })
	if err != nil {
		t.Fatal(err)
	}

	result, err := source.Capture(ctx, backup.CaptureOptions{}, func(backup.Piece) error { return nil })
	if err != nil {
		t.Fatal(err)
	}
	if early := began.Sub(result.Time); early > time.Minute {
		t.Errorf("the point is dated %v before the backup began", early)
	}
}
