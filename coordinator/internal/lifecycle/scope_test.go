package lifecycle

import (
	"context"
	"testing"
	"time"
)

// Raft treats zero as no limit, so TimeLeft must always be above zero.
func TestTimeLeft(t *testing.T) {
	t.Parallel()
	expired, cancel := context.WithDeadline(t.Context(), time.Now().Add(-time.Hour))
	defer cancel()
	long, cancelLong := context.WithTimeout(t.Context(), time.Hour)
	defer cancelLong()
	short, cancelShort := context.WithTimeout(t.Context(), time.Minute)
	defer cancelShort()

	for name, c := range map[string]struct {
		ctx        context.Context
		limit, max time.Duration
	}{
		"expired":          {expired, time.Hour, time.Millisecond},
		"no deadline":      {t.Context(), time.Second, time.Second},
		"limit first":      {long, time.Second, time.Second},
		"deadline first":   {short, time.Hour, time.Minute},
		"a limit of zero":  {long, 0, time.Millisecond},
		"a negative limit": {long, -time.Second, time.Millisecond},
	} {
		if got := TimeLeft(c.ctx, c.limit); got <= 0 || got > c.max {
			t.Errorf("%s: got %v, want above zero and at most %v", name, got, c.max)
		}
	}
}
