package lifecycle

import (
	"context"
	"time"
)

// TimeLeft returns the time until the deadline of ctx, at most limit. The result is above zero,
// because Raft treats zero as no limit.
func TimeLeft(ctx context.Context, limit time.Duration) time.Duration {
	if deadline, bounded := ctx.Deadline(); bounded {
		limit = min(limit, time.Until(deadline))
	}
	return max(limit, time.Millisecond)
}

// ShareOf returns how long one step of several may take: limit, or half of the time that ctx has left.
func ShareOf(ctx context.Context, limit time.Duration) time.Duration {
	if deadline, bounded := ctx.Deadline(); bounded {
		limit = min(limit, time.Until(deadline)/2)
	}
	return max(limit, time.Millisecond)
}
