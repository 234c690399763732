package clusterclock

import (
	"testing"
	"testing/synctest"
	"time"
)

func named(id string) Server { return Server{ID: id, IsCoordinator: id[0] == 'c'} }

func wantAhead(t *testing.T, what string, c *Clock, want time.Duration) {
	t.Helper()
	if got := time.Until(c.Now()); (got - want).Abs() > time.Millisecond {
		t.Errorf("%s: the cluster time at %s is %v ahead, want %v", what, c.self.ID, got, want)
	}
}

func TestAllServersChooseTheSameMedian(t *testing.T) {
	t.Parallel()
	const h = time.Hour
	type skews map[string]time.Duration
	for name, test := range map[string]struct {
		skews skews
		want  time.Duration
	}{
		"alone":                           {skews{"n1": h}, h},
		"one ahead":                       {skews{"n1": 0, "n2": h, "n3": 0}, 0},
		"one decades behind":              {skews{"n1": 0, "n2": -500_000 * h, "n3": 0}, 0},
		"all differ":                      {skews{"n1": h, "n2": 2 * h, "n3": 9 * h}, 2 * h},
		"tie":                             {skews{"n1": 0, "n2": h}, 0},
		"a coordinator breaks a tie":      {skews{"n1": 0, "n2": -h, "c1": 0}, 0},
		"a node and a coordinator":        {skews{"n1": 0, "c1": h}, 0},
		"machine of the only coordinator": {skews{"n1": -h, "c1": -h, "n2": 0, "n3": 0}, 0},
	} {
		synctest.Test(t, func(t *testing.T) {
			for self, own := range test.skews {
				c := New(named(self))
				c.SimulateSkew(own)
				for other, skew := range test.skews {
					if other != self {
						c.Observe(named(other), time.Now().Add(skew), time.Now())
					}
				}
				wantAhead(t, name, c, test.want)
				if got := c.Offset(); got != own-test.want {
					t.Errorf("%s: got the offset %v at %s, want %v", name, got, self, own-test.want)
				}
			}
		})
	}
}

func TestDelaysAndJumps(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c := New(named("n1"))
		measure := func(skew, there, back time.Duration) {
			sentAt := time.Now()
			<-time.After(there + back)
			for _, other := range []string{"n2", "n3"} {
				c.Observe(named(other), sentAt.Add(there+skew), sentAt)
			}
		}
		measure(0, 0, time.Second)
		wantAhead(t, "a slow first reply", c, 0)

		measure(0, 0, 0)
		measure(0, time.Second, 2*time.Second)
		for _, skew := range []time.Duration{time.Hour, -time.Hour} {
			c.SimulateSkew(skew)
			wantAhead(t, "the local clock is set after a slow reply", c, 0)
		}

		measure(time.Minute, 0, 0)
		wantAhead(t, "the other clocks are set", c, time.Minute)
		<-time.After(maxAge + time.Second)
		wantAhead(t, "the others are silent", c, -time.Hour)
	})
}
