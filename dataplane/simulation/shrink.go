package simulation

import "slices"

// Shrink reduces a failing schedule to the faults that it needs to fail. It leaves out ever
// smaller groups of faults while some check still fails (delta debugging, Zeller and
// Hildebrandt 2002). It returns the last schedule that failed, and how many schedules it
// ran. If o does not fail, it returns the result of o. The random behaviour of messages and
// disks is not reduced.
func Shrink(o Options) (r Result, runs int) { return shrink(o, nil) }

func shrink(o Options, adjust func(w *world)) (r Result, runs int) {
	o.Trace = false
	r = run(o, adjust)
	if r.Failure == "" {
		return r, 1
	}

	runs = 1
	remaining := faultNumbers(r.Faults)
	for size := max(1, len(remaining)/2); len(remaining) > 0; {
		shrunk := false
		for at := 0; at < len(remaining); {
			o.OnlyFaults = slices.Concat(remaining[:at], remaining[min(at+size, len(remaining)):])
			if o.OnlyFaults == nil {
				o.OnlyFaults = []int{} // nil would mean all faults
			}

			smaller := run(o, adjust)
			runs++
			if smaller.Failure == "" {
				at += size
				continue
			}

			// Faults after the failure are not needed either.
			r = smaller
			remaining = faultNumbers(smaller.Faults)
			shrunk = true
		}

		if size == 1 && !shrunk {
			break
		}
		size = max(1, size/2)
	}
	return r, runs
}

func faultNumbers(faults []Fault) []int {
	n := make([]int, 0, len(faults)) // n must not be nil, which would mean all faults
	for _, f := range faults {
		n = append(n, f.Number)
	}
	return n
}
