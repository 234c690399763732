package speed

import (
	"context"
	"fmt"
	"os"
	"path/filepath"
	"slices"

	"github.com/holdfast-io/holdfast/scripts/internal/results"
)

// Report has the results of make bench.
type Report struct {
	Method
	Build, Old string // the builds, as buildHelp describes them; Old may be empty
	OldName    string
	Machine    string // a sentence about the machine and the versions

	rates, costs []comparison
}

// comparison is a row of the summary: build over base, and old over oldBase. Without an older build,
// old and oldBase are nil. control is the same as twin, in another cluster.
type comparison struct{ build, base, old, oldBase, control, twin *Trial }

// trials returns each trial once.
func (c *comparison) trials() (all []*Trial) {
	for _, t := range []*Trial{c.twin, c.control, c.build, c.base, c.oldBase, c.old} {
		if t != nil && !slices.Contains(all, t) {
			all = append(all, t)
		}
	}
	return all
}

// MeasureRates compares the rates of Holdfast with those of the other stores.
func (r *Report) MeasureRates(ctx context.Context, dir string, etcd, valkey *System) error {
	builds := []Build{{"Holdfast", r.Build}, {"control", r.Build}}
	if r.Old != "" {
		builds = append(builds, Build{r.OldName, r.Old})
	}
	return WithBuilds(dir, builds, func(systems []*System) error {
		for _, name := range []string{"put", "get", "txn", "txn-get", "set", "redis-get", "set-16", "redis-get-16"} {
			other := etcd
			if workloads[name].Pipeline > 0 {
				other = valkey
			}
			t := Trials(workloads[name], append([]*System{other}, systems...)...)
			c := comparison{base: t[0], build: t[1], twin: t[1], control: t[2]}
			if r.Old != "" {
				c.old = t[3]
				c.oldBase = c.base
			}
			if err := r.InTurn(ctx, c.trials()); err != nil {
				return err
			}
			r.rates = append(r.rates, c)
		}
		return nil
	})
}

// MeasureCosts compares the CPU times of requests with those of their plain forms.
func (r *Report) MeasureCosts(ctx context.Context, dir string) error {
	if err := r.measureCost(ctx, dir, r.Method, "", "get", "get-ttl"); err != nil {
		return err
	}
	// A keyed PUT costs more as a partition stores more results, and those of ten minutes do not fit into a run.
	// So these clusters have a sixteenth of the partitions, keys and memtable space: each write stands for 16.
	model := r.Method
	model.Keys = max(1, r.Keys/16)
	model.agingWrites = r.Keys
	return r.measureCost(ctx, dir, model, ",partitions=16,--memtable-size=2400KiB", "put", "put-keyed")
}

func (r *Report) measureCost(ctx context.Context, dir string, m Method, options, plainName, specialName string) error {
	builds := []Build{{"Holdfast", r.Build + options}, {"control", r.Build + options}, {"Holdfast", r.Build + options}}
	if r.Old != "" {
		builds = append(builds, Build{r.OldName, r.Old + options}, Build{r.OldName, r.Old + options})
	}
	return WithBuilds(filepath.Join(dir, specialName), WithoutScrub(builds), func(systems []*System) error {
		plain := Trials(workloads[plainName], systems...)
		special := Trials(workloads[specialName], systems...)
		c := comparison{base: plain[0], twin: plain[0], control: plain[1], build: special[2]}
		if r.Old != "" {
			c.oldBase = plain[3]
			c.old = special[4]
		}
		r.costs = append(r.costs, c)
		return m.Together(ctx, c.trials())
	})
}

func trialsOf(comparisons []comparison) (all []*Trial) {
	for _, c := range comparisons {
		all = append(all, c.trials()...)
	}
	return all
}

func (c *comparison) row(title string, measure func(sample) float64) []string {
	row := []string{title, "**" + c.build.over(c.base, measure).String() + "**"}
	if c.old != nil {
		row = append(row, c.old.over(c.oldBase, measure).String())
	}
	return append(row, c.control.over(c.twin, measure).String())
}

// peakMemory returns the most memory that a system had during the comparisons of rates.
func (r *Report) peakMemory(s *System) (peak int64) {
	for _, t := range trialsOf(r.rates) {
		if t.System == s {
			peak = max(peak, t.memory)
		}
	}
	return peak
}

// summary returns the plot and the ratios in Markdown.
func (r *Report) summary() string {
	first := r.rates[0]
	peak := r.peakMemory(first.build.System)
	header := []string{"", "Holdfast"}
	memory := []string{"memory of the cluster under load", fmt.Sprintf("**%d MiB**", peak>>20)}
	if first.old != nil {
		header = append(header, r.OldName)
		memory = append(memory, fmt.Sprintf("%d MiB", r.peakMemory(first.old.System)>>20))
	}
	rows := results.Table{append(header, "control")}
	for _, c := range r.rates {
		rows = append(rows, c.row(c.build.Workload.Title+": rate, times "+c.base.System.Name, sample.rate))
	}
	for _, c := range r.costs {
		rows = append(rows, c.row(c.build.Workload.Title+": CPU, times a plain "+c.base.Workload.Title, sample.cpuEach))
	}
	rows = append(rows, append(memory, fmt.Sprintf("%.2f", float64(r.peakMemory(first.control.System))/float64(peak))))
	return fmt.Sprintf("![Operations a second of Holdfast, etcd and Valkey; the table has the ratios](%s)\n\n%s\n"+
		"± is the 95 %% confidence interval from %d rounds. The control is the ratio between two identical clusters: its distance from 1 is noise.\n%s",
		plotName, rows, r.Rounds, Warnings(trialsOf(slices.Concat(r.rates, r.costs))))
}

// Markdown returns the summary, and the figures of each trial.
func (r *Report) Markdown() string {
	rows := results.Table{{"workload", "system", "rate", "p50", "p99", "CPU", "flushed keys", "memory"}}
	for _, t := range trialsOf(r.rates) {
		rows = append(rows, []string{t.Workload.Title, t.System.Name, t.rateText(), t.latencyText(50),
			t.latencyText(99), t.cpuText(), t.each(t.counters.flushedKeys), t.memoryText()})
	}
	text := fmt.Sprintf("%s\n%s\n\nOne system at a time:\n\n%s\nAll clusters of a table at the same time:\n", r.summary(), r.Machine, rows)
	for _, c := range r.costs {
		text += "\n" + CostTable(c.trials())
	}
	return text
}

const plotName = "benchmarks.svg"

// Save writes the results and the plot into a directory.
func (r *Report) Save(dir string) error {
	if err := os.MkdirAll(dir, 0o755); err != nil {
		return err
	}
	if err := os.WriteFile(filepath.Join(dir, "benchmarks.md"), []byte(r.Markdown()), 0o644); err != nil {
		return err
	}
	return os.WriteFile(filepath.Join(dir, plotName), []byte(r.plot()), 0o644)
}

// Publish replaces the results in the benchmarks page of the repository at root.
func (r *Report) Publish(root string) error {
	if err := results.Publish(filepath.Join(root, "docs/reference/benchmarks.md"), "make bench", r.Markdown()); err != nil {
		return err
	}
	return os.WriteFile(filepath.Join(root, "docs/reference", plotName), []byte(r.plot()), 0o644)
}
