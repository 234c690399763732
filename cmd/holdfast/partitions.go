package main

import (
	"cmp"
	"context"
	"fmt"

	"github.com/holdfast-io/holdfast/dataplane/client"
	"github.com/holdfast-io/holdfast/partition"
)

type partitionsCommand struct {
	serverFlags
	Partition string `placeholder:"N" help:"List only this partition: 5 or partition-5."`
}

// Run lists the partitions.
func (c *partitionsCommand) Run(ctx context.Context, t *terminal, server *client.Client) error {
	only := partition.ID(0)
	if c.Partition != "" {
		id, err := partition.ParseID(c.Partition)
		if err != nil {
			return usageError(fmt.Errorf("--partition: %w", err))
		}
		only = id
	}
	answer, err := server.Partitions(ctx)
	if err != nil {
		return dataError(err)
	}
	if c.Partition != "" {
		if int(only) >= len(answer.Partitions) {
			return exitError{fmt.Errorf("%v does not exist: the cluster has %d partitions, numbered from 0", only, len(answer.Partitions)), exitFailure}
		}
		answer.Partitions = answer.Partitions[only : only+1]
	}
	rows := table{{"PARTITION", "EPOCH", "PRIMARY", "IN SYNC", "LEARNERS", "ELIGIBLE"}}
	for _, p := range answer.Partitions {
		rows.add(p.ID, p.Epoch, p.Primary, nodeList(p.Replicas), nodeList(p.Learners), nodeList(p.Eligible))
	}
	return c.printTable(t, answer, rows)
}

type locateCommand struct {
	serverFlags
	Key string `arg:"" help:"The key."`
}

// Run shows the partition of a key.
func (c *locateCommand) Run(ctx context.Context, t *terminal, server *client.Client) error {
	l, err := server.Locate(ctx, c.Key)
	if err != nil {
		return dataError(err)
	}
	return c.printResult(t, l, fmt.Sprintf("%q is in %v: primary %s, in sync %s, epoch %d", c.Key, l.Partition, cmp.Or(l.Primary, "none"), nodeList(l.Replicas), l.Epoch))
}
