package clusterclock

import (
	"context"
	"fmt"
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

func TestConfirmation(t *testing.T) {
	t.Parallel()
	const day, never = 24 * time.Hour, time.Minute
	type skews map[string]time.Duration
	for name, test := range map[string]struct {
		nodes, coordinators int
		skews               skews // the clocks that n1 has measured, and its own
		wantWait            time.Duration
	}{
		"a server without a map":     {0, 0, skews{"n1": 0}, 0},
		"alone with one coordinator": {1, 1, skews{"n1": 0}, 0},
		"a majority agrees":          {3, 3, skews{"n1": 0, "c1": 0, "n2": 0}, 0},
		"all coordinators are down":  {3, 3, skews{"n1": 0, "n2": 0, "n3": 0}, 0},
		"a majority outvotes n1":     {3, 3, skews{"n1": day, "c2": 0, "n2": 0, "n3": 0}, 0},
		"all have replied":           {3, 0, skews{"n1": -day, "n2": 0, "n3": day}, 0},
		"only its own machine":       {3, 3, skews{"n1": day, "c1": day}, maxSilence},
		"a majority that disagrees":  {3, 3, skews{"n1": day, "c1": day, "n2": 0}, maxSilence},
		"no other server replies":    {3, 3, skews{"n1": 0}, never},
	} {
		synctest.Test(t, func(t *testing.T) {
			c := New(named("n1"))
			c.SimulateSkew(test.skews["n1"])
			if c.IsConfirmed() {
				t.Errorf("%s: confirmed before the servers are known", name)
			}

			c.Expect(test.nodes, test.coordinators)
			for other, skew := range test.skews {
				if other != "n1" {
					c.Observe(named(other), time.Now().Add(skew), time.Now())
				}
			}

			began := time.Now()
			ctx, cancel := context.WithTimeout(t.Context(), never)
			defer cancel()
			err := c.Await(ctx)
			waited := time.Since(began)
			if (waited-test.wantWait).Abs() > awaitInterval || (err != nil) != (test.wantWait == never) {
				t.Errorf("%s: got %v after %v, want a wait of %v", name, err, waited, test.wantWait)
			}

			<-time.After(2 * maxAge)
			if c.IsConfirmed() != (err == nil) {
				t.Errorf("%s: the confirmation changed when the other servers fell silent", name)
			}
		})
	}
}

func TestMajorityTime(t *testing.T) {
	t.Parallel()
	const day = 24 * time.Hour
	type skews map[string]time.Duration
	for name, test := range map[string]struct {
		nodes, coordinators int
		skews               skews // the clocks that n1 has measured, and its own
		want                bool
	}{
		"alone with one coordinator": {1, 1, skews{"n1": 0}, true},
		"a majority agrees":          {3, 3, skews{"n1": 0, "c1": 0, "n2": 0}, true},
		"a majority outvotes n1":     {3, 3, skews{"n1": day, "c2": 0, "n2": 0, "n3": 0}, true},
		"all clocks differ":          {3, 0, skews{"n1": -day, "n2": 0, "n3": day}, false},
		"only its own machine":       {3, 3, skews{"n1": day, "c1": day}, false},
		"a majority that disagrees":  {3, 3, skews{"n1": day, "c1": day, "n2": 0}, false},
		"exactly half":               {2, 0, skews{"n1": 0}, false},
	} {
		synctest.Test(t, func(t *testing.T) {
			c := New(named("n1"))
			c.SimulateSkew(test.skews["n1"])
			c.Expect(test.nodes, test.coordinators)
			for other, skew := range test.skews {
				if other != "n1" {
					c.Observe(named(other), time.Now().Add(skew), time.Now())
				}
			}
			<-time.After(2 * maxSilence) // IsConfirmed is now content with one reply

			now, got := c.MajorityTime()
			if got != test.want || (got && time.Since(now).Abs() > time.Second) {
				t.Errorf("%s: got %v ahead, confirmed: %t; want %t", name, time.Until(now), got, test.want)
			}
		})
	}
}

func TestLongestRoundTrip(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c := New(named("n1"))
		probe := func(server Server, roundTrip time.Duration) {
			sentAt := time.Now()
			<-time.After(roundTrip)
			c.Observe(server, time.Now(), sentAt)
		}
		want := func(when string, want time.Duration) {
			t.Helper()
			if got := c.LongestRoundTrip(); got != want {
				t.Errorf("%s: got %v, want %v", when, got, want)
			}
		}

		probe(Server{ID: "c1", IsCoordinator: true}, time.Second)
		probe(named("n2"), time.Millisecond)
		want("with a distant coordinator", time.Millisecond)

		probe(named("n2"), 3*time.Second)
		want("after a pause", 61*time.Millisecond)

		for range 50 {
			probe(named("n2"), 300*time.Millisecond)
		}
		want("after the link became slow", 300*time.Millisecond)

		<-time.After(2 * maxAge)
		want("after the node is gone", 0)
	})
}

func TestLargeClusterIsProbedLessOften(t *testing.T) {
	t.Parallel()
	for servers, want := range map[int]time.Duration{0: time.Second, 16: time.Second, 32: 2 * time.Second, 100: 3 * time.Second} {
		synctest.Test(t, func(t *testing.T) {
			c := New(named("c1"))
			for i := range servers {
				c.Observe(named(fmt.Sprint("n", i)), time.Now(), time.Now())
			}
			if got := c.ProbeInterval(); got != want {
				t.Errorf("%d other servers: got %v, want %v", servers, got, want)
			}
		})
	}
}
