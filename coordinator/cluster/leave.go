package cluster

import (
	"context"
	"errors"
	"fmt"
	"math"
	"time"

	"github.com/holdfast-io/holdfast/partition"
	"github.com/holdfast-io/holdfast/transport/wait"
)

// maxLeavePause limits how long Leave pauses new writes. The limit leaves time for a heartbeat, and for the
// coordinators to name other primaries.
const maxLeavePause = 5 * time.Second

// leavePollInterval is how often Leave checks whether the open writes and the handovers have ended.
const leavePollInterval = 5 * time.Millisecond

// leaveQuietTime is longer than the pause between two attempts of a server that has an old map.
const leaveQuietTime = 2 * forwardRetryInterval

// Leave hands this node's partitions over to other nodes, and then closes the client. Call Leave before a
// planned stop, while the server still serves requests. Clients then need not wait until the coordinators
// notice that the node is gone. A server with a Storage may first stop accepting its own clients, because the other
// servers reach it through PeerAddr.
//
// New writes wait meanwhile, and open writes are given a second to end. Once other nodes are the primaries, Write
// returns ErrNotPrimary, and the server forwards the request. The node stays in the map and may join again. In an
// ephemeral cluster, a partition whose only replica is here starts empty on another node.
//
// After the handover, Leave waits until no server has forwarded a request here for half a second, and until the
// writes that this server has forwarded have their replies.
//
// Leave returns an error if ctx is done before the handover, for example because too few other replicas are in sync.
//
// The client is closed in any case, but Leave does not wait for hooks after ctx is done.
// For a follower, Leave is Close.
func (c *Client) Leave(ctx context.Context) error {
	if c.config.isFollower {
		return c.Close(ctx)
	}

	if err := c.handOver(ctx); err != nil {
		err = fmt.Errorf("leave: wait until other nodes have replaced %s: %w", c.config.NodeID, err)
		return errors.Join(err, c.Close(ctx))
	}

	c.drainForwarded(ctx)
	return c.Close(ctx)
}

// handOver pauses new writes, tells the coordinators that this node leaves, and waits until other nodes have taken
// over its partitions.
func (c *Client) handOver(ctx context.Context) error {
	began := time.Now()
	c.leavePauseEnds.Store(new(began.Add(maxLeavePause)))
	ticks := time.NewTicker(leavePollInterval)
	defer ticks.Stop()

	for {
		// A write that is open during a handover has an unknown outcome, so open writes may end first.
		if !c.leaderships.hasOpenWrites() || time.Since(began) > maxHandoverPause {
			c.leaving.Store(true) // the next heartbeat announces that the node is leaving
		}

		if c.hasHandedOver(c.Map()) {
			return nil
		}
		if err := c.Fenced(); err != nil {
			return err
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

// drainForwarded waits until no forwarded request is on its way to or from this server, because Close would make its
// outcome unknown.
func (c *Client) drainForwarded(ctx context.Context) {
	limit := maxLeavePause
	if deadline, ok := ctx.Deadline(); ok {
		limit = min(limit, time.Until(deadline)/2) // Close needs time to give up the ownerships and the lease
	}
	ctx, cancel := context.WithTimeout(ctx, limit)
	defer cancel()
	defer context.AfterFunc(c.ctx, cancel)()

	// Other servers learn of the handover at different times. Until then, this server rejects their requests.
	for {
		rejected := c.misrouted.Load()
		if !wait.Sleep(ctx, leaveQuietTime) || c.misrouted.Load() == rejected {
			break
		}
	}

	if c.kv != nil {
		_ = c.kv.forwarding.Acquire(ctx, math.MaxInt64) // if ctx is done first, Close cancels the remaining writes
	}
}

// leavePauseRemaining returns how long Leave still pauses new writes. The result is zero or negative if it does not.
// The pause covers all partitions and epochs, because the coordinators may replace a leaving primary at any moment.
func (c *Client) leavePauseRemaining() time.Duration {
	if ends := c.leavePauseEnds.Load(); ends != nil {
		return time.Until(*ends)
	}
	return 0
}

// retriedKey marks the context of a request that the library retries at the next primary.
type retriedKey struct{}

// withRetries makes a Write fail with ErrNotPrimary instead of waiting for Leave. The server that has forwarded the
// request treats a leaving node as failed, so it would stop waiting, and report an unknown outcome.
func withRetries(ctx context.Context) context.Context {
	return context.WithValue(ctx, retriedKey{}, true)
}

func hasRetries(ctx context.Context) bool { return ctx.Value(retriedKey{}) != nil }

// hasOpenWrites reports whether any partition has an open write.
func (l *leaderships) hasOpenWrites() bool {
	l.mu.Lock()
	defer l.mu.Unlock()
	for _, lead := range l.mu.active {
		if lead.hasOpenWrites() {
			return true
		}
	}
	return false
}

func (l *leadership) hasOpenWrites() bool {
	l.mu.Lock()
	defer l.mu.Unlock()
	return len(l.mu.open) > 0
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
