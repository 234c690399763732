package large

import (
	"context"
	"fmt"
	"slices"
	"time"

	"github.com/dustin/go-humanize"

	"github.com/holdfast-io/holdfast/scripts/internal/bench"
	"github.com/holdfast-io/holdfast/scripts/internal/cluster"
	"github.com/holdfast-io/holdfast/scripts/internal/results"
	"github.com/holdfast-io/holdfast/transport/wait"
)

// Result contains the measurements of one size.
type Result struct {
	keys  int
	steps []measuredStep
}

type measuredStep struct {
	name    string
	took    time.Duration
	memory  int64         // the most anonymous memory of one node, in bytes
	slowest time.Duration // the slowest request of the light load; 0 if none ran
}

// stepTimeout ends a step that hangs.
const stepTimeout = 2 * time.Hour

// step runs and measures a step. The failover of a healthy node is an error.
func (t *trial) step(ctx context.Context, name string, run func(context.Context) error) error {
	ctx, cancel := context.WithTimeout(ctx, stepTimeout)
	defer cancel()

	s := measuredStep{name: name}
	nodes := slices.Clone(t.cluster.Nodes)
	sample := func(ctx context.Context) error {
		for s.sampleMemory(nodes); wait.Sleep(ctx, 100*time.Millisecond); {
			s.sampleMemory(nodes)
		}
		return nil
	}
	began := time.Now()
	if err := bench.Beside(ctx, sample, run); err != nil {
		return fmt.Errorf("%s: %w", name, err)
	}
	s.took = time.Since(began)
	if t.load != nil {
		s.slowest = t.load.takeSlowest()
	}

	t.result.steps = append(t.result.steps, s)
	fmt.Printf("%10d keys  %-28s %8s %8s %8s\n", t.data.keys, name, seconds(s.took), mebibytes(s.memory), seconds(s.slowest))

	metrics, err := t.cluster.Coordinators[0].Metrics(ctx)
	if err != nil {
		return err
	}
	if failovers := metrics.Sum("holdfast_coordinator_failovers_total"); int(failovers) > t.stops {
		return fmt.Errorf("%s: got %.0f failovers, but nodes were stopped only %d times", name, failovers, t.stops)
	}
	return nil
}

func (s *measuredStep) sampleMemory(nodes []*cluster.Member) {
	for _, n := range nodes {
		if _, anonymous, err := n.MemoryByKind(); err == nil { // the step may have stopped the node
			s.memory = max(s.memory, anonymous)
		}
	}
}

func seconds(d time.Duration) string {
	switch {
	case d == 0:
		return ""
	case d < 10*time.Second:
		return fmt.Sprintf("%.1f s", d.Seconds())
	}
	return fmt.Sprintf("%.0f s", d.Seconds())
}

func mebibytes(bytes int64) string { return fmt.Sprintf("%d MiB", bytes>>20) }

// Table compares two sizes.
func Table(small, large *Result) string {
	rows := results.Table{{"step", "time, small", "large", "memory, small", "large", "slowest request, small", "large"}}
	for i, s := range small.steps {
		l := large.steps[i]
		rows = append(rows, []string{
			s.name, seconds(s.took), seconds(l.took), mebibytes(s.memory), mebibytes(l.memory), seconds(s.slowest), seconds(l.slowest),
		})
	}
	return fmt.Sprintf("%s\nThe small cluster has %s, and the large one %s.\n", rows, small.size(), large.size())
}

func (r *Result) size() string {
	return fmt.Sprintf("%s keys and %.1f GiB of data", humanize.Comma(int64(r.keys)), float64(r.keys)*itemSize/(1<<30))
}
