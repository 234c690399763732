package liveness

import (
	"testing"
	"time"

	"github.com/holdfast-io/holdfast/partition"
)

// Two copies of a data directory can reach the same incarnation number. One must not keep the other alive.
func TestHeartbeatOfCloneDoesNotCount(t *testing.T) {
	t.Parallel()
	original := partition.Node{ID: "n1", IncarnationNumber: 2, IncarnationID: 1}
	clone := partition.Node{ID: "n1", IncarnationNumber: 2, IncarnationID: 2}
	d := New(time.Second)

	d.Heartbeat(time.Second, IncarnationOf(&clone), Report{})
	if _, heard := d.Report(IncarnationOf(&original)); heard {
		t.Error("the clone's heartbeat counts for the original")
	}
}
