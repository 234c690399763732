package main

import (
	"context"
	"fmt"

	"github.com/holdfast-io/holdfast/coordinator/datadir"
	"github.com/holdfast-io/holdfast/dataplane/storage"
	"github.com/holdfast-io/holdfast/partition"
)

type forkCommand struct {
	ClusterID string      `name:"cluster-id" required:"" env:"-" placeholder:"ID" help:"ID of the new cluster, such as staging-1. Give the same on every machine. No other cluster may have it."`
	Dirs      []directory `arg:"" name:"dir" help:"Copied data directories of nodes, which must not run. The coordinators' directories are not needed."`
	outputFlags
}

// Run gives the directories the new cluster ID. It asks no server.
func (c *forkCommand) Run(_ context.Context, t *terminal) error {
	if !partition.NodeID(c.ClusterID).IsValid() {
		return usageError(fmt.Errorf("--cluster-id %q: want 1 to %d letters, digits, '.', '_' and '-'", c.ClusterID, partition.MaxNameSize))
	}
	var dirs []string
	for _, dir := range c.Dirs {
		if err := datadir.CheckUser(string(dir), datadir.Node); err != nil {
			return err
		}
		dirs = append(dirs, string(dir))
	}
	s, err := storage.Fork(c.ClusterID, dirs)
	if err != nil {
		return err
	}
	return c.printResult(t, map[string]any{"cluster_id": c.ClusterID, "settings": s}, fmt.Sprintf(`Forked %s into cluster %s. When all nodes are forked:
  1. Start new coordinators with empty directories and
     --cluster-id %[2]s --partitions %d --replication-factor %d --min-in-sync %d
  2. Start the nodes.
  3. Run holdfast recover-map, with --server at a new coordinator.`, plural(len(dirs), "node", "nodes"), c.ClusterID, s.Partitions, s.ReplicationFactor, s.MinInSync))
}
