package main

import (
	"archive/zip"
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"time"

	"github.com/holdfast-io/holdfast/partition"
	"github.com/holdfast-io/holdfast/partition/mapjson"
	"github.com/holdfast-io/holdfast/scripts/internal/cluster"
)

// A build rejects the directories of 0.2.0 and 0.3.0. But an upgrade converts nothing, so a cluster that has gone
// through 0.4.0 still has their Raft entries and files. testdata/upgraded contains the directories of these two
// archives after that upgrade, and they must give the responses of the original.

// oldestOpened is the cluster version of 0.4.0, whose directories every later release must open. It does not follow
// partition.OldestSupportedClusterVersion, so that the check fails if that constant is raised.
const oldestOpened = 4

func upgradedPath(archive string) string {
	return filepath.Join(archives, "upgraded", filepath.Base(archive))
}

// finishUpgrade raises the cluster version of the directories to the highest one that the binary knows.
func finishUpgrade(ctx context.Context, c *cluster.Cluster) error {
	return c.Wait(ctx, "both directories have the new cluster version", func(ctx context.Context) error {
		var described mapjson.Cluster
		err := errors.Join(c.Send(ctx, cluster.FinishUpgrade()), c.Coordinators[0].Get(ctx, "/v1/cluster", &described))
		want := max(described.ClusterVersion, partition.LatestClusterVersion)
		if got := storedVersion(c.Options.Data); err == nil && got < want {
			return fmt.Errorf("a directory has cluster version %d, want %d", got, want)
		}
		return err
	})
}

// extract replaces a directory with the content of an archive.
func extract(path, dir string) error {
	r, err := zip.OpenReader(path)
	if err != nil {
		return err
	}
	return errors.Join(os.RemoveAll(dir), os.CopyFS(dir, r), r.Close())
}

// storedVersion returns the lower of the cluster versions that the coordinator and the node have recorded. It returns
// zero if either has none.
func storedVersion(data string) partition.ClusterVersion {
	var coordinator, node partition.ClusterVersionMark
	_ = readJSON(filepath.Join(data, "c1", "member.json"), &coordinator) // an error leaves zero
	_ = readJSON(filepath.Join(data, "n1", "store.json"), &node)
	return min(coordinator.ClusterVersion, node.ClusterVersion)
}

// checkRejection checks that both servers exit, name the way to upgrade, and leave their directories unchanged.
func checkRejection(ctx context.Context, o cluster.Options) (err error) {
	if o.Dir, err = os.MkdirTemp(o.Dir, "rejected-"); err != nil {
		return err
	}
	c, err := newCluster(o)
	if err != nil {
		return err
	}
	defer c.Close()

	ctx, cancel := context.WithTimeout(ctx, time.Minute)
	defer cancel()
	release := partition.OldestSupportedClusterVersion.Mark().Release
	for _, m := range c.Members() {
		before, err := m.HashData()
		if err := errors.Join(err, m.Start()); err != nil {
			return err
		}
		select {
		case <-m.Exited():
		case <-ctx.Done():
			return fmt.Errorf("%s runs on a directory that is too old: %w", m.Name, ctx.Err())
		}

		log := m.LogTail(1)
		if m.ExitCode() <= 0 || !strings.Contains(log, release) || !strings.Contains(log, "holdfast upgrade finish") {
			return fmt.Errorf("%s exits with code %d and %q, want the steps of an upgrade to %s", m.Name, m.ExitCode(), log, release)
		}
		if after, err := m.HashData(); err != nil || after != before {
			return errors.Join(fmt.Errorf("%s has changed the directory that it rejects", m.Name), err)
		}
	}
	return nil
}
