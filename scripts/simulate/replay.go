package main

import (
	"fmt"
	"strconv"
	"strings"

	"github.com/holdfast-io/holdfast/dataplane/simulation"
)

// replay runs one schedule, and prints its last events.
func replay(o simulation.Options, lines int) error {
	r := simulation.Run(o)
	for _, line := range r.Trace[max(0, len(r.Trace)-lines):] {
		fmt.Println(line)
	}
	fmt.Printf("seed %d, hash %016x\n", o.Seed, r.Hash)
	if r.Failure != "" {
		return fmt.Errorf("seed %d: %s", o.Seed, r.Failure)
	}
	return nil
}

// shrinkSchedule prints the faults that a failing schedule needs to fail.
func shrinkSchedule(o simulation.Options) error {
	r, runs := simulation.Shrink(o)
	if r.Failure == "" {
		fmt.Printf("seed %d does not fail\n", o.Seed)
		return nil
	}
	fmt.Printf("%d schedules run; %d faults remain:\n", runs, len(r.Faults))
	for _, f := range r.Faults {
		fmt.Printf("%10.6f s  fault %d: %s\n", f.At.Seconds(), f.Number, f.What)
	}
	fmt.Println("replay:", r.Replay())
	return fmt.Errorf("seed %d: %s", o.Seed, r.Failure)
}

// parseFaults parses the value of -faults. It returns nil for all faults, and an empty list
// for none.
func parseFaults(text string) ([]int, error) {
	switch text {
	case "":
		return nil, nil
	case "none":
		return []int{}, nil
	}
	var list []int
	for word := range strings.SplitSeq(text, ",") {
		n, err := strconv.Atoi(word)
		if err != nil || n < 0 {
			return nil, fmt.Errorf("-faults %q: want numbers separated by commas, or none", text)
		}
		list = append(list, n)
	}
	return list, nil
}
