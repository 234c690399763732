package main

import (
	"fmt"
	"runtime/debug"
	"sync"
	"time"

	"github.com/holdfast-io/holdfast/dataplane/simulation"
	"github.com/holdfast-io/holdfast/dataplane/simulation/violation"
)

// search runs schedules with consecutive seeds until it reaches one of its limits.
type search struct {
	firstSeed, count uint64        // count 0: no limit
	maxTime          time.Duration // 0: no limit
	maxFailures      int
	wanted           violation.Kind // other violations are no failures
	shrink           bool           // find the faults that each failure needs

	mu         sync.Mutex
	startedAt  time.Time
	reportedAt time.Time
	started    uint64
	failures   int
	first      simulation.Result // the first schedule that failed
	coverage   simulation.Coverage
}

func (s *search) run(workers int) error {
	fmt.Printf("first seed %d, %d schedules at the same time\n", s.firstSeed, workers)
	s.startedAt = time.Now()
	s.reportedAt = s.startedAt
	var wait sync.WaitGroup
	for range workers {
		wait.Go(func() {
			for seed, ok := s.nextSeed(); ok; seed, ok = s.nextSeed() {
				s.report(runSchedule(seed))
			}
		})
	}
	wait.Wait()
	fmt.Print(s.coverage.String())
	s.progress()
	if s.failures > 0 {
		return fmt.Errorf("%d of %d schedules failed; replay the first with: %s", s.failures, s.started, s.first.Replay())
	}
	if undecided, all := s.coverage.Undecided(); undecided*100 > all {
		return fmt.Errorf("%d of %d key histories were not decided in time, want at most 1 %%", undecided, all)
	}
	return nil
}

// runSchedule runs a schedule, and turns a panic into a failure, so that it names its seed and the search continues.
func runSchedule(seed uint64) (r simulation.Result) {
	defer func() {
		if p := recover(); p != nil {
			failure := fmt.Sprintf("%v panic: %v\n%s", violation.Internal, p, debug.Stack())
			r = simulation.Result{Seed: seed, Failure: failure, Violation: violation.Internal}
		}
	}()
	return simulation.Run(simulation.Options{Seed: seed})
}

// nextSeed returns the next seed, or false at the end of the search.
func (s *search) nextSeed() (uint64, bool) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if (s.count > 0 && s.started >= s.count) || (s.maxTime > 0 && time.Since(s.startedAt) > s.maxTime) || s.failures >= s.maxFailures {
		return 0, false
	}
	s.started++
	return s.firstSeed + s.started - 1, true
}

func (s *search) report(r simulation.Result) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.coverage.Add(&r.Coverage)
	if r.Failure != "" && r.Violation&s.wanted == 0 {
		fmt.Printf("ignored %v\n", r.Violation)
	} else if r.Failure != "" {
		s.failures++
		if s.failures == 1 {
			s.first = r
		}
		fmt.Printf("seed %d: %s\n  replay: %s\n", r.Seed, r.Failure, r.Replay())
		if s.shrink {
			small, _ := simulation.Shrink(simulation.Options{Seed: r.Seed})
			fmt.Printf("  it needs %d faults: %s\n", len(small.Faults), small.Replay())
		}
	}
	if time.Since(s.reportedAt) > 10*time.Second {
		s.reportedAt = time.Now()
		s.progress()
	}
}

// progress prints one line. The caller holds mu, or no worker runs.
func (s *search) progress() {
	elapsed := time.Since(s.startedAt)
	fmt.Printf("%d schedules in %v (%.0f per minute), %d calls, %d writes acknowledged, %d faults, %d failures\n",
		s.started, elapsed.Round(time.Second), float64(s.started)/elapsed.Minutes(), s.coverage.Calls(),
		s.coverage.Acknowledged(), s.coverage.Faults(), s.failures)
}
