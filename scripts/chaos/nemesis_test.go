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
	const short, long, never = 10 * time.Second, 2 * overtime, time.Hour
	for name, c := range map[string]struct {
		duration, enoughAt, violationAt, want time.Duration
	}{
		"enough within the duration": {short, time.Second, never, short},
		"enough later":               {short, short + overtimeRound + time.Second, never, short + 2*overtimeRound},
		"never enough":               {short, never, never, short + overtime},
		"never enough in a long run": {long, never, never, 2 * long},
		"a violation in overtime":    {short, never, short + time.Second, short + time.Second},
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

				err := n.repeatUntilEnough(t.Context(), c.duration, step, func() error {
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
