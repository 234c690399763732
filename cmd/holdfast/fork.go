package main

import (
	"context"
	"errors"
	"fmt"

	"github.com/holdfast-io/holdfast/coordinator/datadir"
	"github.com/holdfast-io/holdfast/dataplane/storage"
	"github.com/holdfast-io/holdfast/partition"
)

type forkCommand struct {
	ClusterID string      `name:"cluster-id" required:"" env:"-" placeholder:"ID" help:"ID of the new cluster, such as staging-1. Give the same on every machine. No other cluster may have it."`
	Dirs      []directory `arg:"" name:"dir" help:"Copied data directories of nodes, which must not run. The coordinators' directories are not needed."`
	JSON      bool        `help:"Print JSON."`
}

// Run gives the directories the new cluster ID. It asks no server.
func (c *forkCommand) Run(_ context.Context, t *terminal) error {
	if c.ClusterID == "" {
		return usageError(errors.New("--cluster-id is empty: give a name such as staging-1"))
	}
	var dirs []string
	for _, dir := range c.Dirs {
		if err := datadir.CheckUser(string(dir), datadir.Node); err != nil {
			return err
		}
		dirs = append(dirs, string(dir))
	}
	nodes, err := storage.Fork(c.ClusterID, dirs)
	if err != nil {
		return err
	}
	if c.JSON {
		return printJSON(t.out, struct {
			ClusterID string             `json:"cluster_id"`
			Nodes     []partition.NodeID `json:"nodes"`
		}{c.ClusterID, nodes})
	}
	_, err = fmt.Fprintf(t.out, `Forked %[2]s into cluster %[1]s. When all nodes are forked:
  1. Start new coordinators, with empty directories, the original's settings, and --cluster-id %[1]s
  2. Start the nodes.
  3. Run: holdfast recover-map
`, c.ClusterID, plural(len(nodes), "node", "nodes"))
	return err
}
