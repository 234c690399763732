package cluster

import (
	"context"
	"slices"
	"time"

	"github.com/holdfast-io/holdfast/transport/wait"
)

// untilFailed returns a context that is cancelled if a node fails while isWaiting returns true. The checks start on a
// timer, so a request that ends within failureCheckInterval costs no goroutine.
func (c *Client) untilFailed(
	ctx context.Context, n *Node, isWaiting func() bool,
) (context.Context, context.CancelFunc) {
	ctx, cancel := context.WithCancelCause(ctx)
	check := time.AfterFunc(failureCheckInterval, func() {
		for ctx.Err() == nil && isWaiting() {
			if c.hasFailed(n) {
				cancel(errNodeFailed)
			}
			wait.Sleep(ctx, failureCheckInterval)
		}
	})

	return ctx, func() {
		check.Stop()
		cancel(nil)
	}
}

// hasFailed reports whether the coordinators suspect a node, or know a later incarnation of it.
func (c *Client) hasFailed(n *Node) bool {
	known, _ := c.Map().Node(n.ID)
	if known == nil || !sameIncarnation(known, n) {
		return true
	}

	last := c.maps.Keepalive()
	return last != nil && slices.Contains(last.SuspectedNodes, n.ID)
}
