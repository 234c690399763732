package main

import (
	"context"
	"fmt"
	"runtime"
	"slices"
	"strings"
	"time"

	"github.com/holdfast-io/holdfast/scripts/internal/cluster"
	"github.com/holdfast-io/holdfast/scripts/internal/ycsb"
)

// ycsbCommand measures the YCSB workloads on rented machines.
type ycsbCommand struct {
	Workloads []string      `default:"A,B,C,D,E,F,U,TTL" enum:"A,B,C,D,E,F,U,TTL" help:"A to F of YCSB, U: only updates, TTL: steady inserts that expire."`
	Duration  time.Duration `default:"8s" help:"How long each workload is measured."`
	Nodes     int           `default:"1" enum:"1,2,3" help:"Nodes, each with a copy of all keys."`
	Out       string        `default:"bin/ycsb" help:"Directory for the results and the plot."`
	Publish   bool          `help:"Also replace the results in docs/reference."`
	ycsb.Dataset
}

// Run measures one build after the other, and prints and saves the results.
func (y *ycsbCommand) Run(ctx context.Context) error {
	report := &ycsb.Report{Dataset: &y.Dataset, Nodes: y.Nodes}
	var versions []string
	for _, build := range y.Builds() {
		err := y.Dataset.Run(ctx, build, y.Nodes, func(c *cluster.Cluster) error {
			version, err := versionOf(ctx, c.Options.Binary)
			if err != nil {
				return err
			}
			versions = append(versions, version)
			return y.measure(ctx, build, y.NewRunner(c), report)
		})
		if err != nil {
			return fmt.Errorf("%s: %w", build.Name, err)
		}
	}
	report.Host = fmt.Sprintf("Measured with %s, for %v each. Servers, disks and clients share %d cores.",
		strings.Join(versions, " and "), y.Duration, runtime.NumCPU())
	fmt.Printf("\n%s\nThe results and the plot are in %s\n", report.Markdown(), y.Out)
	if err := report.Save(y.Out); err != nil || !y.Publish {
		return err
	}
	return report.Publish("docs/reference")
}

func (y *ycsbCommand) measure(ctx context.Context, build ycsb.Build, runner *ycsb.Runner, report *ycsb.Report) error {
	for _, w := range ycsb.Workloads {
		if !slices.Contains(y.Workloads, w.Name) {
			continue
		}
		result, err := runner.Measure(ctx, w, y.Duration)
		if err != nil {
			return fmt.Errorf("%s: %w", w, err)
		}
		fmt.Printf("%-12s %-13s %6.0f/s   %s\n", build.Name, w, result.Load.Rate(), result)
		report.Add(w, result)
	}
	return nil
}
