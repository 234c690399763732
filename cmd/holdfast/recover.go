package main

import (
	"context"
	"fmt"

	"github.com/holdfast-io/holdfast/coordinator"
	"github.com/holdfast-io/holdfast/partition"
)

type recoverCommand struct {
	adminFlags
	Partition string `required:"" env:"-" placeholder:"N" help:"The partition: 5 or partition-5."`
	Node      string `env:"-" placeholder:"ID" computed:"the node with the best replica" help:"Node whose replica becomes the primary."`
}

// Run promotes an eligible replica.
func (c *recoverCommand) Run(ctx context.Context, t *terminal) error {
	request, err := newRecoveryRequest(c.Partition, c.Node)
	if err != nil {
		return err
	}
	return c.recover(ctx, t, "/v1/recover", request)
}

type unsafeRecoverCommand struct {
	adminFlags
	Partition string `required:"" xor:"which" env:"-" placeholder:"N" help:"The partition: 5 or partition-5."`
	AllLost   bool   `required:"" xor:"which" env:"-" help:"Recover all partitions that have no primary."`
	Node      string `env:"-" placeholder:"ID" computed:"the node with the best replica" help:"Node whose replica becomes the primary."`
	Yes       bool   `env:"-" help:"Do not ask for confirmation."`
}

// Run promotes the best replica left, after it showed the possible loss of data.
func (c *unsafeRecoverCommand) Run(ctx context.Context, t *terminal) error {
	if c.AllLost {
		return c.recoverAll(ctx, t)
	}
	request, err := newRecoveryRequest(c.Partition, c.Node)
	if err != nil {
		return err
	}
	var preview coordinator.PartitionRecovery
	if err := c.preview(ctx, "/v1/unsafe-recover", request, &preview); err != nil {
		return err
	}
	if preview.Done { // an earlier command with this operation ID was applied
		return c.printRecovery(t, preview)
	}
	fmt.Fprintf(t.err, "%v: %s.\n", preview.Partition, previewText(&preview))
	if !c.Yes {
		if err := t.confirm(ctx); err != nil {
			return err
		}
	}
	return c.recover(ctx, t, "/v1/unsafe-recover", confirmed(&preview))
}

// previewText says what an unsafe recovery would do to a partition.
func previewText(p *coordinator.PartitionRecovery) string {
	return fmt.Sprintf("the replica on %s would become the primary. Possible data loss: %s", p.Node, p.MayLose)
}

// recoveryRequest is the body of the requests for recover and unsafe-recover.
type recoveryRequest struct {
	Partition partition.ID     `json:"partition"`
	Node      partition.NodeID `json:"node,omitempty"`
	Epoch     partition.Epoch  `json:"epoch,omitempty"` // the epoch in the preview
	Confirm   bool             `json:"confirm,omitempty"`
}

func newRecoveryRequest(id, node string) (recoveryRequest, error) {
	p, err := partition.ParseID(id)
	if err != nil {
		return recoveryRequest{}, usageError(fmt.Errorf("--partition: %w", err))
	}
	return recoveryRequest{Partition: p, Node: partition.NodeID(node)}, nil
}

// confirmed returns the request that applies a preview. The epoch makes the coordinators refuse it if
// the partition has changed since.
func confirmed(p *coordinator.PartitionRecovery) recoveryRequest {
	return recoveryRequest{Partition: p.Partition, Node: p.Node, Epoch: p.Epoch, Confirm: true}
}

// recover promotes a replica, and prints the result.
func (f adminFlags) recover(ctx context.Context, t *terminal, path string, request recoveryRequest) error {
	var done coordinator.PartitionRecovery
	if err := f.apply(ctx, path, request, &done); err != nil {
		return err
	}
	return f.printRecovery(t, done)
}

func (f adminFlags) printRecovery(t *terminal, done coordinator.PartitionRecovery) error {
	return f.printResult(t, done, fmt.Sprintf("%v: %s is the primary, in epoch %d", done.Partition, done.Node, done.Epoch))
}
