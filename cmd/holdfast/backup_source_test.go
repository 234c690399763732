package main

import (
	"errors"
	"strings"
	"testing"
	"time"

	"github.com/holdfast-io/holdfast/cmd/internal/devcluster"
	"github.com/holdfast-io/holdfast/dataplane/admin"
	"github.com/holdfast-io/holdfast/dataplane/backup"
)

func TestBackupIsDatedByTheTimeAfterItsCopy(t *testing.T) {
	t.Parallel()
	ctx := t.Context()
	source := newTestSource(t)

	// The first reading falls behind by as long as the machine sleeps.
	began := time.Now()
	var err error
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

func TestRejectionOfBackupIsStatedOnce(t *testing.T) {
	t.Parallel()
	_, err := newTestSource(t).send(t.Context(), []byte("malformed"))
	if !errors.Is(err, backup.ErrRejected) || strings.Count(err.Error(), backup.ErrRejected.Error()) != 1 {
		t.Errorf("got %v, want a rejection that says so once", err)
	}
}

func newTestSource(t *testing.T) *remoteSource {
	t.Helper()
	layout := startCluster(t, devcluster.Config{NewRegistry: newRegistry})
	cluster, err := admin.New(admin.Config{Servers: []string{layout.Nodes[0].HTTP}})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(cluster.Close)

	source, err := newRemoteSource(t.Context(), cluster)
	if err != nil {
		t.Fatal(err)
	}
	return source
}
