package replica

import (
	"testing"
	"time"

	"github.com/holdfast-io/holdfast/partition"
)

// The node has been away for so long that another one has got its replica.
func TestUnlistedCopyBeyondSwitchpointIsPreservedFirst(t *testing.T) { // T5, K3
	t.Parallel()
	c := clusterWithFourReplicas(t)
	c.m.Switchpoints = []partition.Switchpoint{{From: c.status("n4").Lineage, To: 8}}
	c.configure(func(conf *partition.Configuration) {
		conf.Lineage = 8
		conf.Replicas = conf.Replicas[:3]
	})
	c.removeNode("n4")
	c.advance(3 * time.Second)
	if !c.hasCopy("n4") {
		t.Fatal("n4 deletes its copy before it is preserved")
	}
	c.nodes["n4"].isPreserved = true
	c.advance(time.Second)
	if c.hasCopy("n4") {
		t.Fatal("n4 keeps its copy after it is preserved")
	}
}

func TestAcceptedLogThatLosesItsEndServesNothing(t *testing.T) { // T5
	t.Parallel()
	c := newCluster(t, 3)
	c.waitUntilServing("n1")
	s := c.status("n1")
	c.kill("n1")
	c.m.Switchpoints = []partition.Switchpoint{{From: s.Lineage, To: 8, End: partition.LogEnd{Epoch: s.Epoch, Sequence: s.Last + 1}}}
	c.recoverUnsafely("n1", 8)
	c.restart("n1")
	c.advance(3 * time.Second)
	if s := c.status("n1"); s.Mark != partition.Diverged {
		t.Fatalf("got %+v, want a diverged copy", s)
	}
}

func TestRecoveredMapEndsTrustInCleanStop(t *testing.T) { // T4
	t.Parallel()
	for gap, wantUnverified := range map[partition.Epoch]bool{1: false, partition.RecoveryEpochGap: true} {
		c := newCluster(t, 3)
		conf := c.m.Partitions[0]
		n2 := c.nodes["n2"]
		n2.group = NewExecutorGroup(Config{Self: n2.self, StartedAt: c.now, Driver: n2})
		n2.group.Load(Copy{Lineage: conf.Lineage, Adopted: conf.Epoch, State: newTestState(), Verified: true})
		conf.Epoch += gap
		c.publish(conf)
		if got := c.status("n2").Unverified; got != wantUnverified {
			t.Errorf("%d epochs later: unverified is %v, want %v", gap, got, wantUnverified)
		}
	}
}
