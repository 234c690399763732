// Package bench contains what the measuring tools share: it fills a cluster, reads its CPU time, and describes the
// machine. Package speed compares several systems.
package bench

import (
	"context"
	"fmt"
	"os"
	"path/filepath"
	"regexp"
	"runtime"
	"slices"
	"strings"
	"time"

	"github.com/holdfast-io/holdfast/scripts/internal/cluster"
	"github.com/holdfast-io/holdfast/transport/wait"
)

// Machine names the CPUs of this machine.
func Machine() string {
	model := runtime.GOARCH
	info, _ := os.ReadFile("/proc/cpuinfo") // not every system names its model there
	if found := regexp.MustCompile(`model name\s*: (.+)`).FindSubmatch(info); found != nil {
		model = strings.NewReplacer("(R)", "", "(TM)", "", " Processor", "").Replace(string(found[1]))
	}
	return fmt.Sprintf("%d cores (%s)", runtime.NumCPU(), model)
}

// SyncTime returns the median time of a synced write of 4 KiB, or 0 after an error.
func SyncTime(dir string) time.Duration {
	f, err := os.Create(filepath.Join(dir, "fsync"))
	if err != nil {
		return 0
	}
	defer os.Remove(f.Name())
	defer f.Close()
	took := make([]time.Duration, 21)
	for i := range took {
		start := time.Now()
		if _, err := f.Write(make([]byte, 4096)); err != nil || f.Sync() != nil {
			return 0
		}
		took[i] = time.Since(start)
	}
	slices.Sort(took)
	return took[len(took)/2].Round(time.Microsecond)
}

// ClusterFlags are the flags of the commands that start a cluster.
type ClusterFlags struct {
	Dir       string `help:"Directory for data and logs, which are kept there. Default: a temporary directory."`
	NodeFlags string `help:"More flags for the nodes, separated by spaces."`
}

// Options returns the options of a cluster with a number of nodes.
func (f *ClusterFlags) Options(nodes int) cluster.Options {
	return cluster.Options{Dir: f.Dir, Nodes: nodes, NodeFlags: strings.Fields(f.NodeFlags)}
}

// WaitFlushed waits until no node has flushed values for the quiet time. It asks rarely, because the responses
// take CPU time.
func WaitFlushed(ctx context.Context, c *cluster.Cluster, quiet time.Duration) error {
	for last := -1.0; ; {
		flushes, err := SumMetric(ctx, c, "holdfast_storage_flushes_total")
		if err != nil || flushes == last {
			return err
		}
		last = flushes
		if !wait.Sleep(ctx, quiet) {
			return fmt.Errorf("wait for the end of flushes: %w", ctx.Err())
		}
	}
}

// SumMetric returns the sum of a metric over all nodes.
func SumMetric(ctx context.Context, c *cluster.Cluster, name string) (sum float64, err error) {
	for _, n := range c.Nodes {
		metrics, err := n.Metrics(ctx)
		if err != nil {
			return 0, err
		}
		sum += metrics.Sum(name)
	}
	return sum, nil
}
