package replica

import (
	"fmt"
	"testing"
	"time"

	"github.com/holdfast-io/holdfast/partition"
)

func TestReplicaRemovedTwiceBacksOff(t *testing.T) { // K3
	t.Parallel()
	c := newCluster(t, 3)
	c.waitUntilServing("n1")
	for range 2 {
		c.configure(func(conf *partition.Configuration) { conf.Replicas = conf.Replicas[:2] })
		c.settle()
		if c.m.Partitions[0].InSync("n3") {
			t.Fatal("n3 is in sync again at once")
		}
		c.advance(time.Second)
	}
	if c.m.Partitions[0].InSync("n3") {
		t.Fatal("n3 is in sync again 1 s after its second removal")
	}
	c.advance(5 * time.Second)
	if !c.m.Partitions[0].InSync("n3") {
		t.Fatal("n3 is not in sync 6 s after its second removal")
	}
}

// The backoff is for replicas that come and go. A restarted node was down for long enough.
func TestRestartEndsBackoff(t *testing.T) { // K3
	t.Parallel()
	c := newCluster(t, 3)
	c.waitUntilServing("n1")
	for range 4 { // the backoff is 20 s then
		c.configure(func(conf *partition.Configuration) { conf.Replicas = conf.Replicas[:2] })
		c.advance(time.Second)
	}
	if c.m.Partitions[0].InSync("n3") {
		t.Fatal("n3 is in sync again 1 s after its fourth removal")
	}
	c.restart("n3")
	c.advance(4 * time.Second)
	if !c.m.Partitions[0].InSync("n3") {
		t.Fatal("n3 is not in sync 4 s after its restart")
	}
}

// disconnectN3Twice cuts n3's link to n1 twice, for long enough that n3 is removed.
func (c *cluster) disconnectN3Twice() {
	c.t.Helper()
	for range 2 {
		c.cut[[2]partition.NodeID{"n3", "n1"}] = true
		c.advance(1500 * time.Millisecond)
		delete(c.cut, [2]partition.NodeID{"n3", "n1"})
		c.advance(time.Second)
	}
}

func TestFlappingReplicaBacksOff(t *testing.T) { // K3
	t.Parallel()
	c := newCluster(t, 3)
	c.waitUntilServing("n1")
	c.disconnectN3Twice()
	if c.m.Partitions[0].InSync("n3") {
		t.Fatal("n3 is in sync 1 s after its second removal within a minute")
	}
	c.advance(time.Minute)
	if !c.m.Partitions[0].InSync("n3") {
		t.Fatal("n3 is not in sync a minute later")
	}
}

// Below min-in-sync nothing commits without the replica, so there is no backoff.
func TestNoBackoffBelowMinInSync(t *testing.T) { // K3
	t.Parallel()
	c := newCluster(t, 3)
	c.waitUntilServing("n1")
	c.kill("n2")
	c.advance(time.Second)
	c.disconnectN3Twice()
	c.do("n1", c.operation("put", Put, "k", "v"))
	c.advance(time.Second)
	c.want("put", Done)
}

// Each acknowledgement of the learner arrives after the next commit. The wait for it ends if it fails (K2).
func TestLearnerThatIsOneEntryBehindIsAdded(t *testing.T) {
	t.Parallel()
	for _, fails := range []bool{false, true} {
		c := newCluster(t, 4)
		c.waitUntilServing("n1")
		c.hold = func(from partition.NodeID, e Envelope) bool { return from == "n4" && e.Message.Kind == Ack }
		c.addLearner("n4")
		for i := 0; i < 40 && !c.m.Partitions[0].InSync("n4"); i++ {
			late := c.held
			c.held = nil
			c.do("n1", c.operation(fmt.Sprint(i), Put, "k", "v"))
			if _, hasResponse := c.responses[fmt.Sprint(i)]; fails && !hasResponse {
				c.advance(learnerWait + 25*time.Millisecond)
				c.want(fmt.Sprint(i), Done)
				break
			}
			for _, d := range late {
				c.deliver(d)
			}
			c.advance(25 * time.Millisecond)
		}
		if got := c.m.Partitions[0].InSync("n4"); got == fails {
			t.Errorf("learner fails: %t; in sync after 1 s: %t", fails, got)
		}
	}
}

// A primary that has restarted knows of no commit, so it has no commit to tell a learner about.
func TestLearnerIsComparedAgainAlthoughNothingIsCommitted(t *testing.T) { // K2
	t.Parallel()
	c := newCluster(t, 3)
	c.waitUntilServing("n1")
	c.acceptChanges = false
	c.setPrimary("n1", "n1")
	c.kill("n3")
	c.kill("n1")
	c.restart("n1")
	c.advance(2 * time.Second)
	c.configure(func(*partition.Configuration) {})
	epoch := c.m.Partitions[0].Epoch
	// The learner acknowledges in the new epoch before the logs are compared.
	ack := Message{Kind: Ack, Epoch: epoch}
	c.deliver(delivery{c.nodes["n2"].self, Envelope{To: "n1", Message: ack}})
	c.acceptChanges = true
	c.advance(2 * time.Second)
	if !c.m.Partitions[0].InSync("n2") {
		t.Fatal("n2 has all entries, but is not in sync after 2 s")
	}
}
