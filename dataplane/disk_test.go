package dataplane

import (
	"testing"
	"time"

	"github.com/holdfast-io/holdfast/coordinator/ops/status"
	"github.com/holdfast-io/holdfast/dataplane/internal/replication/replica"
)

func TestDiskSaturationFollowsLastingLoad(t *testing.T) {
	t.Parallel()
	var s diskSaturation
	var now replica.Time
	for _, phase := range []struct {
		name          string
		seconds       int
		reads, writes bool
		want          status.DiskSaturation
	}{
		{"a burst", 2, true, false, status.DiskSaturation{Reads: 0.18}},
		{"lasting reads", 8, true, false, status.DiskSaturation{Reads: 0.63}},
		{"lasting writes", 60, false, true, status.DiskSaturation{Writes: 1}},
		{"idle", 60, false, false, status.DiskSaturation{}},
	} {
		for range 4 * phase.seconds {
			now = now.Add(time.Second / 4)
			s.add(now, phase.reads, phase.writes)
		}
		if got := s.get(); got != phase.want {
			t.Errorf("%s: got %+v, want %+v", phase.name, got, phase.want)
		}
	}
}
