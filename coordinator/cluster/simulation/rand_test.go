package simulation

import (
	"cmp"
	"fmt"
	"hash/fnv"
	"math/rand/v2"
	"slices"
	"sync"
	"time"
)

// seed decides all that happens in a schedule.
type seed uint64

// randSource is the random source of one activity. Only one goroutine uses it.
type randSource struct{ *rand.Rand }

// newRand returns the random source of an activity that begins now. The numbers depend on the seed, the time
// and the name, and on nothing else. So the order of goroutines that run at the same time changes nothing.
func (s seed) newRand(name ...any) randSource {
	h := fnv.New64a()
	fmt.Fprintln(h, name...)
	return randSource{rand.New(rand.NewPCG(uint64(s)*0x9e3779b97f4a7c15+uint64(time.Now().UnixNano()), h.Sum64()))}
}

// split returns a random source for another goroutine.
func (rng randSource) split() randSource {
	return randSource{rand.New(rand.NewPCG(rng.Uint64(), rng.Uint64()))}
}

// upTo returns a random duration. It has nanoseconds, so two activities almost never resume at the same time.
func (rng randSource) upTo(limit time.Duration) time.Duration {
	return 1 + time.Duration(rng.Int64N(int64(limit)))
}

func (rng randSource) oneIn(n int) bool { return rng.IntN(n) == 0 }

// pick returns a random element, or the zero value if there is none.
func pick[T any](rng randSource, from []T) (out T) {
	if len(from) > 0 {
		out = from[rng.IntN(len(from))]
	}
	return out
}

// pause waits in simulated time.
func pause(d time.Duration) { <-time.After(d) }

// newClock returns the clock of a process. Most clocks are nearly as fast or as slow as the leases allow.
func newClock(rng randSource) func() time.Duration {
	const slowest, fastest = 0.905, 1.095
	start := time.Now()
	first := time.Minute + rng.upTo(time.Hour)
	rate := pick(rng, []float64{slowest, fastest, slowest + rng.Float64()*(fastest-slowest)})
	return func() time.Duration { return first + time.Duration(rate*float64(time.Since(start))) }
}

// trace has the events of a schedule.
type trace struct {
	start  time.Time
	mu     sync.Mutex
	events []event
}

type event struct {
	at   time.Duration
	text string
}

func (e event) String() string { return fmt.Sprintf("%13.9f %s", e.at.Seconds(), e.text) }

func (t *trace) add(format string, args ...any) {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.events = append(t.events, event{time.Since(t.start), fmt.Sprintf(format, args...)})
}

// sorted returns the events so far. Events of the same time are sorted by their text.
func (t *trace) sorted() []event {
	t.mu.Lock()
	defer t.mu.Unlock()
	return slices.SortedFunc(slices.Values(t.events), func(a, b event) int {
		return cmp.Or(cmp.Compare(a.at, b.at), cmp.Compare(a.text, b.text))
	})
}
