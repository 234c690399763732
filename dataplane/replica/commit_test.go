package replica

import (
	"testing"
	"time"

	"github.com/holdfast-io/holdfast/partition"
)

func TestStatusSaysWhyWriteDoesNotCommit(t *testing.T) { // W3
	t.Parallel()
	holdAppendsTo := func(c *cluster, node partition.NodeID) {
		c.hold = func(_ partition.NodeID, e Envelope) bool { return e.To == node && e.Message.Kind == Append }
	}
	for _, test := range []struct {
		primary partition.NodeID
		prepare func(c *cluster)
		want    CommitWait
	}{
		{"n1", func(*cluster) {}, CommitWait{Cause: NoWait}},
		{"n2", func(c *cluster) {
			c.kill("n1")
			c.setPrimary("n2", "n2", "n3")
		}, CommitWait{Cause: WaitTakeover}},
		{"n1", func(c *cluster) {
			c.advance(time.Second) // n3 gets a grant
			c.kill("n3")
			c.setPrimary("n1", "n1", "n2")
		}, CommitWait{Cause: WaitGrants}},
		{"n1", func(c *cluster) {
			c.acceptChanges = false
			c.setPrimary("n1", "n1")
		}, CommitWait{Cause: WaitMinInSync}},
		{"n1", func(c *cluster) {
			c.nodes["n1"].stalled = true
			c.setPrimary("n1", "n1", "n2", "n3")
		}, CommitWait{Cause: WaitEpoch}},
		{"n1", func(c *cluster) { c.nodes["n1"].stalled = true }, CommitWait{Cause: WaitOwnDisk}},
		{"n1", func(c *cluster) { holdAppendsTo(c, "n3") }, CommitWait{Cause: WaitReplica, Node: "n3"}},
		{"n1", func(c *cluster) {
			holdAppendsTo(c, "n4")
			c.addLearner("n4")
			c.nodes["n1"].g.replicas[0].progressOf("n4").finish.until = c.now.Add(learnerWait)
		}, CommitWait{Cause: WaitLearner, Node: "n4"}},
	} {
		t.Run(test.want.Cause.String(), func(t *testing.T) {
			t.Parallel()
			c := newCluster(t, 4)
			c.waitUntilServing("n1")
			c.advance(10 * time.Millisecond)
			test.prepare(c)
			c.do(test.primary, c.operation("put", Put, "k", "v"))
			if got := c.status(test.primary).CommitWait; got != test.want {
				t.Errorf("got %+v, want %+v", got, test.want)
			}
			if _, answered := c.answers["put"]; answered != (test.want.Cause == NoWait) {
				t.Errorf("the write is answered: %t, although the primary waits for %v", answered, test.want.Cause)
			}
		})
	}
}
