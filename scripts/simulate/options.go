package main

import (
	"errors"
	"flag"
	"fmt"
	"runtime"
	"time"
)

// options are the command's flags.
type options struct {
	seed          uint64
	faults        string
	shrink, trace bool
	lines         int

	firstSeed, count uint64
	minutes          float64
	maxFailures      int
	workers          int
	noShrink         bool

	rules      bool
	rulePrefix string
	sample     int

	cpuProfile string
}

// parseOptions parses the flags, and fills in defaults that depend on other flags.
func parseOptions(args []string) (*options, error) {
	var o options
	f := flag.NewFlagSet("simulate", flag.ContinueOnError)
	f.Uint64Var(&o.seed, "seed", 0, "run only the schedule with this seed")
	f.StringVar(&o.faults, "faults", "", "with -seed: inject only the faults with these numbers, separated by commas, or none")
	f.BoolVar(&o.shrink, "shrink", false, "with -seed: find the faults that the failure needs")
	f.BoolVar(&o.trace, "trace", false, "with -seed: print the last events")
	f.IntVar(&o.lines, "lines", 300, "with -trace: number of events")

	f.Uint64Var(&o.firstSeed, "from", 0, "first seed; default: the current time")
	f.Uint64Var(&o.count, "seeds", 0, "number of schedules; 0: no limit")
	f.Float64Var(&o.minutes, "minutes", 0, "run schedules for this time; default 1 without -seeds")
	f.IntVar(&o.maxFailures, "stop", 10, "stop after this number of failures")
	f.IntVar(&o.workers, "workers", runtime.NumCPU(), "number of schedules that run at the same time")
	f.BoolVar(&o.noShrink, "raw", false, "do not shrink failing schedules")

	f.BoolVar(&o.rules, "rules", false, "leave out each rule of the protocol in turn, and count the schedules until a check fails")
	f.StringVar(&o.rulePrefix, "rule", "", "with -rules: only rules whose name begins with this text; walk: those of the random walk")
	f.IntVar(&o.sample, "sample", 0, "with -rules: only this number of rules, drawn at random")

	f.StringVar(&o.cpuProfile, "cpuprofile", "", "write a CPU profile to this file")
	if err := f.Parse(args); err != nil {
		return nil, err
	}
	given := map[string]bool{}
	f.Visit(func(f *flag.Flag) { given[f.Name] = true })
	if err := checkRequiredFlags(given); err != nil {
		return nil, err
	}
	o.setDefaults()
	return &o, nil
}

func (o *options) setDefaults() {
	switch {
	case o.count != 0:
	case o.rules:
		o.count = 10_000 // the rarest rules need about 1,500
	case o.minutes == 0:
		o.minutes = 1
	}
	if o.firstSeed == 0 {
		o.firstSeed = uint64(time.Now().UnixNano())
	}
}

// requiredFlags names the flag without which another flag has no effect.
var requiredFlags = map[string]string{
	"faults": "seed", "shrink": "seed", "trace": "seed", "lines": "trace",
	"rule": "rules", "sample": "rules",
}

// checkRequiredFlags reports flags that would have no effect.
func checkRequiredFlags(given map[string]bool) error {
	var errs []error
	for name, required := range requiredFlags {
		if given[name] && !given[required] {
			errs = append(errs, fmt.Errorf("-%s has no effect without -%s", name, required))
		}
	}
	return errors.Join(errs...)
}
