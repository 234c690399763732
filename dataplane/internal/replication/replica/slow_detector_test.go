package replica

import (
	"fmt"
	"math/rand/v2"
	"slices"
	"testing"
	"time"

	"github.com/holdfast-io/holdfast/partition"
)

// detectSlow runs the detector of n1 for an hour, and returns its findings. took returns the time of a node in a
// second, or zero if the node is not measured then. n1 is node 1.
func detectSlow(nodes int, took func(second, node int) time.Duration) (findings []string) {
	peer := func(node int) Peer { return Peer{Node: partition.NodeID(fmt.Sprint("n", node))} }
	d := NewSlowDetector(peer(1), DefaultTimings())
	for second := 1; second <= 3600; second++ {
		var times AckTimes
		for node := 1; node <= nodes; node++ {
			if t := took(second, node); t > 0 {
				times.add(peer(node), t)
			}
		}
		_, observations := d.Update(NoTime.Add(time.Duration(second)*time.Second), times)
		for _, o := range observations {
			findings = append(findings, fmt.Sprintf("%s after %d s", o.Slow, second))
		}
	}
	return findings
}

// stallIf returns the time of a disk that stalls, or of one that does not.
func stallIf(isStalled bool) time.Duration {
	if isStalled {
		return 600 * time.Millisecond
	}
	return 2 * time.Millisecond
}

func TestSlowDetector(t *testing.T) { // C7, C8
	t.Parallel()
	for name, test := range map[string]struct {
		nodes int
		took  func(second, node int) time.Duration
		want  []string
	}{
		"always slow":               {3, func(_, n int) time.Duration { return stallIf(n == 3) }, []string{"n3 after 10 s"}},
		"a stall every 3 s":         {3, func(s, n int) time.Duration { return stallIf(n == 3 && s%3 == 0) }, []string{"n3 after 30 s"}},
		"own disk stalls every 5 s": {3, func(s, n int) time.Duration { return stallIf(n == 1 && s%5 == 0) }, []string{"n1 after 50 s"}},
		"a stall every 6 s":         {3, func(s, n int) time.Duration { return stallIf(n == 3 && s%6 == 0) }, nil},
		"all stall in turn":         {3, func(s, n int) time.Duration { return stallIf((s+n)%3 == 0) }, nil},
		"three of twelve stall": {
			12, func(s, n int) time.Duration { return stallIf(n > 9 && s%3 == 0) }, []string{"n10 after 30 s", "n11 after 30 s", "n12 after 30 s"},
		},
		"the others stall seldom": {
			3, func(s, n int) time.Duration { return stallIf((n == 3 && s%3 == 0) || s%50 == n) }, []string{"n3 after 42 s"},
		},
		"slow, steady and slow again": {
			3, func(s, n int) time.Duration { return stallIf(n == 3 && (s <= 20 || s > 100)) }, []string{"n3 after 10 s", "n3 after 110 s"},
		},
		"the quick nodes are no longer measured": {12, func(s, n int) time.Duration {
			if s > 60 && n > 3 {
				return 0
			}
			return stallIf(s > 60)
		}, nil},
	} {
		if got := detectSlow(test.nodes, test.took); !slices.Equal(got, test.want) {
			t.Errorf("%s: got %q, want %q", name, got, test.want)
		}
	}
}

// On a busy machine, each process stalls at random, and is quick in between.
func TestEqualRandomStallsMakeNoNodeSlow(t *testing.T) { // C7, C8
	t.Parallel()
	for _, nodes := range []int{3, 12} {
		for _, percent := range []int{1, 3, 10, 30, 60} {
			random := rand.New(rand.NewPCG(uint64(nodes), uint64(percent)))
			got := detectSlow(nodes, func(int, int) time.Duration {
				if random.IntN(100) < percent {
					return time.Duration(random.ExpFloat64() * float64(300*time.Millisecond))
				}
				return 2 * time.Millisecond
			})
			if len(got) > 0 {
				t.Errorf("%d nodes stall in %d %% of the seconds: got %q, want no slow node", nodes, percent, got)
			}
		}
	}
}
