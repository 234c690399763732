package dataplane

import (
	"context"
	"testing"
	"testing/synctest"
	"time"

	"github.com/holdfast-io/holdfast/dataplane/internal/replication/capture"
)

func TestCaptureOfDistantRegions(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		const keys = 20
		c := newCluster(t, 3, 8)
		c.putAll(0, keys, "n1")
		for _, from := range []string{"n1", "n2", "n3"} {
			for _, to := range []string{"n1", "n2", "n3"} {
				if from != to {
					c.network.Delay(from, to, 150*time.Millisecond)
				}
			}
		}
		<-time.After(15 * time.Second)

		values, _ := c.capture(c.captureCall("n1"), 0, nil, nil).contents(t)
		if len(values) != keys {
			t.Errorf("got %d keys, want %d", len(values), keys)
		}
	})
}

func TestDistantCallerCopiesMoreSmallPartitionsAtOnce(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		const partitions, roundTrip = 128, 300 * time.Millisecond
		c := newCluster(t, 3, partitions)
		c.putAll(0, 20, "n1")
		var call capture.Call = func(ctx context.Context, request []byte) ([]byte, error) {
			<-time.After(roundTrip)
			return c.captureCall("n1")(ctx, request)
		}

		began := time.Now()
		c.capture(call, 0, nil, nil)
		if got := int(time.Since(began) / roundTrip); got > 12 {
			t.Errorf("the capture took %d round trips, want at most 12", got)
		}
	})
}
