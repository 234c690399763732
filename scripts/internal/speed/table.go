package speed

import (
	"fmt"
	"strings"

	"github.com/dustin/go-humanize"

	"github.com/holdfast-io/holdfast/scripts/internal/results"
)

func (t *Trial) rateText() string   { return humanize.Comma(int64(t.sum().rate())) + "/s" }
func (t *Trial) cpuText() string    { return fmt.Sprintf("%.1f µs", t.sum().cpuEach()*1e6) }
func (t *Trial) memoryText() string { return fmt.Sprintf("%d MiB", t.memory>>20) }

func (t *Trial) latencyText(percentile float64) string {
	return fmt.Sprintf("%.1f ms", t.latencies.Milliseconds(percentile))
}

// each returns a counter for each operation.
func (t *Trial) each(count float64) string {
	if t.System.cluster == nil {
		return ""
	}
	return fmt.Sprintf("%.2f", count/t.sum().operations)
}

// CostTable compares the costs of an operation with those in the first trial.
func CostTable(trials []*Trial) string {
	rows := results.Table{{"workload", "system", "CPU", "times the first", "allocations", "messages", "WAL commits", "flushed keys", "memory"}}
	for i, t := range trials {
		times := ""
		if i > 0 {
			r := t.over(trials[0], sample.cpuEach)
			times = fmt.Sprintf("%.3f ± %.3f", r.value, r.spread)
		}
		c := t.counters
		rows = append(rows, []string{t.Workload.Title, t.System.Name, t.cpuText(), times,
			t.each(c.allocations), t.each(c.messages), t.each(c.commits), t.each(c.flushedKeys), t.memoryText()})
	}
	return rows.String()
}

// Warnings returns a paragraph for each trial whose figures mislead.
func Warnings(trials []*Trial) string {
	var b strings.Builder
	for _, t := range trials {
		warn := func(text string) {
			fmt.Fprintf(&b, "\n**Warning:** %s, %s: %s.\n", t.System.Name, t.Workload.Title, text)
		}
		if t.isDisturbed {
			warn("a primary or an in-sync set changed; repeat the run on a quiet machine")
		}
		if t.System.cluster != nil && !t.Workload.IsRead && t.counters.flushedKeys == 0 {
			warn("the writes caused no flush; use more keys or rounds")
		}
	}
	return b.String()
}
