package restore

import (
	"context"
	"errors"
	"sync/atomic"
	"time"

	"github.com/holdfast-io/holdfast/dataplane/backup"
	"github.com/holdfast-io/holdfast/dataplane/client"
	"github.com/holdfast-io/holdfast/dataplane/internal/replication/capture"
	"github.com/holdfast-io/holdfast/partition/mapjson"
)

// A backup contains the TTL that each value had left at its point in time. A restore deducts the time that has passed
// since, so that no ended session or lock returns. That drops keys, so it requires two cluster times which a majority
// of the servers has confirmed: that of the source at the point, and that of the target now. The clock of the machine
// that runs the restore never counts.

// These errors explain why TTLs resume where they stood at the point in time.
var (
	errPointUnconfirmed = errors.New("the backup records no time that a majority of its servers had confirmed")
	errTimeUnconfirmed  = errors.New("no majority of this cluster's servers confirms the time; see holdfast status")
)

// aging deducts the age of a point in time from its TTLs. The zero value deducts nothing.
type aging struct {
	age   time.Duration // the age of the point at since
	since time.Time     // a reading of the monotonic clock

	// pauseReason is why nothing is deducted, unless the operator has chosen that.
	pauseReason error
}

// newAging measures the age of a point. ask returns the target's cluster time, as for backup.ReadClock.
func newAging(
	ctx context.Context, point time.Time, isConfirmed bool, ask func() (time.Time, bool, error),
) (aging, error) {
	if !isConfirmed {
		return aging{pauseReason: errPointUnconfirmed}, nil
	}
	clock, err := backup.ReadClock(ctx, ask)
	if err != nil {
		return aging{}, err
	}
	if !clock.IsConfirmed {
		return aging{pauseReason: errTimeUnconfirmed}, nil
	}

	now := time.Now()
	return aging{age: max(0, clock.At(now).Sub(point)).Truncate(time.Millisecond), since: now}, nil
}

func (a aging) isActive() bool { return !a.since.IsZero() }

// deduct makes a value's TTL count from a.since, and reports whether the value has expired by now.
func (a aging) deduct(v *capture.Value) (hasExpired bool) {
	if v.TTL == 0 || !a.isActive() {
		return false
	}
	v.TTL -= a.age
	return v.TTL <= time.Since(a.since)
}

// timeLeft returns what remains now of a TTL that deduct has returned. It is at least a millisecond, because zero
// would mean that the value never expires.
func (a aging) timeLeft(ttl time.Duration) time.Duration {
	if !a.isActive() {
		return ttl
	}
	return max(time.Millisecond, ttl-time.Since(a.since).Truncate(time.Millisecond))
}

// ttlsCountFrom returns the earliest time from which the TTLs count that a restore writes from now on.
func (a aging) ttlsCountFrom() time.Time {
	if !a.isActive() {
		return time.Now()
	}
	return a.since
}

// measureAge prepares the deduction of the backup's age, by the time of the cluster that c reaches.
func (r *Restore) measureAge(ctx context.Context, c *client.Client) error {
	ask := askTime(ctx, c.Cluster)
	clock, err := backup.ReadClock(ctx, ask)
	if err != nil {
		return err
	}
	now := time.Now()
	r.clockError = now.Round(0).Sub(clock.At(now))

	if r.KeepsExpired {
		return nil
	}
	r.aging, err = newAging(ctx, r.Manifest.Time, r.Manifest.IsTimeConfirmed, ask)
	return err
}

// askTime returns the function with which backup.ReadClock asks a cluster for its time.
func askTime(
	ctx context.Context, describe func(context.Context) (*mapjson.Cluster, error),
) func() (time.Time, bool, error) {
	return func() (time.Time, bool, error) {
		cluster, err := describe(ctx)
		if err != nil {
			return time.Time{}, false, err
		}
		return cluster.Time, cluster.IsTimeConfirmed, nil
	}
}

// ttlCounts counts the selected keys that had a TTL at the point in time. It is safe for concurrent use.
type ttlCounts struct{ expiring, expired atomic.Int64 }

func (c *ttlCounts) add(t tally) {
	c.expiring.Add(t.expiring)
	c.expired.Add(t.expired)
}

// ExpiredKeys returns how many keys All or Prefix has dropped, because they have expired since the point in time.
func (r *Restore) ExpiredKeys() int64 { return r.ttls.expired.Load() }

// PausedKeys returns how many keys All or Prefix has given their whole remaining TTL although KeepsExpired is not set,
// and the reason.
func (r *Restore) PausedKeys() (count int64, reason error) {
	if r.aging.pauseReason == nil {
		return 0, nil
	}
	return r.ttls.expiring.Load(), r.aging.pauseReason
}
