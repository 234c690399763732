package cluster

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"time"

	"github.com/holdfast-io/holdfast/partition"
	"github.com/holdfast-io/holdfast/partition/mapjson"
	"github.com/holdfast-io/holdfast/transport/wait"
)

// Wait calls check until check returns nil. Wait fails when ctx is done, and when a process has
// exited by itself.
func (c *Cluster) Wait(ctx context.Context, what string, check func(context.Context) error) error {
	ctx, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)
	return wait.Until(ctx, what, func(ctx context.Context) error {
		err := check(ctx)
		if crash := c.UnexpectedExit(); err != nil && crash != nil {
			cancel(crash)
		}
		return err
	})
}

// UnexpectedExit returns an error with the last log lines of a process that exited by
// itself, or nil.
func (c *Cluster) UnexpectedExit() error {
	for _, m := range c.Members() {
		if m.exitedByItself() && !m.ExitedAsExpected() {
			return fmt.Errorf("%s exited by itself with exit code %d:\n%s", m.Name, m.ExitCode(), m.LogTail(30))
		}
	}
	return nil
}

// responsive returns the members that can respond: they run and are not paused.
func responsive(members []*Member) []*Member {
	return slices.DeleteFunc(slices.Clone(members), func(m *Member) bool { return !m.Running() || m.Paused() })
}

// Get reads a path from the first member that responds with 200.
func (c *Cluster) Get(ctx context.Context, path string, into any) error {
	var errs []error
	for _, m := range responsive(c.Members()) {
		err := m.Get(ctx, path, into)
		if err == nil {
			return nil
		}
		errs = append(errs, err)
	}
	return errors.Join(append(errs, fmt.Errorf("no member serves GET %s", path))...)
}

// Partitions returns the partition map.
func (c *Cluster) Partitions(ctx context.Context) (p mapjson.Partitions, err error) {
	err = c.Get(ctx, "/v1/partitions", &p)
	return p, err
}

// Leader returns the coordinator that leads, or nil. It ignores the member given as except.
func (c *Cluster) Leader(ctx context.Context, except *Member) *Member {
	for _, m := range responsive(c.Coordinators) {
		metrics, err := m.Metrics(ctx)
		if err == nil && m != except && metrics.Sum("holdfast_coordinator_leading") == 1 {
			return m
		}
	}
	return nil
}

// BackupWorker returns the node that writes the change files or, in a standby, the one that applies them.
func (c *Cluster) BackupWorker(ctx context.Context) (*Member, error) {
	type worker struct{ Node string }
	var status struct {
		Backups struct{ Continuous worker }
		Standby worker
	}
	if err := c.Get(ctx, "/v1/status", &status); err != nil {
		return nil, err
	}

	m := c.Member(cmp.Or(status.Standby.Node, status.Backups.Continuous.Node))
	if m == nil {
		return nil, errors.New("the status names no node that writes or applies change files")
	}
	return m, nil
}

// WaitReady waits until every running node is ready.
func (c *Cluster) WaitReady(ctx context.Context) error {
	return c.Wait(ctx, "all nodes are ready", func(ctx context.Context) error {
		for _, m := range responsive(c.Nodes) {
			if err := m.Get(ctx, "/readyz", nil); err != nil {
				return err
			}
		}
		return nil
	})
}

// WaitFullyReplicated waits until every running node is ready and FullyReplicated
// returns nil.
func (c *Cluster) WaitFullyReplicated(ctx context.Context) error {
	if err := c.WaitReady(ctx); err != nil {
		return err
	}
	return c.Wait(ctx, "all replicas are in sync", c.FullyReplicated)
}

// FullyReplicated returns an error that names a partition without a primary or with too
// few replicas in sync. It returns nil if there is none.
func (c *Cluster) FullyReplicated(ctx context.Context) error {
	p, err := c.Partitions(ctx)
	if err != nil {
		return err
	}
	if len(p.Partitions) == 0 {
		return errors.New("partitions are not placed yet")
	}
	for _, one := range p.Partitions {
		if one.Primary == "" || len(one.Replicas) < min(c.replicationFactor(), len(c.Nodes)) {
			return fmt.Errorf("%s: primary %q, in sync %v, learners %v", one.ID, one.Primary, one.Replicas, one.Learners)
		}
	}
	return nil
}

// ReplicasPerNode counts the replicas in sync of each node that has any.
func (c *Cluster) ReplicasPerNode(ctx context.Context) (map[partition.NodeID]int, error) {
	p, err := c.Partitions(ctx)
	counts := map[partition.NodeID]int{}
	for _, one := range p.Partitions {
		for _, node := range one.Replicas {
			counts[node]++
		}
	}
	return counts, err
}

// WaitBalanced waits until all replicas are in sync, and the coordinators have spread the primaries.
func (c *Cluster) WaitBalanced(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(ctx, 10*time.Minute)
	defer cancel()
	return c.Wait(ctx, "the cluster is balanced", func(ctx context.Context) error {
		all, err := c.Partitions(ctx)
		primaries := map[string]int{}
		for _, p := range all.Partitions {
			primaries[string(p.Primary)]++
		}
		for _, m := range c.Nodes {
			if err == nil && primaries[m.Name] < len(all.Partitions)/len(c.Nodes) {
				err = fmt.Errorf("primaries on each node: %v", primaries)
			}
		}
		return errors.Join(err, c.FullyReplicated(ctx), c.Balanced(ctx, len(c.Nodes)))
	})
}

// Balanced returns nil if exactly that many nodes have replicas, their numbers of replicas
// differ by at most one, and no move is under way or planned.
func (c *Cluster) Balanced(ctx context.Context, nodes int) error {
	counts, err := c.ReplicasPerNode(ctx)
	if err != nil {
		return err
	}
	numbers := slices.Collect(maps.Values(counts))
	if len(numbers) != nodes || slices.Max(numbers)-slices.Min(numbers) > 1 {
		return fmt.Errorf("replicas on each node: %v", counts)
	}
	for _, m := range responsive(c.Coordinators) {
		var plan mapjson.Plan
		if err = m.Get(ctx, "/v1/plan", &plan); err != nil {
			continue
		}
		if left := plan.InProgress + len(plan.Moves); left > 0 {
			return fmt.Errorf("%d moves are under way or planned", left)
		}
		return nil
	}
	return errors.Join(errors.New("no coordinator returns a plan"), err)
}
