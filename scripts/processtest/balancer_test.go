package processtest

import (
	"context"
	"fmt"
	"sync"
	"testing"
	"time"

	"github.com/holdfast-io/holdfast/scripts/internal/cluster"
	"github.com/holdfast-io/holdfast/transport/wait"
)

// balancer chooses nodes in turn, like a load balancer: it checks /readyz of each node, and
// takes out a node after some failed checks in a row.
type balancer struct {
	interval  time.Duration
	threshold int // failed checks
	checking  sync.WaitGroup
	ctx       context.Context

	mu      sync.Mutex
	targets []*target
	next    int
}

type target struct {
	*cluster.Member
	failed int  // checks in a row
	paused bool // it gets no requests, whatever the checks say
}

// startBalancedLoad starts a load through a balancer, once all nodes are ready.
func startBalancedLoad(t *testing.T, c *cluster.Cluster, keys []string, interval time.Duration, threshold int) (*load, *balancer) {
	t.Helper()
	ctx, cancel := context.WithCancel(t.Context())
	b := &balancer{interval: interval, threshold: threshold, ctx: ctx}
	t.Cleanup(func() { cancel(); b.checking.Wait() })
	b.add(c.Nodes...)
	waitUntil(t, 10*time.Second, "all nodes are ready", func() error {
		b.mu.Lock()
		defer b.mu.Unlock()
		for _, t := range b.targets {
			if t.failed > 0 {
				return fmt.Errorf("%s is not ready", t.Name)
			}
		}
		return nil
	})
	return startLoad(t, keys, b.choose), b // stopped before the checks end
}

// add adds nodes. They get requests once they are ready.
func (b *balancer) add(nodes ...*cluster.Member) {
	b.mu.Lock()
	defer b.mu.Unlock()
	for _, m := range nodes {
		t := &target{Member: m, failed: b.threshold}
		b.targets = append(b.targets, t)
		b.checking.Go(func() {
			for wait.Sleep(b.ctx, b.interval) {
				err := t.Get(b.ctx, "/readyz", nil)
				b.mu.Lock()
				t.failed++
				if err == nil {
					t.failed = 0
				}
				b.mu.Unlock()
			}
		})
	}
}

// choose returns the next node that is ready, or nil.
func (b *balancer) choose(int) *cluster.Member {
	b.mu.Lock()
	defer b.mu.Unlock()
	for range b.targets {
		b.next++
		if t := b.targets[b.next%len(b.targets)]; t.failed < b.threshold && !t.paused {
			return t.Member
		}
	}
	return nil
}

// setPaused stops requests to a node, or allows them again once it is ready.
func (b *balancer) setPaused(m *cluster.Member, paused bool) {
	b.mu.Lock()
	defer b.mu.Unlock()
	for _, t := range b.targets {
		if t.Member == m {
			t.paused = paused
			t.failed = b.threshold
		}
	}
}
