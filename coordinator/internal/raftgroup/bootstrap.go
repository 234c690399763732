package raftgroup

import (
	"errors"
	"fmt"
	"io/fs"
	"net"
	"os"
	"path/filepath"
	"strings"

	"github.com/holdfast-io/holdfast/coordinator/datadir"
	"github.com/holdfast-io/holdfast/partition"
	"github.com/holdfast-io/holdfast/transport"
	"github.com/holdfast-io/holdfast/transport/shellword"
)

// permitFile is an empty file that permits a data directory to bootstrap a group. Unlike a flag, it is lost
// with the disk. It is not a field of member.json, because an operator may create it while the coordinator runs.
const permitFile = datadir.PermitFile

// needsPermit reports whether bootstrapping a group with these flags requires permitFile.
//
// Members on different machines protect each other, because one that still has its directory keeps the others from
// bootstrapping. Members on the same machine lose their directories together, so a majority on one machine requires
// the permit. Several members on loopback addresses are exempt, because no other machine can join them. With
// --cluster-id the permit is always required, since that cluster's own nodes then no longer prevent a bootstrap.
func needsPermit(initial map[string]string, clusterID string) bool {
	if len(initial) == 1 || clusterID != "" {
		return true
	}

	membersByHost := map[string]int{}
	for _, addr := range initial {
		if transport.IsLoopback(addr) {
			continue
		}
		host, _, _ := net.SplitHostPort(strings.ToLower(addr)) // the address was already validated
		membersByHost[host]++
		if membersByHost[host] >= partition.Majority(len(initial)) {
			return true
		}
	}
	return false
}

// PermitBootstrap creates permitFile: see coordinator.PermitBootstrap.
func PermitBootstrap(dir string) error {
	if err := permitBootstrap(dir); err != nil {
		return fmt.Errorf("bootstrap %s: %w", dir, err)
	}
	return nil
}

func permitBootstrap(dir string) error {
	hasGroup, err := belongsToGroup(dir)
	if err != nil {
		return err
	}
	if hasGroup {
		return errors.New("the directory already belongs to a group of coordinators: " +
			"a cluster is bootstrapped only once, in an empty directory")
	}

	if err := datadir.MakeDir(dir); err != nil {
		return err
	}
	return datadir.WriteFileAtomic(filepath.Join(dir, permitFile), nil)
}

// belongsToGroup reports whether member.json names a group, or Raft has files in the directory.
func belongsToGroup(dir string) (bool, error) {
	record, err := readRecord(dir)
	if errors.Is(err, fs.ErrNotExist) {
		return findRaftFile(dir) != "", nil
	}
	if err != nil {
		return false, err
	}
	return record.hasGroup() || findRaftFile(dir) != "", nil
}

// lacksPermit reports whether permitFile is required to bootstrap a group, but is missing.
func (d *directory) lacksPermit() bool {
	if !needsPermit(d.config.InitialCluster, d.config.ClusterID) {
		return false
	}
	_, err := os.Stat(filepath.Join(d.config.DataDir, permitFile))
	return err != nil // a permit that cannot be seen does not count
}

// removePermit removes permitFile, if it exists. A coordinator calls it as soon as it knows of a group.
func (d *directory) removePermit() error {
	return d.scope.Step("remove the bootstrap permit", func() error {
		err := os.Remove(filepath.Join(d.config.DataDir, permitFile))
		if errors.Is(err, fs.ErrNotExist) {
			return nil
		}
		if err != nil {
			return err
		}
		return datadir.SyncDir(d.config.DataDir)
	})
}

// errNoPermit tells an operator what to do about a coordinator that lacks permitFile. The safe option comes first.
func (d *directory) errNoPermit() error {
	id := d.config.ID
	purpose := "to create a new, empty cluster"
	if d.config.ClusterID != "" {
		purpose = "if all coordinators of the cluster are lost"
	}

	return fmt.Errorf("coordinator %[1]s has an empty data directory, and waits for an operator. "+
		"If its cluster has other coordinators, put the directory back, or run %[2]s, with --server at one of them. "+
		"Only %[3]s, run once on the machine of %[1]s: holdfast coordinators bootstrap --data-dir %[4]s",
		id, replaceCommand(id, d.config.AdvertisePeerAddr), purpose, shellword.Quote(d.config.DataDir))
}
