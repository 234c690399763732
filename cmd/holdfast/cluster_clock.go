package main

import (
	"context"
	"fmt"
	"sync"
	"time"

	"github.com/holdfast-io/holdfast/dataplane/admin"
	"github.com/holdfast-io/holdfast/dataplane/backup"
	"github.com/holdfast-io/holdfast/dataplane/client"
)

// maxLocalClockError is how far this machine's clock may be from a server's, if it replaces the cluster time.
const maxLocalClockError = 5 * time.Second

// A clusterClock returns the cluster time at a moment that time.Now has returned. The expiry times in an export are
// cluster times, so that a wrong clock on the machine of a command neither ends nor extends a TTL.
type clusterClock func(local time.Time) (time.Time, error)

// newClusterClock returns a clock that asks the cluster on its first use, because only keys with a TTL depend on it.
func newClusterClock(ctx context.Context, kv *client.Client, cluster *admin.Client) clusterClock {
	read := sync.OnceValues(func() (backup.Clock, error) { return readClusterClock(ctx, kv, cluster) })
	return func(local time.Time) (time.Time, error) {
		clock, err := read()
		return clock.At(local), err
	}
}

// readClusterClock reads the cluster time. A signed token may not do so, and a load balancer does not forward the
// request. The result then follows this machine's clock, provided that the responding server agrees with it. If the two
// disagree, either may be wrong.
func readClusterClock(ctx context.Context, kv *client.Client, cluster *admin.Client) (backup.Clock, error) {
	hasTime := false
	clock, err := backup.ReadClock(ctx, func() (time.Time, bool, error) {
		described, err := kv.Cluster(ctx)
		if err != nil {
			return time.Time{}, false, err
		}
		hasTime = !described.Time.IsZero()
		return described.Time, described.IsTimeConfirmed, nil
	})
	if err == nil && hasTime {
		return clock, nil
	}

	offset, err := cluster.ClockOffset(ctx)
	if err != nil {
		return backup.Clock{}, fmt.Errorf("read the cluster time, by which keys expire: %w", err)
	}
	if offset.Abs() > maxLocalClockError {
		return backup.Clock{}, exitErrorf(exitNotApplied, "the cluster time, by which keys expire, is not available, "+
			"and the clocks of this machine and the server differ by %v: correct the wrong clock, "+
			"or connect directly to a node with a stored token or a certificate", offset.Abs().Round(time.Second))
	}

	// Without a cluster time, ReadClock follows this machine's clock.
	return backup.ReadClock(ctx, func() (time.Time, bool, error) { return time.Time{}, true, nil })
}
