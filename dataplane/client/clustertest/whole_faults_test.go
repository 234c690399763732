package clustertest

import (
	"fmt"
	"strconv"
	"testing"
	"testing/synctest"
	"time"

	"github.com/holdfast-io/holdfast/dataplane"
	"github.com/holdfast-io/holdfast/dataplane/client"
	"github.com/holdfast-io/holdfast/partition"
)

// keyOn returns a key whose partition has this primary, and no replica on the other node.
func (c *virtualCluster) keyOn(prefix string, primary, notOn partition.NodeID) string {
	c.t.Helper()
	for i := range 1000 {
		key := fmt.Sprint(prefix, i)
		p := c.group.Leader().Map().Partitions[partition.OfString(key, virtualPartitions)]
		isOnOther := false
		for _, r := range p.Replicas {
			isOnOther = isOnOther || r.Node == notOn
		}
		if p.Primary == primary && !isOnOther {
			return key
		}
	}
	c.t.Fatalf("no partition has the primary %s and no replica on %s", primary, notOn)
	return ""
}

// Each mirror that resumes behind a stuck transaction keeps a gate of its own until the outage ends.
func TestMirrorsBehindStuckTransactionLeaveResponseMemory(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c := startVirtualCluster(t, 1, func(c *dataplane.Config) {
			c.Limits.MaxConnectionAge = 30 * time.Second
			c.Limits.ResponseMemory = 8 << 20
		})
		user := c.connect(client.ServerSide, c.nodes[0])
		hot := c.keyOn("in/", "n2", "")
		other := c.keyOn("in/other", "n1", "")
		large := c.keyOn("large/", "n1", "")
		_, err := user.Put(t.Context(), large, make([]byte, 1<<20))
		must(t, err)

		var mirrors []*client.Mirror
		for range 40 {
			m, err := user.Mirror(t.Context(), "in/")
			must(t, err)
			defer m.Close()
			mirrors = append(mirrors, m)
		}

		writer := c.connect(client.ServerSide, c.nodes[1])
		c.group.Network.CutBoth("n1", "n3") // the check must not precede the outage
		_, err = writer.Txn().Then(client.PutOp(hot, nil), client.PutOp(c.keyOn("out/", "n3", ""), nil)).Do(t.Context())
		must(t, err)
		_ = c.nodes[2].Close()
		for i := range 500 {
			_, err := writer.Put(t.Context(), hot, []byte(strconv.Itoa(i)))
			must(t, err)
		}
		_, err = user.Get(t.Context(), large)
		must(t, err)

		<-time.After(50 * time.Second) // all streams are renewed
		_, err = writer.Put(t.Context(), other, nil)
		must(t, err)
		<-time.After(5 * time.Second)

		lacking := 0
		for _, m := range mirrors {
			if _, ok := m.View().Get(other); !ok {
				lacking++
			}
		}
		if lacking > 0 {
			t.Errorf("%d of %d mirrors lack a write to a partition that serves", lacking, len(mirrors))
		}
		began := time.Now()
		if _, err := user.Get(t.Context(), large); err != nil || time.Since(began) > time.Second {
			t.Errorf("GET of a large value took %v: %v", time.Since(began), err)
		}
	})
}

// The replay repeats changes that the application has applied, so only its end may count as a whole state.
func TestReplayOfWholeTransactionsIsOneRun(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c := startVirtualCluster(t, 1)
		user := c.connect(client.ServerSide, c.nodes[0])
		var cursor string
		for e, err := range user.Watch(t.Context(), "in/", client.WholeTransactions()) {
			must(t, err)
			if cursor = e.Cursor; cursor != "" {
				break
			}
		}

		const transactions = 4
		value := make([]byte, 600<<10) // the replay takes several messages
		for i := range transactions {
			first, second := fmt.Sprint("in/", i%3), fmt.Sprint("in/", (i+1)%3)
			_, err := user.Txn().Then(client.PutOp(first, value), client.PutOp(second, value)).Do(t.Context())
			must(t, err)
		}

		puts := 0
		for e, err := range user.Watch(t.Context(), "in/", client.WholeTransactions(), client.WithValues(), client.FromCursor(cursor)) {
			must(t, err)
			if e.Kind == client.EventPut {
				puts++
			}
			if !e.More {
				break
			}
		}
		if puts != 2*transactions {
			t.Errorf("the first run has %d puts, want all %d", puts, 2*transactions)
		}
	})
}
