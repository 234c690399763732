package restore

import (
	"errors"
	"testing"
	"testing/synctest"
	"time"

	"github.com/holdfast-io/holdfast/dataplane/internal/replication/capture"
)

// This machine's clock is a year behind the clusters'.
func TestAgeCountsOnlyConfirmedClusterTimes(t *testing.T) {
	t.Parallel()
	const year = 365 * 24 * time.Hour
	for name, test := range map[string]struct {
		age                              time.Duration
		isPointConfirmed, isNowConfirmed bool
		wantTTL                          time.Duration // of an hour at the point, 10 s after the measurement
		wantReason                       error
	}{
		"both are confirmed":         {time.Minute, true, true, 59*time.Minute - 10*time.Second, nil},
		"the value has expired":      {time.Hour - time.Second, true, true, 0, nil},
		"the point is in the future": {-time.Minute, true, true, time.Hour - 10*time.Second, nil},
		"an unconfirmed point":       {year, false, true, time.Hour, errPointUnconfirmed},
		"an unconfirmed present":     {year, true, false, time.Hour, errTimeUnconfirmed},
	} {
		synctest.Test(t, func(t *testing.T) {
			ask := func() (time.Time, bool, error) { return time.Now().Round(0).Add(year), test.isNowConfirmed, nil }
			a, err := newAging(t.Context(), time.Now().Round(0).Add(year-test.age), test.isPointConfirmed, ask)
			must(t, err)
			<-time.After(10 * time.Second)

			var got time.Duration
			if v := (capture.Value{TTL: time.Hour}); !a.deduct(&v) {
				got = a.timeLeft(v.TTL)
			}
			if got != test.wantTTL || !errors.Is(a.pauseReason, test.wantReason) {
				t.Errorf("%s: got the TTL %v and %v, want %v and %v", name, got, a.pauseReason, test.wantTTL, test.wantReason)
			}
			if lasting := (capture.Value{}); a.deduct(&lasting) || lasting.TTL != 0 {
				t.Errorf("%s: a value without a TTL got %v", name, lasting.TTL)
			}
		})
	}
}
