package simulation

import (
	"math/rand/v2"
	"time"
)

// instant is true time: nanoseconds since the schedule began. Only the simulator uses it.
// The state machines see their own machine's clock.
type instant int64

// never is the instant of something that has not happened.
const never instant = 0

func (t instant) add(d time.Duration) instant { return t + instant(d) }

// event is a function that runs at an instant. Events of the same instant run in the order
// in which they were scheduled.
type event struct {
	at    instant
	order uint64
	run   func()
}

// scheduler owns virtual time, the scheduled events and the random source, which is why
// the same seed always produces the same schedule.
type scheduler struct {
	now       instant
	order     uint64
	events    []event // a binary heap
	random    *rand.Rand
	suspended time.Duration // total time of all calls of suspendAll
}

func newScheduler(seed uint64) *scheduler {
	return &scheduler{random: rand.New(rand.NewPCG(seed, 0x9e3779b97f4a7c15))}
}

func (a *event) before(b *event) bool {
	return a.at < b.at || (a.at == b.at && a.order < b.order)
}

// after schedules run for a time d from now.
func (s *scheduler) after(d time.Duration, run func()) { s.at(s.now.add(d), run) }

// at schedules run for an instant, or for now if that has passed.
func (s *scheduler) at(t instant, run func()) {
	s.order++
	h := append(s.events, event{at: max(t, s.now), order: s.order, run: run})

	// Sift the new event up the heap.
	i := len(h) - 1
	for i > 0 {
		parent := (i - 1) / 2
		if h[parent].before(&h[i]) {
			break
		}
		h[parent], h[i] = h[i], h[parent]
		i = parent
	}
	s.events = h
}

// step runs the next event. It returns false if there is none before end. Time in which the
// cluster was suspended does not count.
func (s *scheduler) step(end instant) bool {
	if len(s.events) == 0 || s.events[0].at > end.add(s.suspended) {
		return false
	}

	next := s.popEarliest()
	s.now = next.at
	next.run()
	return true
}

// popEarliest removes the root of the heap. It moves the last event there, and sifts it down.
func (s *scheduler) popEarliest() event {
	h := s.events
	next := h[0]
	last := len(h) - 1
	h[0] = h[last]
	h[last] = event{}
	h = h[:last]
	for i := 0; ; {
		least := i
		for _, child := range [2]int{2*i + 1, 2*i + 2} {
			if child < last && h[child].before(&h[least]) {
				least = child
			}
		}
		if least == i {
			break
		}
		h[least], h[i] = h[i], h[least]
		i = least
	}
	s.events = h
	return next
}

// chance returns true with probability p.
func (s *scheduler) chance(p float64) bool { return s.random.Float64() < p }

// between draws a duration from a range, uniformly.
func (s *scheduler) between(low, high time.Duration) time.Duration {
	if high <= low {
		return low
	}
	return low + time.Duration(s.random.Int64N(int64(high-low)))
}

// exponential draws a duration with a mean from the exponential distribution.
func (s *scheduler) exponential(mean time.Duration) time.Duration {
	return time.Duration(s.random.ExpFloat64() * float64(mean))
}

// drawID draws a random number that is never zero.
func (s *scheduler) drawID() uint64 { return s.random.Uint64() | 1 }

// pick draws an index below n.
func (s *scheduler) pick(n int) int { return s.random.IntN(n) }

// oneOf draws one of the values. Listing a value twice makes it twice as likely.
func (s *scheduler) oneOf(values ...float64) float64 { return values[s.pick(len(values))] }

// drawDuration draws how long a fault lasts. Half of the faults are short.
func (s *scheduler) drawDuration(longest time.Duration) time.Duration {
	if s.chance(0.5) {
		longest /= 8
	}
	return s.between(longest/20, longest)
}

// withRandom runs do with another random source.
func (s *scheduler) withRandom(random *rand.Rand, do func()) {
	previous := s.random
	s.random = random
	do()
	s.random = previous
}
