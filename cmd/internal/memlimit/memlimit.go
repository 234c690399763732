// Package memlimit keeps a process below the memory limit of its cgroup. It lowers the memory
// budgets of a data node to fit the limit, and tunes the garbage collector. The server commands
// call it before they start a server. It changes settings of the whole process, so an application that
// embeds a node need not use it.
package memlimit

import (
	"context"
	"log/slog"
	"os"
	"runtime/debug"
	"runtime/metrics"
	"strconv"
	"strings"
	"time"

	"github.com/holdfast-io/holdfast/dataplane"
	"github.com/holdfast-io/holdfast/partition"
)

// ApplyToNode lowers the memory budgets of a node until they fit the cgroup's memory limit, logs
// them, and sets the soft limit of the Go runtime. It returns an error if the budgets do not fit.
// They leave room for a cluster with that many nodes. ApplyToNode sets c.OnMap to notice a larger one.
func ApplyToNode(c *dataplane.Config, nodes int) error {
	limit := readLimit(c.Logger)
	if lacksScriptMemory(c, limit) {
		c.Redis.LacksScriptMemory = true
		c.Logger.Warn("Redis scripts disabled: the memory limit is below 512 MiB; raise it, or set --redis-script-workers 1", "cgroup_limit", mib(limit))
	}
	if err := FitBudgets(c, limit, nodes); err != nil {
		return err
	}
	attrs := []any{"cgroup_limit", "none"}
	if limit != 0 {
		attrs[1] = mib(limit)
	}
	for _, b := range budgets {
		attrs = append(attrs, strings.ReplaceAll(b.flag, "-", "_"), mib(*b.field(c)))
	}
	attrs = append(attrs, "connections", c.Limits.ConnLimits().MaxConns)
	c.Logger.Info("memory budgets", attrs...)
	setSoftLimit(softLimit(c, limit, nodes))
	c.OnMap = followClusterSize(*c, limit, nodes, setSoftLimit)
	return nil
}

// followClusterSize returns a function that counts the connections of a cluster that outgrows the planned number
// of nodes. It raises the soft limit as far as the cgroup's limit allows, and then warns: the budgets of a running
// node cannot shrink.
func followClusterSize(c dataplane.Config, limit int64, nodes int, setSoftLimit func(bytes int64)) func(*partition.Map) {
	return func(m *partition.Map) {
		if len(m.Nodes) <= nodes {
			return
		}
		nodes = len(m.Nodes)
		if limit != 0 && memoryNeeded(&c, limit, nodes) > usable(limit) {
			c.Logger.Warn("memory budgets leave no room for the connections to all nodes; restart this node with a higher --cluster-size",
				"nodes", nodes, "cgroup_limit", mib(limit))
		}
		setSoftLimit(softLimit(&c, limit, nodes))
	}
}

// ApplyToProcess sets the soft limit of the Go runtime to two thirds of the cgroup's memory limit, which leaves room
// for socket buffers. It is for processes without memory budgets, such as coordinators. It returns the cgroup's
// limit in bytes; 0 means none.
func ApplyToProcess(log *slog.Logger) (limit int64) {
	if limit = readLimit(log); limit != 0 {
		log.Info("memory limit", "cgroup_limit", mib(limit))
		setSoftLimit(limit / 3 * 2)
	}
	return limit
}

// readLimit returns the memory limit of this process's cgroup in bytes; 0 means none.
func readLimit(log *slog.Logger) int64 {
	limit, err := cgroupMemoryLimit("/")
	if err != nil {
		log.Warn("cannot read the cgroup's memory limit; continuing without one", "err", err)
	}
	return limit
}

// setSoftLimit makes the runtime collect garbage more often when the process comes near the limit.
// No allocation fails above it. GOMEMLIMIT overrides it.
func setSoftLimit(bytes int64) {
	if os.Getenv("GOMEMLIMIT") == "" {
		debug.SetMemoryLimit(bytes)
	}
}

// usable is the part of a memory limit that budgets may take. The kernel counts cached file pages
// and its own tables towards the limit, too.
func usable(limit int64) int64 { return limit / 10 * 9 }

// mib formats a number of bytes in MiB, rounded up.
func mib(bytes int64) string { return strconv.FormatInt((bytes+1<<20-1)>>20, 10) + " MiB" }

const (
	// minHeap is the size that the heap may reach before a collection, and maxGarbage limits the garbage. By
	// default the runtime leaves as much garbage as there is live memory. A node with full memtables would
	// then take twice its budgets, and one with empty memtables would run the collector all the time.
	minHeap, maxGarbage = 96 << 20, 128 << 20
	// minGOGC and maxGOGC bound GOGC, in percent of live memory.
	minGOGC, maxGOGC = 25, 400
	// tuneInterval is the time between two changes of GOGC.
	tuneInterval = time.Second
)

// TuneGC adjusts GOGC to the live memory of the process until ctx is done. The heap may then grow to
// 96 MiB, or by half of the live memory. The garbage is at most 128 MiB, or a quarter of the live memory if
// that is more. The GOGC environment variable overrides it.
func TuneGC(ctx context.Context) {
	if os.Getenv("GOGC") != "" {
		return
	}
	live := []metrics.Sample{{Name: "/gc/heap/live:bytes"}}
	tick := time.NewTicker(tuneInterval)
	defer tick.Stop()
	for current := 0; ; {
		metrics.Read(live)
		if percent := gogcFor(live[0].Value.Uint64()); percent < current-current/10 || percent > current+current/10 {
			current = percent
			debug.SetGCPercent(percent)
		}
		select {
		case <-ctx.Done():
			return
		case <-tick.C:
		}
	}
}

// gogcFor returns the allowed garbage as a percentage of the live memory.
func gogcFor(live uint64) int {
	garbage := min(max(live/2, minHeap-min(live, minHeap)), maxGarbage)
	return int(min(max(100*garbage/max(live, 1), minGOGC), maxGOGC))
}
