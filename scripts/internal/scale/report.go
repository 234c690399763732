package scale

import (
	"errors"
	"fmt"
	"math"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"

	"github.com/dustin/go-humanize"

	"github.com/holdfast-io/holdfast/scripts/internal/bench"
	"github.com/holdfast-io/holdfast/scripts/internal/machine"
	"github.com/holdfast-io/holdfast/scripts/internal/results"
)

const (
	plotName = "scale.svg"
	// leastBusy is the part of its CPU share that a node of Holdfast uses if that share limits the rate.
	leastBusy = 0.9
	// maxModelExcess is the factor by which CPU time may plausibly raise a latency above the sum of its waits.
	maxModelExcess = 2
)

// titles names the workloads in the tables and the plot.
var titles = map[string]string{
	"get": "GET", "put": "PUT", "txn-get": "transaction of 2 GETs", "txn": "transaction of 2 PUTs",
	"txn-own": "`/v1/txn`", "txn-keyed-own": "`/v1/txn` with an `Idempotency-Key`", "multi-own": "MULTI",
	"hash-own": "MULTI with a hash", "script-own": "script", "hash-shared": "MULTI with a shared hash", "multi-50": "MULTI that sets 50 of 2,000 keys",
}

// Report has the results of make scale. A part that was not measured is nil.
type Report struct {
	Method
	Stores [2]Store // Holdfast, and the store to compare it with
	Host   string   // a sentence about the builds and the real machine

	byNodes, acrossZones, contended samples
	byClients                       map[int]samples
}

func count(n float64) string         { return humanize.Comma(int64(math.Round(n))) }
func perSecond(n float64) string     { return count(n) + "/s" }
func percent(share float64) string   { return fmt.Sprintf("%.0f %%", 100*share) }
func milliseconds(ms float64) string { return fmt.Sprintf("%.1f ms", ms) }
func times(factor float64) string    { return fmt.Sprintf("× %.2f", factor) }

func (r *Report) mostNodes() int { return r.Nodes[len(r.Nodes)-1] }

// speedups returns, for each run, the rate with a number of nodes divided by the same run's rate with the fewest.
func (r *Report) speedups(store, workload string, nodes int) []float64 {
	ratios := r.byNodes[subject{store, nodes, workload}].values((*sample).rate)
	for run, base := range r.byNodes[subject{store, r.Nodes[0], workload}] {
		ratios[run] /= base.rate()
	}
	return ratios
}

func (r *Report) speedupText(store, workload string, nodes int) string {
	if nodes == r.Nodes[0] {
		return ""
	}
	ratios := r.speedups(store, workload, nodes)
	return fmt.Sprintf("× %.1f %s", bench.Median(ratios), rangeOf(ratios))
}

// latencies returns the median latency of each run across zones, in milliseconds.
func (r *Report) latencies(store, workload string) []float64 {
	return r.acrossZones[subject{store, zones, workload}].values((*sample).p50)
}

func (r *Report) latencyText(store, workload string) string {
	latencies := r.latencies(store, workload)
	return milliseconds(bench.Median(latencies)) + " " + rangeOf(latencies)
}

func rangeOf(values []float64) string {
	return fmt.Sprintf("(%.1f–%.1f)", slices.Min(values), slices.Max(values))
}

// modelCheck compares the latency of Holdfast's PUT with the waits that the model is meant to impose. Most PUTs are
// forwarded to the primary, which syncs its WAL and then waits for the other replicas to sync theirs.
func (r *Report) modelCheck() string {
	calculated := (2*r.RoundTrip + 2*machine.Rented.Latency).Seconds() * 1000
	measured := bench.Median(r.latencies(r.Stores[0].Name, "put"))

	text := fmt.Sprintf("A forwarded PUT waits for two round trips and two disk writes, which add up to %s of the measured %s.\n",
		milliseconds(calculated), milliseconds(measured))
	if measured < calculated || measured > maxModelExcess*calculated {
		text += "\n**Warning:** the latency does not match the calculation. The host is busy, or the model is wrong.\n"
	}
	return text
}

func (r *Report) nodesTable() string {
	table := results.Table{{
		"request", "store", "nodes", "rate", fmt.Sprint("times ", r.Nodes[0], " nodes"), "lowest and highest rate",
		"share used", "most forgiven", "failed", "map changes",
	}}
	var warnings strings.Builder
	for _, workload := range []string{"put", "get"} {
		for i, store := range r.Stores {
			for _, nodes := range r.Nodes {
				s := r.byNodes[subject{store.Name, nodes, workload}]
				busy := s.median(func(one *sample) float64 { return one.cpu / r.CPU })
				forgiven := slices.Max(s.values(func(one *sample) float64 { return one.forgiven / r.CPU }))
				table = append(table, []string{
					titles[workload], store.Name, strconv.Itoa(nodes), perSecond(s.rate()), r.speedupText(store.Name, workload, nodes),
					s.spread((*sample).rate, count), percent(busy), percent(forgiven), s.failed(), s.changes(),
				})
				if i == 0 && busy < leastBusy {
					fmt.Fprintf(&warnings,
						"\n**Warning:** %s, %d nodes: the CPU share did not limit the rate. Lower `-cpu`, or raise `-connections`.\n",
						titles[workload], nodes)
				}
			}
		}
	}
	return fmt.Sprintf("Throughput, with %s of a core and %d concurrent requests for each node:\n\n%s%s", percent(r.CPU), r.Connections, table, &warnings)
}

func (r *Report) zonesTable() string {
	table := results.Table{{"request", "store", "p50", "p99", "failed", "map changes"}}
	for _, workload := range zonesWorkloads {
		for _, store := range r.Stores {
			s := r.acrossZones[subject{store.Name, zones, workload}]
			table = append(table, []string{
				titles[workload], store.Name, r.latencyText(store.Name, workload), milliseconds(s.median((*sample).p99)),
				s.failed(), s.changes(),
			})
		}
	}
	return fmt.Sprintf("Latency, with one node in each of three zones, and round trips of %s:\n\n%s\n%s",
		r.roundTripText(), table, r.modelCheck())
}

func (r *Report) roundTripText() string { return fmt.Sprintf("%g ms", r.RoundTrip.Seconds()*1000) }

func (r *Report) contentionTable() string {
	table := results.Table{{"transaction", "random counter", "shared counter", "ratio", "p50 with the shared counter", "failed"}}
	for i := 0; i < len(contentionWorkloads); i += 2 {
		own := r.contended[subject{r.Stores[0].Name, zones, contentionWorkloads[i]}]
		shared := r.contended[subject{r.Stores[0].Name, zones, contentionWorkloads[i+1]}]
		table = append(table, []string{
			titles[contentionWorkloads[i]], perSecond(own.rate()), perSecond(shared.rate()), fmt.Sprintf("**%.2f**", shared.rate()/own.rate()),
			milliseconds(shared.p50()), slices.Concat(own, shared).failed(),
		})
	}
	return table.String()
}

func (r *Report) clientsTable() string {
	table := results.Table{{"transaction", "clients", "commits", fmt.Sprintf("times %d clients", clientCounts[0]), "p50", "failed"}}
	for _, workload := range clientsWorkloads {
		key := subject{r.Stores[0].Name, zones, workload}
		for _, clients := range clientCounts {
			s := r.byClients[clients][key]
			ratio := s.rate() / r.byClients[clientCounts[0]][key].rate()
			table = append(table, []string{titles[workload], strconv.Itoa(clients), perSecond(s.rate()), times(ratio), milliseconds(s.p50()), s.failed()})
		}
	}
	return table.String()
}

func (r *Report) hasPlot() bool { return r.byNodes != nil && r.acrossZones != nil }

// section is the text between two comments of the benchmarks page.
type section struct{ command, text string }

func (r *Report) sections() (all []section) {
	footer := fmt.Sprintf("\nEach figure is the median of %d runs. %s\n", r.Runs, r.Host)
	var parts []string
	if r.hasPlot() {
		parts = append(parts, fmt.Sprintf("![%s; the tables list the figures](%s)\n", plotTitle, plotName))
	}
	if r.byNodes != nil {
		parts = append(parts, r.nodesTable())
	}
	if r.acrossZones != nil {
		parts = append(parts, r.zonesTable())
	}
	if parts != nil {
		all = append(all, section{"make scale", strings.Join(parts, "\n") + footer})
	}
	if r.contended != nil {
		all = append(all, section{"make scale, contention", r.contentionTable() + footer})
	}
	if r.byClients != nil {
		all = append(all, section{"make scale, clients", r.clientsTable() + footer})
	}
	return all
}

// Markdown returns the tables of all parts that were measured.
func (r *Report) Markdown() string {
	var texts []string
	for _, s := range r.sections() {
		texts = append(texts, s.text)
	}
	return strings.Join(texts, "\n")
}

// Save writes the tables and the plot into a directory.
func (r *Report) Save(dir string) error {
	if err := os.MkdirAll(dir, 0o755); err != nil {
		return err
	}
	if err := os.WriteFile(filepath.Join(dir, "benchmarks.md"), []byte(r.Markdown()), 0o644); err != nil || !r.hasPlot() {
		return err
	}
	return os.WriteFile(filepath.Join(dir, plotName), []byte(r.plot()), 0o644)
}

// Publish replaces the results in the README and the benchmarks page of the repository at root.
func (r *Report) Publish(root string) error {
	if (r.byNodes == nil) != (r.acrossZones == nil) {
		return errors.New("publish: the parts nodes and zones share a plot, so measure both")
	}
	for _, s := range r.sections() {
		if err := results.Publish(filepath.Join(root, "docs/reference/benchmarks.md"), s.command, s.text); err != nil {
			return err
		}
	}
	if !r.hasPlot() {
		return nil
	}
	if err := os.WriteFile(filepath.Join(root, "docs/reference", plotName), []byte(r.plot()), 0o644); err != nil {
		return err
	}
	return results.PublishRows(filepath.Join(root, "README.md"), r.summary())
}

// summary returns the rows of the README.
func (r *Report) summary() (rows [][]string) {
	ours := r.Stores[0].Name
	theirs := r.Stores[1].Name
	most := r.mostNodes()
	for _, workload := range nodesWorkloads {
		label := fmt.Sprintf("%s throughput, from %d to %d nodes", titles[workload], r.Nodes[0], most)
		rows = append(rows, []string{label, r.speedupText(ours, workload, most), r.speedupText(theirs, workload, most)})
	}
	for _, workload := range []string{"get", "put", "txn"} {
		label := "Latency of a " + titles[workload]
		rows = append(rows, []string{label, r.latencyText(ours, workload), r.latencyText(theirs, workload)})
	}
	return rows
}
