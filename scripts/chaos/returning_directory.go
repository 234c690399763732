package main

import (
	"context"
	"errors"
	"fmt"
	"os"
	"strings"
	"time"

	"github.com/holdfast-io/holdfast/partition/mapjson"
	"github.com/holdfast-io/holdfast/scripts/internal/cluster"
	"github.com/holdfast-io/holdfast/transport/wait"
)

// returnDirectories replaces a coordinator twice. After the first time its initial directory returns, and
// after the second time the second of its three directories.
func (n *nemesis) returnDirectories(ctx context.Context, kind string) error {
	for round := 1; round <= 2; round++ {
		if err := n.returnDirectory(ctx, kind, round); err != nil {
			return err
		}
	}
	return nil
}

// returnDirectory commits a change without one coordinator. Then only this coordinator runs, and a second
// one on its replaced directory. The two must elect no leader: neither has the change.
func (n *nemesis) returnDirectory(ctx context.Context, kind string, round int) error {
	replaced := n.cluster.Coordinators[0]
	behind := n.cluster.Coordinators[1]
	current := n.cluster.Coordinators[2]
	old := replaced.Data + ".old"
	replacement := replaced.Data + ".new"
	defer n.record(kind, fmt.Sprintf("%s is replaced, and its directory number %d returns", replaced.Name, round))()
	if err := n.replaceKeepingDirectory(ctx, replaced, old); err != nil {
		return err
	}
	throttle := int64(16+round) << 20
	if err := errors.Join(behind.Kill(), n.sendUntilApplied(cluster.Throttle(throttle))); err != nil {
		return err
	}
	if err := errors.Join(current.Kill(), replaced.Kill(), os.Rename(replaced.Data, replacement),
		os.Rename(old, replaced.Data), behind.Start(), replaced.Start()); err != nil {
		return err
	}
	if err := n.checkNoLeader(ctx, behind, replaced); err != nil {
		return err
	}
	if err := current.Start(); err != nil {
		return err
	}
	select {
	case <-replaced.Exited():
	case <-ctx.Done():
		return ctx.Err()
	case <-time.After(time.Minute):
	}
	if log := replaced.LogTail(5); replaced.Running() || !strings.Contains(log, "was replaced") {
		return violation("%s did not exit with the error that its directory was replaced:\n%s", replaced.Name, log)
	}
	if err := errors.Join(replaced.Wipe(), os.Rename(replacement, replaced.Data), replaced.Start()); err != nil {
		return err
	}
	return await(ctx, n.cluster, "the leader has the change", func(ctx context.Context) error {
		leader, err := n.awaitLeader(ctx)
		if err != nil {
			return err
		}
		var moves mapjson.Moves
		if err = leader.Get(ctx, "/v1/moves", &moves); err == nil && moves.Rebalance.Throttle != throttle {
			err = fmt.Errorf("the throttle is %d, want %d", moves.Rebalance.Throttle, throttle)
		}
		return err
	})
}

// replaceKeepingDirectory gives a coordinator an empty directory, and moves its present one to old.
func (n *nemesis) replaceKeepingDirectory(ctx context.Context, m *cluster.Member, old string) error {
	if err := errors.Join(m.Kill(), os.Rename(m.Data, old)); err != nil {
		return err
	}
	if err := n.startReplacement(m); err != nil {
		return err
	}
	return n.awaitFollowers(ctx)
}

// awaitFollowers waits until all coordinators have caught up with a leader.
func (n *nemesis) awaitFollowers(ctx context.Context) error {
	return await(ctx, n.cluster, "all coordinators follow the leader", func(ctx context.Context) error {
		for _, m := range n.cluster.Coordinators {
			var view mapjson.Cluster
			if err := m.Get(ctx, "/v1/cluster", &view); err != nil {
				return err
			}
			for _, c := range view.Coordinators {
				if view.Leader == "" || (c.State != "leader" && c.State != "follower") {
					return fmt.Errorf("%s says that %s is %s, and the leader is %q", m.Name, c.ID, c.State, view.Leader)
				}
			}
		}
		return nil
	})
}

// checkNoLeader returns a violation if a coordinator leads within the time of several elections. That time
// begins when all members respond.
func (n *nemesis) checkNoLeader(ctx context.Context, members ...*cluster.Member) error {
	for _, m := range members {
		if err := await(ctx, n.cluster, m.Name+" runs", func(ctx context.Context) error { return m.Get(ctx, "/metrics", nil) }); err != nil {
			return err
		}
	}
	for end := time.Now().Add(6 * time.Second); time.Now().Before(end) && wait.Sleep(ctx, 100*time.Millisecond); {
		if leader := n.cluster.Leader(ctx, nil); leader != nil {
			return violation("%s leads with the vote of a replaced directory", leader.Name)
		}
	}
	return ctx.Err()
}
