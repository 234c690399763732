// Command simulate runs schedules of the cluster simulator: many with fresh seeds, or one
// again by its seed. With -rules it leaves out one rule of the protocol at a time, and checks that
// the simulator finds the violation that the rule prevents.
//
//	go run ./scripts/simulate -seeds 2000
//	go run ./scripts/simulate -minutes 10
//	go run ./scripts/simulate -seed 77 -trace
//	go run ./scripts/simulate -seed 77 -shrink
//	go run ./scripts/simulate -rules
//	go run ./scripts/simulate -rules -rule R1
package main

import (
	"errors"
	"flag"
	"fmt"
	"os"
	"runtime/debug"
	"runtime/pprof"
	"time"

	"github.com/holdfast-io/holdfast/dataplane/simulation"
	"github.com/holdfast-io/holdfast/dataplane/simulation/violation"
)

func main() {
	err := run(os.Args[1:])
	if err != nil && !errors.Is(err, flag.ErrHelp) {
		fmt.Fprintln(os.Stderr, "simulate:", err)
		os.Exit(1)
	}
}

func run(args []string) error {
	o, err := parseOptions(args)
	if err != nil {
		return err
	}
	// A schedule keeps little memory. With the collector's usual pace, it would take a third more time.
	debug.SetGCPercent(-1)
	debug.SetMemoryLimit(int64(max(o.workers, 1)) * 200 << 20)
	if o.cpuProfile != "" {
		f, err := os.Create(o.cpuProfile)
		if err != nil {
			return fmt.Errorf("cpu profile: %w", err)
		}
		defer f.Close()
		if err := pprof.StartCPUProfile(f); err != nil {
			return fmt.Errorf("cpu profile: %w", err)
		}
		defer pprof.StopCPUProfile()
	}
	switch {
	case o.seed != 0:
		return o.runSeed()
	case o.rules:
		c := ruleCheck{prefix: o.rulePrefix, maxSchedules: o.count, sample: o.sample, out: os.Stdout}
		return c.run()
	}
	s := search{
		firstSeed: o.firstSeed, count: o.count, maxFailures: o.maxFailures, shrink: !o.noShrink,
		maxTime: time.Duration(o.minutes * float64(time.Minute)), wanted: violation.Wanted(),
	}
	return s.run(o.workers)
}

// runSeed runs the schedule of -seed.
func (o *options) runSeed() error {
	only, err := parseFaults(o.faults)
	if err != nil {
		return err
	}
	schedule := simulation.Options{Seed: o.seed, Trace: o.trace, OnlyFaults: only}
	if o.shrink {
		return shrinkSchedule(schedule)
	}
	return replay(schedule, o.lines)
}
