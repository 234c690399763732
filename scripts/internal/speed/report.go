package speed

import (
	"context"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"github.com/holdfast-io/holdfast/scripts/internal/results"
)

// Report has the results of make bench.
type Report struct {
	Method
	Build, Old string // the builds, as buildHelp describes them; Old may be empty
	OldName    string
	Machine    string // a sentence about the machine
	Versions   string // a sentence about the versions of the stores

	rates, costs []comparison
}

// comparison is a row of a table, which divides build by base. The control repeats a trial in an identical cluster:
// build in a comparison of rates, and base in one of costs. old may be nil.
type comparison struct {
	title                     string
	build, base, control, old *Trial
}

func (c *comparison) trials() []*Trial {
	return slices.DeleteFunc([]*Trial{c.build, c.base, c.control, c.old}, func(t *Trial) bool { return t == nil })
}

// MeasureRates compares the rates of Holdfast with those of the other stores.
func (r *Report) MeasureRates(ctx context.Context, dir string, etcd, valkey *System) error {
	builds := []Build{{"Holdfast", r.Build}, {"control", r.Build}}
	if r.Old != "" {
		builds = append(builds, Build{r.OldName, r.Old})
	}
	return WithBuilds(dir, builds, func(systems []*System) error {
		for _, name := range []string{
			"put", "get", "put-direct", "get-direct", "txn-local", "txn-get-local", "txn-local-direct", "list", "txn", "txn-get",
			"set", "redis-get", "set-16-cluster", "redis-get-16-cluster", "set-16", "redis-get-16",
		} {
			other := etcd
			if workloads[name].Pipeline > 0 {
				other = valkey
			}
			t := Trials(workloads[name], append([]*System{other}, systems...)...)
			c := comparison{title: workloads[name].Title, base: t[0], build: t[1], control: t[2]}
			if r.Old != "" {
				c.old = t[3]
			}
			if err := r.InTurn(ctx, c.trials()); err != nil {
				return err
			}
			r.rates = append(r.rates, c)
		}
		return nil
	})
}

// MeasureCosts compares the CPU time of a request with and without an option.
func (r *Report) MeasureCosts(ctx context.Context, dir string) error {
	// A keyed PUT costs more as a partition stores more results, and those of ten minutes do not fit into a run.
	// So its clusters have a sixteenth of the partitions, keys and memtable space: each write stands for 16.
	model := r.Method
	model.Keys = max(1, r.Keys/16)
	model.agingWrites = r.Keys
	small := r.Build + ",partitions=16,--memtable-size=2400KiB"

	type variant struct{ build, workload string }
	for _, option := range []struct {
		title         string
		method        Method
		without, with variant
	}{
		{
			"Pipelined SET with 32 partitions instead of 256", r.Method,
			variant{r.Build, "set-16-cluster"}, variant{r.Build + ",partitions=32", "set-16-cluster"},
		},
		{"GET with TLS and RBAC", r.Method, variant{r.Build, "get"}, variant{r.Build + ",secure", "get"}},
		{"GET of a key with a TTL", r.Method, variant{r.Build, "get"}, variant{r.Build, "get-ttl"}},
		{"PUT with an `Idempotency-Key`", model, variant{small, "put"}, variant{small, "put-keyed"}},
	} {
		builds := []Build{{"without the option", option.without.build}, {"control", option.without.build}, {"with the option", option.with.build}}
		err := WithBuilds(filepath.Join(dir, option.with.workload), WithoutScrub(builds), func(systems []*System) error {
			t := Trials(workloads[option.without.workload], systems...)
			t[2].Workload = workloads[option.with.workload]
			r.costs = append(r.costs, comparison{title: option.title, base: t[0], control: t[1], build: t[2]})
			return option.method.Together(ctx, t)
		})
		if err != nil {
			return err
		}
	}
	return nil
}

func trialsOf(comparisons []comparison) (all []*Trial) {
	for _, c := range comparisons {
		all = append(all, c.trials()...)
	}
	return all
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

// headlines returns the rates that the README shows. They include those in which Holdfast loses to each store.
func (r *Report) headlines() []comparison {
	var shown []comparison
	for _, name := range []string{"put", "put-direct", "get", "list", "txn", "set", "redis-get"} {
		isNamed := func(c comparison) bool { return c.title == workloads[name].Title }
		if i := slices.IndexFunc(r.rates, isNamed); i >= 0 {
			shown = append(shown, r.rates[i])
		}
	}
	return shown
}

// summary returns a table of rates, and the machine and the versions that produced them.
func (r *Report) summary(rates []comparison) string {
	rows := results.Table{{"", "Holdfast", "etcd", "Valkey"}}
	for _, c := range rates {
		row := []string{c.title, c.build.rateText(), "", ""}
		row[slices.Index(rows[0], c.base.System.Name)] = c.base.rateText()
		rows = append(rows, row)
	}
	return fmt.Sprintf("%s\n%s\n%s\n", rows, r.Machine, r.Versions)
}

// details returns the latency, the CPU time and the memory of each store.
func (r *Report) details() string {
	rows := results.Table{{"request", "store", "p50", "p99", "CPU"}}
	var memory []string
	for _, c := range r.rates {
		title := c.title
		for _, t := range []*Trial{c.build, c.base} {
			rows = append(rows, []string{title, t.System.Name, t.latencyText(50), t.latencyText(99), t.cpuText()})
			title = ""
			if peak := fmt.Sprintf("%s %d MiB", t.System.Name, r.peakMemory(t.System)>>20); !slices.Contains(memory, peak) {
				memory = append(memory, peak)
			}
		}
	}
	return fmt.Sprintf("%s\nPeak memory of each cluster, without the page cache: %s.\n", rows, strings.Join(memory, ", "))
}

// controls divides the figures of the build by those of its control, and of the older build.
func (r *Report) controls() string {
	rows := results.Table{{"request", "rate ÷ control", "CPU ÷ control"}}
	if r.Old != "" {
		rows[0] = append(rows[0], "rate ÷ "+r.OldName, "CPU ÷ "+r.OldName)
	}
	for _, c := range r.rates {
		row := []string{c.title}
		for _, t := range []*Trial{c.control, c.old} {
			if t != nil {
				row = append(row, c.build.over(t, sample.rate).String(), c.build.over(t, sample.cpuEach).String())
			}
		}
		rows = append(rows, append(row, make([]string, len(rows[0])-len(row))...)) // the library has no older build
	}
	return fmt.Sprintf("%s\n± is the 95 %% confidence interval from %d rounds of %v.\n", rows, r.Rounds, r.Duration)
}

const plotName = "benchmarks.svg"

// section is the text between two comments of the benchmarks page.
type section struct{ name, text string }

// sections returns the tables of the parts that were measured.
func (r *Report) sections() (all []section) {
	if r.rates != nil {
		first := fmt.Sprintf("%s%s\n![The same rates as bars, with the ratios between the stores](%s)\n",
			r.summary(r.rates), Warnings(trialsOf(r.rates)), plotName)
		all = []section{
			{"make bench", first},
			{"make bench, details", r.details()},
			{"make bench, controls", r.controls()},
		}
	}

	if r.costs != nil {
		rows := results.Table{{"request and option", "CPU, relative", "control"}}
		for _, c := range r.costs {
			rows = append(rows, []string{c.title, c.build.over(c.base, sample.cpuEach).String(), c.control.over(c.base, sample.cpuEach).String()})
		}
		text := fmt.Sprintf("%s\n%s\n%s", rows, r.Versions, Warnings(trialsOf(r.costs)))
		all = append(all, section{"make bench, costs", text})
	}
	return all
}

// Markdown returns all tables.
func (r *Report) Markdown() string {
	var texts []string
	for _, s := range r.sections() {
		texts = append(texts, s.text)
	}
	return strings.Join(texts, "\n")
}

// Save writes the results and the plot into a directory.
func (r *Report) Save(dir string) error {
	if err := os.MkdirAll(dir, 0o755); err != nil {
		return err
	}
	if err := os.WriteFile(filepath.Join(dir, "benchmarks.md"), []byte(r.Markdown()), 0o644); err != nil || r.rates == nil {
		return err
	}
	return os.WriteFile(filepath.Join(dir, plotName), []byte(r.plot()), 0o644)
}

// Publish replaces the results in the benchmarks page and the README of the repository at root.
func (r *Report) Publish(root string) error {
	for _, s := range r.sections() {
		if err := results.Publish(filepath.Join(root, results.Page), s.name, s.text); err != nil {
			return err
		}
	}
	if r.rates == nil {
		return nil
	}
	if err := results.Publish(filepath.Join(root, "README.md"), "make bench", r.summary(r.headlines())); err != nil {
		return err
	}
	return os.WriteFile(filepath.Join(root, "docs/reference", plotName), []byte(r.plot()), 0o644)
}
