package cluster

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/holdfast-io/holdfast/partition"
)

// maxLeavePause limits how long Leave pauses new writes. The limit leaves time for a heartbeat, and for the
// coordinators to name other primaries.
const maxLeavePause = 5 * time.Second

// leavePollInterval is how often Leave checks whether the open writes and the handovers have ended.
const leavePollInterval = 5 * time.Millisecond

// Leave hands this node's partitions over to other nodes, and then closes the client. Call Leave before a
// planned stop, while the server still serves requests. Clients then need not wait until the coordinators
// notice that the node is gone.
//
// New writes wait meanwhile, and open writes are given a second to end. Once other nodes are the primaries, Write
// returns ErrNotPrimary, and the server forwards the request. The node stays in the map and may join again. In an
// ephemeral cluster, a partition whose only replica is here starts empty on another node.
//
// Leave returns an error if ctx is done first, for example because too few other replicas are in sync.
//
// The client is closed in any case, but Leave does not wait for hooks after ctx is done.
// For a follower, Leave is Close.
func (c *Client) Leave(ctx context.Context) error {
	if c.config.isFollower {
		return c.Close(ctx)
	}

	err := c.handOver(ctx)
	if err != nil {
		err = fmt.Errorf("leave: wait until other nodes have replaced %s: %w", c.config.NodeID, err)
	}
	return errors.Join(err, c.Close(ctx))
}

// handOver pauses new writes, tells the coordinators that this node leaves, and waits until other nodes have taken
// over its partitions.
func (c *Client) handOver(ctx context.Context) error {
	began := time.Now()
	ticks := time.NewTicker(leavePollInterval)
	defer ticks.Stop()

	for {
		m := c.Map()
		if c.hasHandedOver(m) {
			return nil
		}
		if err := c.Fenced(); err != nil {
			return err
		}

		// A write that is open during a handover has an unknown outcome, so open writes may end first.
		isIdle := c.leaderships.pauseWrites(m, began.Add(maxLeavePause))
		if isIdle || time.Since(began) > maxHandoverPause {
			c.leaving.Store(true) // the next heartbeat announces that the node is leaving
		}

		select {
		case <-ctx.Done():
			return ctx.Err()
		case <-c.ctx.Done():
			return errClosed
		case <-ticks.C:
		}
	}
}

// pauseWrites pauses new writes to this node's partitions. It reports whether no write is open.
func (l *leaderships) pauseWrites(m *partition.Map, until time.Time) (idle bool) {
	idle = true
	for i := range m.Partitions {
		if m.Partitions[i].Primary != l.c.config.NodeID {
			continue
		}
		lead, err := l.refresh(m.Partitions[i].ID)
		if err != nil {
			continue // without a leadership, there are no writes to pause
		}
		if !lead.pauseWrites(until) {
			idle = false
		}
	}
	return idle
}

// pauseWrites pauses the partition's new writes in the current epoch. It reports whether no write is open.
func (l *leadership) pauseWrites(until time.Time) (idle bool) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.mu.pausedEpoch = l.mu.p.Epoch
	l.mu.pauseEnds = until
	return len(l.mu.open) == 0
}

// hasHandedOver reports whether this node is no longer the primary of any partition, and has left every
// in-sync set that can do without it.
func (c *Client) hasHandedOver(m *partition.Map) bool {
	for i := range m.Partitions {
		p := &m.Partitions[i]
		if m.Settings.Ephemeral && len(p.Replicas) == 1 {
			continue // the partition starts empty elsewhere when this node has left
		}
		isRemovable := p.InSync(c.config.NodeID) && len(p.Replicas) > p.MinInSync
		if p.Primary == c.config.NodeID || isRemovable {
			return false
		}
	}
	return true
}
