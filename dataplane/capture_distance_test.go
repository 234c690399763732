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
		const keys, roundTrip = 20, 480 * time.Millisecond // just below the documented limit
		c := newCluster(t, 3, 8)
		c.putAll(0, keys, "n1")
		for _, from := range []string{"n1", "n2", "n3"} {
			for _, to := range []string{"n1", "n2", "n3"} {
				if from != to {
					c.network.Delay(from, to, roundTrip/2)
				}
			}
		}
		<-time.After(15 * time.Second)

		values, _ := c.capture(c.captureCall("n1"), 0, nil, nil).contents(t)
		if len(values) != keys {
			t.Errorf("got %d keys, want %d", len(values), keys)
		}

		// A scheduled backup also limits how long it may take to find its point in time.
		scheduled := capture.Options{Now: func() (time.Time, bool) { return time.Now(), true }}
		if _, err := capture.Run(t.Context(), c.captureCall("n1"), scheduled, func(capture.Piece) error { return nil }); err != nil {
			t.Errorf("a scheduled backup: %v", err)
		}
	})
}

func TestDistantCallerCopiesOnlySmallClusterFaster(t *testing.T) {
	t.Parallel()
	const partitions, roundTrip = 128, 300 * time.Millisecond
	for dataBytes, wantsFast := range map[int64]bool{0: false, 1 << 20: true, 1 << 30: false} {
		synctest.Test(t, func(t *testing.T) {
			c := newCluster(t, 3, partitions)
			c.putAll(0, 20, "n1")
			call := func(ctx context.Context, request []byte) ([]byte, error) {
				<-time.After(roundTrip)
				return c.captureCall("n1")(ctx, request)
			}

			began := time.Now()
			_, err := capture.Run(t.Context(), call, capture.Options{DataBytes: dataBytes}, func(capture.Piece) error { return nil })
			if err != nil {
				t.Fatal(err)
			}
			if got := int(time.Since(began) / roundTrip); (got < partitions/8) != wantsFast {
				t.Errorf("with %d bytes, the capture took %d round trips", dataBytes, got)
			}
		})
	}
}
