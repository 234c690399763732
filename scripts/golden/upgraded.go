package main

import (
	"archive/zip"
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"strings"
	"time"

	"github.com/holdfast-io/holdfast/partition"
	"github.com/holdfast-io/holdfast/scripts/internal/cli"
	"github.com/holdfast-io/holdfast/scripts/internal/cluster"
)

// A build rejects the directories of releases before the previous one. But an upgrade converts nothing, so a cluster
// that has gone through each release still has old Raft entries and old files. testdata/upgraded contains the
// directories of each old archive after such upgrades, and they must give the responses of the original.

func upgradedPath(archive string) string {
	return filepath.Join(archives, "upgraded", filepath.Base(archive))
}

type upgradeCommand struct {
	Binary string `arg:"" type:"existingfile" help:"The binary of the previous release."`
}

// Run brings testdata/upgraded to the oldest supported cluster version.
func (c *upgradeCommand) Run(ctx context.Context) error {
	paths, err := filepath.Glob(filepath.Join(archives, "*.zip"))
	if err != nil {
		return err
	}
	for _, path := range paths {
		if err := cli.InDirectory("", false, func(dir string) error { return c.upgrade(ctx, path, dir) }); err != nil {
			return fmt.Errorf("%s: %w", path, err)
		}
	}
	return nil
}

// upgrade continues with the result of an archive's last upgrade, if there was one. It works below dir.
func (c *upgradeCommand) upgrade(ctx context.Context, path, dir string) error {
	content := filepath.Join(dir, "content")
	data := filepath.Join(content, dataDir)
	err := extract(upgradedPath(path), data)
	if errors.Is(err, fs.ErrNotExist) {
		err = extract(path, content)
	}
	if err != nil || !isTooOld(data) {
		return err
	}

	if err := withCluster(ctx, cluster.Options{Binary: c.Binary, Dir: dir, Data: data}, finishUpgrade); err != nil {
		return err
	}
	if err := os.RemoveAll(filepath.Join(data, "n1", "reserve")); err != nil { // the node creates it again
		return err
	}

	archive, err := compress(data)
	if err != nil {
		return err
	}
	return os.WriteFile(upgradedPath(path), archive, 0o644)
}

func finishUpgrade(ctx context.Context, c *cluster.Cluster) error {
	return c.Wait(ctx, "both directories have the new cluster version", func(ctx context.Context) error {
		err := c.Send(ctx, cluster.FinishUpgrade())
		if err == nil && isTooOld(c.Options.Data) {
			return partition.ErrUpgradeSkipped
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

// isTooOld reports whether the coordinator or the node has recorded a cluster version that this build does not serve.
func isTooOld(data string) bool {
	for _, file := range []string{"c1/member.json", "n1/store.json"} {
		var mark partition.ClusterVersionMark
		if readJSON(filepath.Join(data, file), &mark) == nil && mark.ClusterVersion.CheckSupported() != nil {
			return true
		}
	}
	return false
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
