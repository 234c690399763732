package admin

import (
	"context"
	"errors"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/holdfast-io/holdfast/coordinator/access"
	"github.com/holdfast-io/holdfast/transport/wait"
)

func TestRefreshSchedule(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		var fetches atomic.Int64
		var isDown, isDeleted atomic.Bool
		r := &keyRefresher{
			issuers: func() []access.Issuer {
				if isDeleted.Load() {
					return nil
				}
				return []access.Issuer{{Name: "shop"}}
			},
			refresh: func(context.Context, *access.Issuer) error {
				fetches.Add(1)
				if isDown.Load() {
					return errors.New("down")
				}
				return nil
			},
		}
		go r.run(t.Context())

		after := func(d time.Duration, wantFetches int64, wantFailures int) {
			t.Helper()
			wait.Sleep(t.Context(), d)
			synctest.Wait()
			if got := fetches.Swap(0); got != wantFetches || len(r.failures()) != wantFailures {
				t.Errorf("got %d fetches and %v, want %d and %d failures", got, r.failures(), wantFetches, wantFailures)
			}
		}

		after(time.Second, 1, 0)
		after(2*refreshInterval, 2, 0)
		r.expedite("shop")
		after(earlyRefreshInterval-time.Second, 0, 0)
		after(time.Second, 1, 0)

		isDown.Store(true)
		after(refreshInterval, 1, 1)
		isDown.Store(false)
		after(earlyRefreshInterval, 1, 0)

		isDown.Store(true)
		after(refreshInterval, 1, 1)
		isDeleted.Store(true)
		after(time.Second, 0, 0)
	})
}
