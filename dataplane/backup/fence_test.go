package backup

import (
	"testing"

	"github.com/holdfast-io/holdfast/dataplane/internal/replication/capture"
	"github.com/holdfast-io/holdfast/partition"
)

func TestLastPointNeedsEveryPartitionBeyondTheFence(t *testing.T) {
	t.Parallel()
	m := &partition.Map{}
	m.Closure = partition.Closure{Switch: partition.Switch{Standby: "new", Promotion: 2}, IsClosed: true, Epoch: 300}
	for epoch, want := range map[partition.Epoch]string{44: "", 300: "new/2", 301: "new/2"} {
		points := make([]capture.Point, 2)
		points[0].Position.Epoch = 300
		points[1].Position.Epoch = epoch
		if got := fenceOf(m, points); got != want {
			t.Errorf("epoch %d: got %q, want %q", epoch, got, want)
		}
	}
}
