// Package speed compares the speed of builds, workloads and stores, on a machine whose own speed varies.
// Each result is a ratio with its confidence interval. scripts/bench/measure and scripts/bench/compare use the package.
// docs/reference/benchmarks.md explains the method.
package speed

import (
	"context"
	"errors"
	"fmt"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"strconv"
	"strings"
	"time"

	"github.com/holdfast-io/holdfast/scripts/internal/bench"
	"github.com/holdfast-io/holdfast/scripts/internal/cluster"
	"github.com/holdfast-io/holdfast/scripts/internal/load"
	"github.com/holdfast-io/holdfast/transport/wait"
)

// System is a running store.
type System struct {
	Name      string
	Processes []*cluster.Process
	// SlotsAddr serves CLUSTER SLOTS.
	SlotsAddr string
	// NewCall, if set, replaces HTTP and the Redis protocol. Its call runs the workload on the keys that next returns.
	NewCall func(w Workload, connection int, next func() string, value []byte) load.Call
	// BesideWrites, if set, runs during all writes, until its context is done.
	BesideWrites func(context.Context) error

	cluster *cluster.Cluster // nil if the system is not Holdfast
	filled  Workload         // the writes that prepared the data; zero: the system is empty
}

// NewSystem returns the system of a cluster with the options of ParseBuild.
func NewSystem(name string, c *cluster.Cluster) *System {
	return &System{Name: name, Processes: c.Processes(), SlotsAddr: c.Nodes[0].RedisClusterAddr, cluster: c}
}

// buildHelp says how a flag names a build.
const buildHelp = "the path of a binary, and after commas any of: partitions=N, secure, VARIABLE=VALUE, --node-flag=VALUE"

// LongRedisTimeout is a flag of each build, so that a busy host fails no command.
const LongRedisTimeout = "--redis-timeout=20s"

// ParseBuild returns the options of a cluster. It has one coordinator: no request uses the coordinators, and their
// heartbeats would dilute the differences between builds.
func ParseBuild(build string) (o cluster.Options, err error) {
	parts := strings.Split(build, ",")
	o = cluster.Options{Coordinators: 1, Redis: true, NodeFlags: []string{LongRedisTimeout}}
	if o.Binary, err = exec.LookPath(parts[0]); err != nil {
		return o, fmt.Errorf("build %q: %w", build, err)
	}
	var variables []string
	for _, part := range parts[1:] {
		name, value, hasValue := strings.Cut(part, "=")
		number, _ := strconv.Atoi(value)
		switch {
		case strings.HasPrefix(name, "--"):
			o.NodeFlags = append(o.NodeFlags, part)
		case part == "secure":
			o.Secure = true
		case name == "partitions" && number > 0:
			o.Partitions = number
		case hasValue && name == strings.ToUpper(name):
			variables = append(variables, part)
		default:
			return o, fmt.Errorf("build %q: invalid option %q; want %s", build, part, buildHelp)
		}
	}
	o.Place = func(string) (string, []string, error) { return "127.0.0.1", append([]string{"env"}, variables...), nil }
	return o, nil
}

// Build is a cluster of Holdfast to start. buildHelp describes Spec.
type Build struct{ Name, Spec string }

// WithoutScrub nearly stops the scrub of builds that will share the CPUs, unless a build sets its rate. The cost of
// the scrub depends on time, not on requests, so it would count once for each cluster.
func WithoutScrub(builds []Build) (changed []Build) {
	for _, b := range builds {
		if !strings.Contains(b.Spec, ",--scrub-rate=") {
			b.Spec += ",--scrub-rate=1KiB"
		}
		changed = append(changed, b)
	}
	return changed
}

// WithBuilds runs three nodes of each build while use runs.
func WithBuilds(dir string, builds []Build, use func([]*System) error) error {
	var systems []*System
	for i, b := range builds {
		o, err := ParseBuild(b.Spec)
		if err != nil {
			return err
		}
		o.Dir = filepath.Join(dir, strconv.Itoa(i+1))
		c, err := cluster.New(o)
		if err != nil {
			return err
		}
		defer c.Close()
		defer func() { c.Kill()() }() // handovers would only take time
		if err := c.Start(); err != nil {
			return err
		}
		systems = append(systems, NewSystem(b.Name, c))
	}
	return use(systems)
}

func (s *System) dial(ctx context.Context, network, address string) (net.Conn, error) {
	if s.cluster != nil && s.cluster.Options.Secure {
		return s.cluster.Client.DialHTTP(ctx, network, address)
	}
	return new(net.Dialer).DialContext(ctx, network, address)
}

// repeat makes the calls of a workload.
func (s *System) repeat(ctx context.Context, w Workload, p load.Pace, calls []load.Call) (round *load.Round, err error) {
	if w.IsRead || s.BesideWrites == nil {
		return load.Repeat(ctx, p, calls)
	}
	err = bench.Beside(ctx, s.BesideWrites, func(ctx context.Context) (err error) {
		round, err = load.Repeat(ctx, p, calls)
		return err
	})
	return round, err
}

// waitInSync waits until Holdfast has all replicas in sync, and returns the sum of the partitions' epochs.
func (s *System) waitInSync(ctx context.Context) (epochs uint64, err error) {
	if s.cluster == nil {
		return 0, nil
	}
	ctx, cancel := context.WithTimeout(ctx, 2*time.Minute)
	defer cancel()
	if err := s.cluster.WaitFullyReplicated(ctx); err != nil {
		return 0, err
	}
	all, err := s.cluster.Partitions(ctx)
	for _, p := range all.Partitions {
		epochs += uint64(p.Epoch)
	}
	return epochs, err
}

// counters are sums over the nodes of Holdfast.
type counters struct{ allocations, messages, commits, flushedKeys float64 }

// addCounters adds the current values, multiplied by a sign.
func (s *System) addCounters(ctx context.Context, to *counters, sign float64) error {
	if s.cluster == nil {
		return nil
	}
	for _, n := range s.cluster.Nodes {
		m, err := n.Metrics(ctx)
		if err != nil {
			return err
		}
		to.allocations += sign * m.Sum("go_memstats_mallocs_total")
		to.messages += sign * m.Sum("holdfast_replication_messages_total", "direction", "out")
		to.commits += sign * m.Sum("holdfast_storage_wal_commits_total")
		to.flushedKeys += sign * m.Sum("holdfast_storage_flushed_keys_total")
	}
	return nil
}

// flushQuiet is longer than the flusher's pause after the flush of a small file.
const flushQuiet = 200 * time.Millisecond

// finishFlushes waits until Holdfast has no flush due. It returns the CPU time of the processes at the
// start of the first interval without a flush.
func (s *System) finishFlushes(ctx context.Context) (cpu time.Duration, err error) {
	for last := int64(-1); ; {
		now, err := bench.CPUTime(s.Processes)
		if err != nil || s.cluster == nil {
			return now, err
		}
		latest, err := s.latestFlush()
		if err != nil || latest == last {
			return cpu, err
		}
		last = latest
		cpu = now
		if !wait.Sleep(ctx, flushQuiet) {
			return 0, ctx.Err()
		}
	}
}

// latestFlush returns the Unix nanoseconds of the last change of a partition file. A request for the metrics would
// add to the CPU time and the allocations of the nodes.
func (s *System) latestFlush() (latest int64, err error) {
	for _, n := range s.cluster.Nodes {
		files, err := os.ReadDir(filepath.Join(n.Data, "partitions"))
		if err != nil {
			return 0, err
		}
		for _, file := range files {
			if info, err := file.Info(); err == nil { // a compaction may have renamed the file
				latest = max(latest, info.ModTime().UnixNano())
			}
		}
	}
	return latest, nil
}

// warmPageCache reads Holdfast's partition files. Some hosts evict the pages of a cluster while it waits for its turn.
// Its secondaries would then forward reads for much longer than the warm-up lasts.
func (s *System) warmPageCache() error {
	if s.cluster == nil {
		return nil
	}

	for _, n := range s.cluster.Nodes {
		dir := filepath.Join(n.Data, "partitions")
		files, err := os.ReadDir(dir)
		if err != nil {
			return err
		}
		for _, file := range files {
			_, err := os.ReadFile(filepath.Join(dir, file.Name()))
			if err != nil && !errors.Is(err, os.ErrNotExist) { // a compaction may have renamed the file
				return err
			}
		}
	}
	return nil
}
