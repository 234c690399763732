package dataplane

import (
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"github.com/holdfast-io/holdfast/coordinator/mapclient"
	"github.com/holdfast-io/holdfast/coordinator/ops/status"
	"github.com/holdfast-io/holdfast/dataplane/internal/replication/replica"
	"github.com/holdfast-io/holdfast/partition"
	"github.com/holdfast-io/holdfast/transport/waittest"
)

func TestNoticesOfStats(t *testing.T) {
	t.Parallel()
	now := time.Unix(1e9, 0)
	if got := noticesOf(status.Stats{Connections: 5, MaxConnections: 10}, time.Time{}); got != nil {
		t.Errorf("a healthy node: got %+v, want none", got)
	}

	got := noticesOf(status.Stats{
		HotPartition: &status.HotPartition{Partition: 7, Requests: 300}, RejectedConnections: 1, MaxConnections: 10,
	}, now.Add(time.Second))
	want := []mapclient.Notice{
		{Kind: mapclient.CertificateExpiring, Value: 1e9 + 1},
		{Kind: mapclient.KeyHot, Partition: 7, Value: 300},
		{Kind: mapclient.TooManyConnections, Value: 10},
	}
	if !slices.Equal(got, want) {
		t.Errorf("got %+v, want %+v", got, want)
	}
}

// The coordinators close the connection of a node that sends more notices.
func TestHeartbeatResendsNewestNotices(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		n := newCluster(t, 1, 1).node("n1")
		for id := range partition.ID(100) {
			host := replicaHost{scope: n.scope, observed: &n.replicas.observed}
			host.Report(replica.Observation{Kind: replica.LearnerPaused, Partition: id, Learner: "n2"})
		}
		got := n.heartbeat().Notices
		newest := mapclient.Notice{Kind: mapclient.LearnerPaused, Partition: 99, Learner: "n2"}
		if len(got) != mapclient.MaxNotices || !slices.Contains(got, newest) {
			t.Errorf("got %+v, want %d notices with %+v", got, mapclient.MaxNotices, newest)
		}
		waittest.Eventually(t, "a heartbeat without notices", func() bool { return len(n.heartbeat().Notices) == 0 })
	})
}
