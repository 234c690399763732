package main

import (
	"strings"
	"testing"
	"time"

	"github.com/holdfast-io/holdfast/coordinator/ops/status"
)

func TestAgesOfBackupsIgnoreWrongClock(t *testing.T) {
	t.Parallel()
	now := time.Date(2027, 1, 3, 12, 0, 0, 0, time.UTC)
	s := &status.Status{Time: now.Add(48 * time.Hour), Backups: &status.Backups{
		Last:       &status.Backup{Name: "b-1", Time: now.Add(-time.Hour)},
		Continuous: &status.ContinuousBackup{WindowFrom: now.Add(-time.Hour), NewestPoint: now.Add(-5 * time.Second)},
	}}
	s.Cluster.Time = now

	if got, want := backupsText(s), "last b-1, 1h0m0s ago"; !strings.Contains(got, want) {
		t.Errorf("got %q, want %q in it", got, want)
	}
	if got, want := windowText(s), "newest recovery point 5s ago"; !strings.Contains(got, want) {
		t.Errorf("got %q, want %q in it", got, want)
	}

	s.Backups.IsStale = true
	for _, got := range []string{backupsText(s), windowText(s)} {
		if strings.Contains(got, " ago") || !strings.Contains(got, "unknown") {
			t.Errorf("without coordinators: got %q, want an unknown age", got)
		}
	}
}
