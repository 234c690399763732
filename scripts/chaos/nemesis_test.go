package main

import (
	"context"
	"errors"
	"testing"
	"testing/synctest"
	"time"

	"github.com/holdfast-io/holdfast/scripts/internal/cluster"
	"github.com/holdfast-io/holdfast/transport/wait"
)

func TestFaultsContinueUntilEnoughHasHappened(t *testing.T) {
	t.Parallel()
	const duration, never = 10 * time.Second, time.Hour
	for name, c := range map[string]struct {
		enoughAt, violationAt, want time.Duration
	}{
		"enough within the duration": {time.Second, never, duration},
		"enough later":               {duration + overtimeRound + time.Second, never, duration + 2*overtimeRound},
		"never enough":               {never, never, duration + overtime},
		"a violation in overtime":    {never, duration + time.Second, duration + time.Second},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			synctest.Test(t, func(t *testing.T) {
				n := &nemesis{output: t.Output(), cluster: &cluster.Cluster{}, start: time.Now(), awaitRecovery: func(context.Context) error { return nil }}
				step := func(ctx context.Context) error {
					wait.Sleep(ctx, 300*time.Millisecond)
					if time.Since(n.start) >= c.violationAt {
						return errViolation
					}
					return nil
				}

				err := n.repeatUntilEnough(t.Context(), duration, step, func() error {
					if time.Since(n.start) < c.enoughAt {
						return inconclusive("too few writes")
					}
					return nil
				})
				if took := time.Since(n.start).Truncate(time.Second); took != c.want || errors.Is(err, errViolation) != (c.violationAt != never) {
					t.Errorf("ended after %v with %v, want %v", took, err, c.want)
				}
			})
		})
	}
}
