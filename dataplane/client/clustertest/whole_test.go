package clustertest

import (
	"fmt"
	"strconv"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/holdfast-io/holdfast/dataplane"
	"github.com/holdfast-io/holdfast/dataplane/client"
	"github.com/holdfast-io/holdfast/partition"
)

func renewStreams(c *dataplane.Config) { c.Limits.MaxConnectionAge = 2 * time.Second }

// countViews fails the test for each view in which the values do not add up to zero. It returns the number of views
// once the mirror is closed.
func countViews(t *testing.T, m *client.Mirror) (views int) {
	for v, err := range m.Views(t.Context()) {
		if err != nil {
			break
		}
		views++

		sum := 0
		for item := range v.List("") {
			n, _ := strconv.Atoi(string(item.Value))
			sum += n
		}
		if sum != 0 {
			t.Errorf("view %d has a sum of %d, want 0", views, sum)
			break
		}
	}
	return views
}

func TestMirrorShowsWholeTransfers(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c := startVirtualCluster(t, 2, renewStreams)
		for _, link := range [][2]string{{"n1", "n2"}, {"n2", "n3"}, {"n3", "n1"}} {
			c.group.Network.Delay(link[0], link[1], 5*time.Millisecond) // the parts of a transfer arrive one by one
		}
		user := c.connect(client.ServerSide, c.nodes...)
		m, err := user.Mirror(t.Context(), "in/")
		must(t, err)

		var views int
		var reader sync.WaitGroup
		reader.Go(func() { views = countViews(t, m) })

		const transfers = 100
		for i := range transfers {
			ops := []client.Op{client.IncrementOp("in/hot", -1), client.IncrementOp(fmt.Sprint("in/", i), 1)}
			if i%3 == 0 {
				ops = append(ops, client.IncrementOp(fmt.Sprint("out/", i), 1))
			}
			_, err := user.Txn().Then(ops...).Do(t.Context())
			must(t, err)
			<-time.After(50 * time.Millisecond)
		}
		<-time.After(time.Second)
		m.Close()
		reader.Wait()

		if keys := m.View().Len(); keys != transfers+1 || views < transfers/2 {
			t.Errorf("got %d keys after %d views, want %d keys after at least %d", keys, views, transfers+1, transfers/2)
		}
	})
}

func TestMirrorResumesDuringOutage(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c := startVirtualCluster(t, 1, renewStreams)
		user := c.connect(client.ServerSide, c.nodes[:2]...)
		m, err := user.Mirror(t.Context(), "k")
		must(t, err)
		defer m.Close()

		var serving []string
		var down string
		for i := range 20 {
			key := fmt.Sprint("k", i)
			if c.group.Leader().Map().Partitions[partition.OfString(key, virtualPartitions)].Primary == "n3" {
				down = key
			} else {
				serving = append(serving, key)
			}
		}
		_ = c.nodes[2].Close()
		<-time.After(time.Minute)

		var ops []client.Op
		for _, key := range serving {
			ops = append(ops, client.PutOp(key, nil))
		}
		_, err = user.Txn().Then(ops...).Do(t.Context())
		must(t, err)
		<-time.After(3 * time.Second)
		if got := m.View().Len(); got != len(serving) {
			t.Errorf("got %d keys during the outage, want %d", got, len(serving))
		}
		if m.Age() < time.Minute {
			t.Errorf("got an Age of %v, want the length of the outage", m.Age())
		}

		c.startNode(2)
		_, err = user.Put(t.Context(), down, nil)
		must(t, err)
		<-time.After(5 * time.Second)
		if _, ok := m.View().Get(down); !ok || m.Age() > 5*time.Second {
			t.Errorf("after the outage: the mirror has %s: %t, and an Age of %v", down, ok, m.Age())
		}
	})
}

// The client prefers n1, which passes its readiness check because it serves its own partitions.
func TestRenewedStreamDoesNotStayAtCutOffNode(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c := startVirtualCluster(t, 1, func(c *dataplane.Config) { c.Limits.MaxConnectionAge = 8 * time.Second })
		m, err := c.connect(client.ServerSide, c.nodes[:2]...).Mirror(t.Context(), "k")
		must(t, err)
		defer m.Close()

		key := "k"
		for c.group.Leader().Map().Partitions[partition.OfString(key, virtualPartitions)].Primary != "n2" {
			key += "k"
		}
		c.group.Network.CutBoth("n1", "n2")
		c.group.Network.CutBoth("n1", "n3")
		<-time.After(time.Minute) // a running stream leaves n1 only after a while

		writer := c.connect(client.ServerSide, c.nodes[1])
		for i := range 15 {
			_, err := writer.Put(t.Context(), key, []byte(strconv.Itoa(i)))
			must(t, err)
			<-time.After(4 * time.Second)
			if item, _ := m.View().Get(key); string(item.Value) != strconv.Itoa(i) {
				t.Fatalf("4 s after write %d: got %q", i, item.Value)
			}
		}
	})
}
