package ycsb

import (
	"cmp"
	"fmt"
	"math"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"github.com/dustin/go-humanize"

	"github.com/holdfast-io/holdfast/scripts/internal/results"
)

const plotName = "ycsb.svg"

// Report has the results of the workloads for one or two builds.
type Report struct {
	Dataset *Dataset
	Nodes   int
	Host    string // a sentence about the builds and the real machine

	rows []row
}

// row has the results of a workload, in the order of Dataset.Builds.
type row struct {
	Workload
	results []*Result
}

// Add adds a result. The results of the build under test must come first.
func (r *Report) Add(w Workload, result *Result) {
	i, found := slices.BinarySearchFunc(r.rows, w, func(a row, b Workload) int {
		return cmp.Or(cmp.Compare(len(a.Name), len(b.Name)), cmp.Compare(a.Name, b.Name), cmp.Compare(a.distribution, b.distribution))
	})
	if !found {
		r.rows = slices.Insert(r.rows, i, row{Workload: w})
	}
	r.rows[i].results = append(r.rows[i].results, result)
}

func count(n float64) string       { return humanize.Comma(int64(math.Round(n))) }
func percent(share float64) string { return fmt.Sprintf("%.0f %%", 100*share) }

func milliseconds(ms float64) string {
	if ms < 10 {
		return fmt.Sprintf("%.1f ms", ms)
	}
	return count(ms) + " ms"
}

func (r *Result) rate() float64 { return r.Load.Rate() }

func (r *Result) cachedP99() float64 { return r.Cached.All.Milliseconds(99) }

func (r *Result) perOperation(ios int64) string {
	return fmt.Sprintf("%.2f", float64(ios)/float64(r.Load.Operations()))
}

// Markdown returns the table and its notes.
func (r *Report) Markdown() string {
	table := results.Table{{"workload", "rate", "p99", "reads", "writes", "failed"}}
	var notes strings.Builder
	for _, row := range r.rows {
		for i, result := range row.results {
			build := r.Dataset.Builds()[i].Name
			name := row.String()
			if i > 0 {
				name += ", " + build
			}
			table = append(table, []string{
				name, count(result.rate()) + "/s", milliseconds(result.Load.All.Milliseconds(99)),
				result.perOperation(result.Disk.Reads), result.perOperation(result.Disk.Writes), count(float64(result.Failed())),
			})
			if result.MapChanges > 0 {
				fmt.Fprintf(&notes, "- **Warning:** %s: the map changed %d times.\n", name, result.MapChanges)
			}
			if row.Name == churn.Name {
				fmt.Fprintf(&notes,
					"- %s: expiry was %.1f s behind at the end of TTL. Expired keys not yet deleted: %d.\n",
					build, float64(result.overdue)/churnRate, result.overdue)
			}
		}
	}
	return fmt.Sprintf("![Rate, use of the disk and p99 of a cached key for each workload](%s)\n\n%s\n%s- %s\n",
		plotName, table, &notes, r.Host)
}

// Save writes the table and the plot into a directory.
func (r *Report) Save(dir string) error {
	if err := os.MkdirAll(dir, 0o755); err != nil {
		return err
	}
	if err := os.WriteFile(filepath.Join(dir, "benchmarks.md"), []byte(r.Markdown()), 0o644); err != nil {
		return err
	}
	return os.WriteFile(filepath.Join(dir, plotName), []byte(r.plot()), 0o644)
}

// Publish replaces the table and the plot of the benchmarks page in a directory.
func (r *Report) Publish(dir string) error {
	if err := results.Publish(filepath.Join(dir, "benchmarks.md"), "make measure WHAT=ycsb", r.Markdown()); err != nil {
		return err
	}
	return os.WriteFile(filepath.Join(dir, plotName), []byte(r.plot()), 0o644)
}
