package client_test

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"math/rand/v2"
	"net"
	"net/http"
	"testing"
	"testing/synctest"
	"time"

	"github.com/holdfast-io/holdfast/dataplane/client"
	"github.com/holdfast-io/holdfast/transport/memnet"
)

// inMemory runs a test in virtual time, with a client of the handlers. They are the servers n1, n2 and so on
// of a network in memory.
func inMemory(t *testing.T, test func(t *testing.T, c *client.Client, network *memnet.Network), handlers ...http.Handler) {
	t.Helper()
	synctest.Test(t, func(t *testing.T) { inBubble(t, test, handlers...) })
}

// inBubble is inMemory for a test that is in a bubble already.
func inBubble(t *testing.T, test func(t *testing.T, c *client.Client, network *memnet.Network), handlers ...http.Handler) {
	t.Helper()
	network := memnet.New()
	var config client.Config
	for i, handler := range handlers {
		name := fmt.Sprintf("n%d", i+1)
		listener, err := network.Host(name).Listen(name + ":80")
		if err != nil {
			t.Fatal(err)
		}
		server := &http.Server{Handler: handler}
		go server.Serve(listener)
		defer server.Close()
		config.Servers = append(config.Servers, name+":80")
	}

	transport := &http.Transport{DialContext: func(ctx context.Context, _, address string) (net.Conn, error) {
		return network.Host("client").Dial(ctx, address)
	}}
	defer transport.CloseIdleConnections()
	config.Transport = transport
	c, err := client.New(config)
	if err != nil {
		t.Fatal(err)
	}
	defer c.Close()

	test(t, c, network)
}

// pass lets time pass in a bubble.
func pass(d time.Duration) { time.Sleep(d) } //nolint:forbidigo // the bubble's clock

func (n *fakeNode) put(key, value string) {
	n.mu.Lock()
	defer n.mu.Unlock()
	data := []byte(value)
	n.apply(fakeOperation{Op: "put", Key: []byte(key), Value: &data})
}

// values returns the keys with their values.
func (n *fakeNode) values() map[string]string {
	n.mu.Lock()
	defer n.mu.Unlock()
	out := map[string]string{}
	for key, item := range n.items {
		out[key] = *item.Value
	}
	return out
}

// change makes changes at random, some of them in transactions.
func (n *fakeNode) change(random *rand.Rand, changes int) {
	for range changes {
		pass(rand.N(200 * time.Millisecond))
		tag := random.IntN(4)
		value := fmt.Appendf(nil, "%d", random.IntN(1000))
		var transaction []fakeOperation
		for i := range 1 + random.IntN(3) {
			name := []string{"put", "put", "put", "touch", "delete"}[random.IntN(5)]
			transaction = append(transaction, fakeOperation{Op: name, Key: fmt.Appendf(nil, "{%d}%d", tag, i), Value: &value, TTL: "1m"})
		}
		n.mu.Lock()
		n.apply(transaction...)
		n.mu.Unlock()
	}
}

// follower checks the events of a watch.
type follower struct {
	contents map[string]string
	isSynced bool
	seen     positions
	resyncs  int
}

func (f *follower) take(e *client.Event) error {
	switch e.Kind {
	case client.EventResync:
		f.contents = map[string]string{}
		f.isSynced = false
		f.resyncs++
	case client.EventItem:
		f.contents[e.Key] = string(e.Value)
	case client.EventSynced:
		f.isSynced = true
		if err := json.Unmarshal([]byte(e.Cursor), &f.seen); err != nil {
			return fmt.Errorf("synced with cursor %q: %w", e.Cursor, err)
		}
	case client.EventPut, client.EventDelete:
		// The changes of a transaction share a sequence, so the last sequence may repeat.
		last := &f.seen[e.Partition]
		if !f.isSynced || (int(e.Sequence) != *last && int(e.Sequence) != *last+1) {
			return fmt.Errorf("got change %d of partition %d after change %d", e.Sequence, e.Partition, *last)
		}
		*last = int(e.Sequence)
		if e.Kind == client.EventDelete {
			delete(f.contents, e.Key)
		} else if !e.Refreshed {
			f.contents[e.Key] = string(e.Value)
		}
	}
	return nil
}

// Whatever its streams do, a watch shows each partition's changes in order, skips none without a resync, and ends
// with the node's contents.
func TestWatchHidesFailures(t *testing.T) {
	t.Parallel()
	resyncs := 0
	for seed := range uint64(100) {
		random := rand.New(rand.NewPCG(seed, 0))
		node := newFakeNode()
		node.faults = watchFaults{random: rand.New(rand.NewPCG(seed, 1)), every: 1 + random.IntN(5)}
		inMemory(t, func(t *testing.T, c *client.Client, _ *memnet.Network) {
			node.put("{0}before", "1")
			f := follower{contents: map[string]string{}}
			ctx, cancel := context.WithCancel(t.Context())

			go func() {
				node.change(random, 50)
				node.mu.Lock()
				node.faults = watchFaults{}
				node.mu.Unlock()
				pass(time.Minute)
				cancel()
			}()

			for e, err := range c.Watch(ctx, "", client.WithInitial(), client.WithValues()) {
				if err != nil {
					if !errors.Is(err, context.Canceled) {
						t.Errorf("seed %d: the watch ended: %v", seed, err)
					}
					break
				}
				if err := f.take(&e); err != nil {
					t.Fatalf("seed %d: %v", seed, err)
				}
			}

			if want := node.values(); !maps.Equal(f.contents, want) {
				t.Errorf("seed %d: got %v, want %v", seed, f.contents, want)
			}
			resyncs += f.resyncs
		}, node, node)
	}

	if resyncs == 0 {
		t.Error("no watch had a resync")
	}
}
