package main

import (
	"net/http"
	"testing"
	"testing/synctest"
	"time"

	"github.com/holdfast-io/holdfast/coordinator/coordinatortest"
	"github.com/holdfast-io/holdfast/transport/memnet"
)

// A primary dies after its last write has reached only one replica. If a read at the next
// primary returns that write, both replicas must have it, because the next primary may die
// too.
func TestReplicasAgreeAfterTakeover(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		if !replicasAgreeAfterTakeover(t, omittedRules{}) {
			t.Error("the replicas differ after a read, want the same value")
		}
	})
}

func TestOmittedTakeoverIsDetected(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		if replicasAgreeAfterTakeover(t, omittedRules{noTakeover: true}) {
			t.Error("the replicas agree without a takeover, want a difference")
		}
	})
}

func replicasAgreeAfterTakeover(t *testing.T, without omittedRules) bool {
	t.Helper()
	w := newTestCluster(t, without, 3)
	const key = "key"
	p, err := w.any().client.GetPartition(key)
	if err != nil {
		t.Fatal(err)
	}
	var others []*node
	for _, n := range w.all() {
		if n.client.NodeID() != p.Configuration.Primary {
			others = append(others, n)
		}
	}
	last := write{Epoch: p.Epoch, Key: binaryText{key}, value: value{Sequence: uint64(p.Epoch)<<32 + 100, Value: binaryText{"on one replica"}}}
	if err := others[0].replicas[p.Number].apply(last); err != nil {
		t.Fatal(err)
	}
	w.kill(p.Configuration.Primary)
	web := &http.Client{Timeout: 4 * time.Second, Transport: memnet.NewHTTPTransport()}
	defer web.CloseIdleConnections()
	coordinatortest.Eventually(t, "the next primary to respond", func() bool { return w.do(web, &operation{key: key}) })
	for _, n := range others {
		if p, err := n.client.GetPartitionByID(p.Number); err != nil || !p.Configuration.InSync(n.client.NodeID()) {
			t.Fatalf("%s is not in sync: %v", n.client.NodeID(), err)
		}
	}
	one, _ := others[0].replicas[p.Number].get(key)
	other, _ := others[1].replicas[p.Number].get(key)
	return one == other
}
