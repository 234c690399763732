package speed

import (
	"fmt"
	"math"
)

// sample is a round, or the sum of several. Its times are in seconds.
type sample struct{ operations, elapsed, cpu float64 }

func (s sample) rate() float64    { return s.operations / s.elapsed }
func (s sample) cpuEach() float64 { return s.cpu / s.operations }

// extendedTo charges a round for work that it left behind: the round becomes as much longer as its CPU time grows.
// The real duration of that work would be too long, because the flusher sleeps for most of it.
func (s sample) extendedTo(cpu float64) sample {
	return sample{s.operations, s.elapsed * cpu / s.cpu, cpu}
}

// sumWithout adds all rounds except the one with an index.
func (t *Trial) sumWithout(index int) (sum sample) {
	for i, r := range t.rounds {
		if i != index {
			sum.operations += r.operations
			sum.elapsed += r.elapsed
			sum.cpu += r.cpu
		}
	}
	return sum
}

func (t *Trial) sum() sample { return t.sumWithout(-1) }

// ratio is a quotient, and half the width of its 95 % confidence interval.
type ratio struct{ value, spread float64 }

func (r ratio) String() string { return fmt.Sprintf("%.2f ± %.2f", r.value, r.spread) }

// over divides a measure by that of another trial in the same rounds. It divides sums, because a median would
// omit the rounds with a flush or a garbage collection. The interval is that of the jackknife.
func (t *Trial) over(base *Trial, measure func(sample) float64) ratio {
	without := func(i int) float64 { return measure(t.sumWithout(i)) / measure(base.sumWithout(i)) }
	n := float64(len(t.rounds))
	var mean, squares float64
	for i := range t.rounds {
		mean += without(i) / n
	}
	for i := range t.rounds {
		deviation := without(i) - mean
		squares += deviation * deviation
	}
	return ratio{measure(t.sum()) / measure(base.sum()), student(n-1) * math.Sqrt(squares*(n-1)/n)}
}

// student returns the 97.5th percentile of Student's t distribution, to within 2 %.
func student(degrees float64) float64 {
	return 1.96 + 2.4/degrees + 3/(degrees*degrees) + 5.35/math.Pow(degrees, 4)
}
