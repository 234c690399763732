package backup

import (
	"context"
	"time"

	"github.com/holdfast-io/holdfast/partition"
	"github.com/holdfast-io/holdfast/transport/wait"
)

// ConfirmedTimeVersion is the first cluster version whose backups record whether a majority has confirmed their time.
const ConfirmedTimeVersion = partition.ClusterVersion5

const (
	// maxConfirmationWait is how long ReadClock waits for a majority of the clocks. It covers a second round of probes
	// among servers that have just started.
	maxConfirmationWait  = 1500 * time.Millisecond
	confirmationInterval = 100 * time.Millisecond
	// maxResponseDelay is how old ReadClock allows a cluster time to be when it arrives.
	maxResponseDelay = time.Second
)

// Clock is a reading of the cluster time, which this machine's monotonic clock carries forward.
type Clock struct {
	// IsConfirmed means that a majority of all servers has confirmed the time, so that keys may expire by it.
	IsConfirmed bool

	reading, readAt time.Time
}

// At returns the cluster time at a moment that time.Now has returned in this process.
func (c Clock) At(local time.Time) time.Time { return c.reading.Add(local.Sub(c.readAt)) }

// ReadClock calls ask until it returns a confirmed cluster time, but not for long. If ask knows no time at all, it
// returns zero, and the result follows this machine's clock.
func ReadClock(ctx context.Context, ask func() (_ time.Time, isConfirmed bool, _ error)) (Clock, error) {
	for began := time.Now(); ; {
		sentAt := time.Now()
		earliest, isConfirmed, err := ask()
		if err != nil {
			return Clock{}, err
		}

		// The time was read before its response arrived. This machine's clock is more precise if it fits that range.
		now := time.Now()
		latest := earliest.Add(min(now.Sub(sentAt), maxResponseDelay))
		c := Clock{IsConfirmed: isConfirmed, reading: now.Round(0), readAt: now} // Round(0) selects the wall clock
		if !earliest.IsZero() && (c.reading.Before(earliest) || c.reading.After(latest)) {
			c.reading = earliest
		}

		if isConfirmed || now.Sub(began) >= maxConfirmationWait {
			return c, nil
		}
		if !wait.Sleep(ctx, confirmationInterval) {
			return Clock{}, ctx.Err()
		}
	}
}
