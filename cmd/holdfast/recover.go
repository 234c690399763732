package main

import (
	"context"
	"errors"
	"fmt"
	"strconv"
	"strings"

	"github.com/holdfast-io/holdfast/coordinator"
	"github.com/holdfast-io/holdfast/partition"
	"github.com/holdfast-io/holdfast/partition/mapjson"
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
	AllLost   bool   `required:"" xor:"which" env:"-" help:"Recover all partitions that have no primary, or that wait for another replica after a restart."`
	Node      string `env:"-" placeholder:"ID" computed:"the node with the best replica" help:"Node whose replica becomes the primary."`
	Yes       bool   `env:"-" help:"Do not ask for confirmation."`
}

// Run promotes the best replica left, after showing the possible loss of data.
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
	fmt.Fprintln(t.err, tornTransactionsText)
	if !c.Yes {
		if err := t.confirm(ctx); err != nil {
			return err
		}
	}
	return c.recover(ctx, t, "/v1/unsafe-recover", confirmed(&preview))
}

// tornTransactionsText follows the previews of an unsafe recovery.
const tornTransactionsText = "If writes are lost, half of a transaction across partitions may remain, also in healthy partitions."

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

// confirmed returns the request that applies a preview. The epoch makes the coordinators reject it if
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

// recoverAll promotes the best replica left of every partition without a live primary, after showing the
// possible loss of data. It skips partitions whose recovery the coordinators reject.
func (c *unsafeRecoverCommand) recoverAll(ctx context.Context, t *terminal) error {
	previews, rejected, err := c.previewAll(ctx, t)
	if err != nil {
		return err
	}
	if len(previews) > 0 && !c.Yes {
		if err := t.confirm(ctx); err != nil {
			return err
		}
	}
	if len(previews) == 0 && !rejected && !c.JSON {
		_, err := fmt.Fprintln(t.out, "Every partition has a live primary.")
		return err
	}
	done := make([]coordinator.PartitionRecovery, len(previews))
	for i := range previews {
		if err := c.flagsFor(previews[i].Partition).apply(ctx, "/v1/unsafe-recover", confirmed(&previews[i]), &done[i]); err != nil {
			return fmt.Errorf("stopped after %s: %w", plural(i, "partition", "partitions"), err)
		}
	}
	if err := c.printResult(t, done, "Recovered "+plural(len(done), "partition", "partitions")+"."); err != nil {
		return err
	}
	if rejected {
		return exitError{errors.New("some partitions still have no live primary, for the reasons above"), exitPrecondition}
	}
	return nil
}

// previewAll returns the previews for all partitions without a live primary or with only an unverified replica,
// and prints them. rejected says that the coordinators reject the recovery of some of them.
func (c *unsafeRecoverCommand) previewAll(ctx context.Context, t *terminal) (previews []coordinator.PartitionRecovery, rejected bool, err error) {
	var all mapjson.Partitions
	if err := c.getFromCoordinators(ctx, "/v1/partitions", &all); err != nil {
		return nil, false, err
	}
	var nodes mapjson.Nodes
	if err := c.getFromCoordinators(ctx, "/v1/nodes", &nodes); err != nil {
		return nil, false, err
	}
	isLive := map[partition.NodeID]bool{}
	isUnverified := map[partition.ID]bool{}
	for _, n := range nodes.Nodes {
		isLive[n.ID] = n.State == "live"
		for _, id := range n.UnverifiedReplicas {
			isUnverified[id] = true
		}
	}
	losses := newPartitionGroups()
	rejections := newPartitionGroups()
	for _, p := range all.Partitions {
		if isLive[p.Primary] && !isUnverified[p.ID] { // the last replica stays primary when its node dies
			continue
		}
		var preview coordinator.PartitionRecovery
		err := c.flagsFor(p.ID).preview(ctx, "/v1/unsafe-recover", recoveryRequest{Partition: p.ID, Node: partition.NodeID(c.Node)}, &preview)
		switch {
		case exitCodeOf(err) == exitPrecondition:
			rejections.add(strings.TrimPrefix(err.Error(), fmt.Sprintf("unsafe-recover %v: ", p.ID)), p.ID)
		case err != nil:
			return nil, false, err
		case preview.Node == p.Primary && !isLive[p.Primary]:
			rejections.add(fmt.Sprintf("the only replica is on %s, which is not live: start it, or give it up with holdfast remove %[1]s --lost", p.Primary), p.ID)
		default:
			previews = append(previews, preview)
			losses.add(previewText(&preview), p.ID)
		}
	}
	losses.print(t, "")
	if len(previews) > 0 {
		fmt.Fprintln(t.err, tornTransactionsText)
	}
	rejections.print(t, "rejected: ")
	return previews, len(rejections.texts) > 0, nil
}

// flagsFor returns the flags for one partition of several, with an operation ID of its own.
func (c *unsafeRecoverCommand) flagsFor(id partition.ID) adminFlags {
	return c.forPart(strconv.Itoa(int(id)))
}

// partitionGroups collects the partitions for which the same text is printed.
type partitionGroups struct {
	texts      []string
	partitions map[string][]partition.ID
}

func newPartitionGroups() *partitionGroups {
	return &partitionGroups{partitions: map[string][]partition.ID{}}
}

func (g *partitionGroups) add(text string, id partition.ID) {
	if g.partitions[text] == nil {
		g.texts = append(g.texts, text)
	}
	g.partitions[text] = append(g.partitions[text], id)
}

func (g *partitionGroups) print(t *terminal, prefix string) {
	for _, text := range g.texts {
		fmt.Fprintf(t.err, "%s: %s%s\n", partitionList(g.partitions[text]), prefix, text)
	}
}
