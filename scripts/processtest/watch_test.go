package processtest

import (
	"fmt"
	"strconv"
	"sync"
	"testing"
	"time"

	"github.com/holdfast-io/holdfast/dataplane/client"
	"github.com/holdfast-io/holdfast/scripts/internal/cluster"
)

// A client that watches keys gets every value once and in order while nodes are killed, and a mirror ends with
// the newest ones.
func TestWatchesSurviveKills(t *testing.T) {
	t.Parallel()
	const keys, values = 8, 300
	c := start(t, cluster.Options{Nodes: 3, Partitions: 16})
	user := newClient(t, client.Config{RoundRobin: true}, c.Nodes...)
	mirror, err := user.Mirror(t.Context(), "watched-")
	must(t, err)
	defer mirror.Close()

	synced := make(chan struct{})
	var background sync.WaitGroup
	defer background.Wait()
	background.Go(func() {
		last := map[string]int{}
		complete := 0
		resyncs := 0
		for e, err := range user.Watch(t.Context(), "watched-", client.WithInitial(), client.WithValues()) {
			if err != nil {
				t.Errorf("the watch ended: %v", err)
				return
			}

			value, _ := strconv.Atoi(string(e.Value))
			switch e.Kind {
			case client.EventSynced:
				if resyncs == 0 {
					close(synced)
				}
			case client.EventResync:
				resyncs++
				last = map[string]int{}
				complete = 0
			case client.EventPut:
				if value != last[e.Key]+1 && (resyncs == 0 || last[e.Key] != 0) {
					t.Errorf("%s: got value %d after %d", e.Key, value, last[e.Key])
				}
			}

			if e.Kind == client.EventPut || e.Kind == client.EventItem {
				last[e.Key] = value
				if value == values {
					complete++
				}
			}
			if complete == keys {
				t.Logf("complete after %d resyncs", resyncs)
				return
			}
		}
	})
	<-synced

	var writers sync.WaitGroup
	for i := range keys {
		writers.Go(func() {
			pause := time.NewTicker(30 * time.Millisecond) // so that the writes continue during all kills
			defer pause.Stop()
			for n := range values {
				if _, err := user.Put(t.Context(), fmt.Sprintf("watched-%d", i), strconv.AppendInt(nil, int64(n+1), 10)); err != nil {
					t.Errorf("put: %v", err)
				}
				<-pause.C
			}
		})
	}

	for _, n := range c.Nodes {
		must(t, n.Kill(), n.Start())
		waitForReplicas(t, c)
	}
	writers.Wait()

	waitUntil(t, 30*time.Second, "the mirror has the newest values", func() error {
		for i := range keys {
			if item, _ := mirror.View().Get(fmt.Sprintf("watched-%d", i)); string(item.Value) != strconv.Itoa(values) {
				return fmt.Errorf("%s has %q", item.Key, item.Value)
			}
		}
		return nil
	})
}
