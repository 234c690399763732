package main

import (
	"context"
	"errors"
	"fmt"
	"strconv"
	"strings"

	"github.com/holdfast-io/holdfast/coordinator/ops/adminjson"
	"github.com/holdfast-io/holdfast/dataplane/admin"
	"github.com/holdfast-io/holdfast/partition"
)

type recoverPartitionCommand struct {
	adminFlags
	Partition     string `arg:"" optional:"" help:"The partition: 5 or partition-5."`
	All           bool   `env:"-" help:"Recover all partitions that have no live primary, or that wait for another replica after a restart."`
	Node          string `env:"-" placeholder:"ID" computed:"the node with the best replica" help:"Node whose replica becomes the primary."`
	AllowDataLoss bool   `env:"-" help:"Promote the best remaining replica even if it may lack acknowledged writes. Shows what may be lost and asks for confirmation."`
	Yes           bool   `env:"-" help:"With --allow-data-loss: do not ask for confirmation."`
}

// tornTransactionsText is the warning that follows the preview of an unsafe recovery.
const tornTransactionsText = "If writes are lost, half of a transaction across partitions may remain, " +
	"even in healthy partitions."

// Run brings one waiting partition, or all of them, back into service. A partition is waiting if it has no live
// primary, or if its primary has restarted and needs another replica. A recovery is called unsafe if it may lose
// acknowledged writes, which requires --allow-data-loss.
func (c *recoverPartitionCommand) Run(ctx context.Context, t *terminal, cluster *admin.Client) error {
	hasPartition := c.Partition != ""
	switch {
	case c.All == hasPartition: // both or neither; an unset shell variable must not mean all partitions
		return usageErrorf("give either a partition or --all")
	case c.All && c.AllowDataLoss:
		return c.recoverAllUnsafely(ctx, t, cluster)
	case c.All:
		return c.recoverAll(ctx, t, cluster)
	}

	id, err := partition.ParseID(c.Partition)
	if err != nil {
		return usageError(err)
	}
	if c.AllowDataLoss {
		return c.recoverOneUnsafely(ctx, t, cluster, id)
	}
	return c.recoverOne(ctx, t, cluster, id)
}

// forPartition returns the client for recovering one of several partitions, under its own operation ID.
func (c *recoverPartitionCommand) forPartition(cluster *admin.Client, id partition.ID) *admin.Client {
	return c.forStep(cluster, strconv.Itoa(int(id)))
}

// recoverOne promotes a replica that holds every acknowledged write.
func (c *recoverPartitionCommand) recoverOne(
	ctx context.Context, t *terminal, cluster *admin.Client, id partition.ID,
) error {
	promoted, err := cluster.RecoverPartition(ctx, id, partition.NodeID(c.Node))
	if err != nil {
		return err
	}
	result, err := c.acceptLog(ctx, cluster, promoted)
	if err != nil {
		return err
	}
	return c.printRecovery(t, result)
}

// recoverAll recovers every waiting partition, skipping those whose recovery the coordinators reject.
func (c *recoverPartitionCommand) recoverAll(ctx context.Context, t *terminal, cluster *admin.Client) error {
	promotions, reasons, err := c.promoteAll(ctx, cluster)
	if err != nil {
		return err
	}
	rejections, err := remainingRejections(ctx, cluster, reasons)
	if err != nil {
		return err
	}
	rejections.print(t, "rejected: ")

	results := make([]*adminjson.PartitionRecovery, len(promotions)) // nil would appear as null in JSON
	for i, promoted := range promotions {
		if results[i], err = c.acceptLog(ctx, cluster, promoted); err != nil {
			return err
		}
	}
	return c.printRecoveries(t, results, !rejections.isEmpty())
}

// promoteAll tries to promote a replica of every waiting partition. It returns the promotions that have succeeded, and
// the coordinators' reasons for rejecting the others.
func (c *recoverPartitionCommand) promoteAll(
	ctx context.Context, cluster *admin.Client,
) (promotions []*adminjson.PartitionRecovery, reasons map[partition.ID]string, err error) {
	waiting, err := cluster.WaitingPartitions(ctx)
	if err != nil {
		return nil, nil, err
	}

	reasons = map[partition.ID]string{}
	for _, p := range waiting {
		promoted, err := c.forPartition(cluster, p.ID).RecoverPartition(ctx, p.ID, partition.NodeID(c.Node))
		switch {
		case errors.Is(err, admin.ErrRejected):
			// Without the partition's name, equal reasons can be printed together.
			reasons[p.ID] = strings.TrimPrefix(err.Error(), fmt.Sprintf("recover %v: ", p.ID))
		case err != nil:
			count := plural(len(promotions), "partition", "partitions")
			return nil, nil, fmt.Errorf("stopped after %s: %w", count, err)
		default:
			promotions = append(promotions, promoted)
		}
	}
	return promotions, reasons, nil
}

// remainingRejections groups the rejected partitions by their reasons, except for those that have recovered on their
// own in the meantime.
func remainingRejections(
	ctx context.Context, cluster *admin.Client, reasons map[partition.ID]string,
) (*partitionGroups, error) {
	waiting, err := cluster.WaitingPartitions(ctx)
	if err != nil {
		return nil, err
	}

	rejections := newPartitionGroups()
	for _, p := range waiting {
		if reason, isRejected := reasons[p.ID]; isRejected {
			rejections.add(reason, p.ID)
		}
	}
	return rejections, nil
}

// acceptLog completes a recovery and returns its final result. If the promoted replica's node had crashed, the replica
// is now waiting to compare its log with the former primary's, and a second request ends that wait.
func (c *recoverPartitionCommand) acceptLog(
	ctx context.Context, cluster *admin.Client, promoted *adminjson.PartitionRecovery,
) (*adminjson.PartitionRecovery, error) {
	if !promoted.Unverified {
		return promoted, nil
	}
	step := fmt.Sprintf("%d-log", promoted.Partition)
	return c.forStep(cluster, step).RecoverPartition(ctx, promoted.Partition, promoted.Node)
}

// recoverOneUnsafely shows the possible data loss, and then promotes the best remaining replica.
func (c *recoverPartitionCommand) recoverOneUnsafely(
	ctx context.Context, t *terminal, cluster *admin.Client, id partition.ID,
) error {
	preview, err := cluster.PreviewUnsafeRecovery(ctx, id, partition.NodeID(c.Node))
	if err != nil {
		return err
	}
	if preview.Done { // an earlier command with this operation ID was applied
		return c.printRecovery(t, preview)
	}

	fmt.Fprintf(t.err, "%v: %s.\n", preview.Partition, previewText(preview))
	fmt.Fprintln(t.err, tornTransactionsText)
	if !c.Yes {
		if err := t.confirm(ctx); err != nil {
			return err
		}
	}

	result, err := cluster.RecoverUnsafely(ctx, preview)
	if err != nil {
		return err
	}
	return c.printRecovery(t, result)
}

// recoverAllUnsafely is like recoverOneUnsafely for every waiting partition, with a single confirmation. It skips
// partitions whose recovery the coordinators reject.
func (c *recoverPartitionCommand) recoverAllUnsafely(ctx context.Context, t *terminal, cluster *admin.Client) error {
	previews, rejections, err := c.previewAll(ctx, cluster)
	if err != nil {
		return err
	}

	printPossibleLosses(t, previews)
	rejections.print(t, "rejected: ")
	if len(previews) > 0 && !c.Yes {
		if err := t.confirm(ctx); err != nil {
			return err
		}
	}

	results := make([]*adminjson.PartitionRecovery, len(previews))
	for i, preview := range previews {
		if results[i], err = c.forPartition(cluster, preview.Partition).RecoverUnsafely(ctx, preview); err != nil {
			return fmt.Errorf("stopped after %s: %w", plural(i, "partition", "partitions"), err)
		}
	}
	return c.printRecoveries(t, results, !rejections.isEmpty())
}

// previewAll returns the previews of an unsafe recovery for all waiting partitions, and the reasons why some of them
// cannot be recovered.
func (c *recoverPartitionCommand) previewAll(
	ctx context.Context, cluster *admin.Client,
) (previews []*adminjson.PartitionRecovery, rejections *partitionGroups, err error) {
	waiting, err := cluster.WaitingPartitions(ctx)
	if err != nil {
		return nil, nil, err
	}

	rejections = newPartitionGroups()
	for _, p := range waiting {
		preview, err := c.forPartition(cluster, p.ID).PreviewUnsafeRecovery(ctx, p.ID, partition.NodeID(c.Node))
		switch {
		case errors.Is(err, admin.ErrRejected):
			// Without the partition's name, equal reasons can be printed together.
			reason := strings.TrimPrefix(err.Error(), fmt.Sprintf("recover %v with data loss: ", p.ID))
			rejections.add(reason, p.ID)
		case err != nil:
			return nil, nil, err
		case preview.Node == p.AbsentPrimary:
			// Promoting the absent primary again would leave the partition unavailable.
			reason := fmt.Sprintf("the only replica is on %s, which is not live: "+
				"start it, or give it up with holdfast remove %[1]s --lost", p.AbsentPrimary)
			rejections.add(reason, p.ID)
		default:
			previews = append(previews, preview)
		}
	}
	return previews, rejections, nil
}

// printPossibleLosses warns of the data that the previewed recoveries may lose.
func printPossibleLosses(t *terminal, previews []*adminjson.PartitionRecovery) {
	if len(previews) == 0 {
		return
	}

	losses := newPartitionGroups()
	for _, preview := range previews {
		losses.add(previewText(preview), preview.Partition)
	}
	losses.print(t, "")
	fmt.Fprintln(t.err, tornTransactionsText)
}

// previewText describes what an unsafe recovery would do to a partition.
func previewText(p *adminjson.PartitionRecovery) string {
	return fmt.Sprintf("the replica on %s would become the primary. Possible data loss: %s", p.Node, p.MayLose)
}

func (c *recoverPartitionCommand) printRecovery(t *terminal, result *adminjson.PartitionRecovery) error {
	text := fmt.Sprintf("%v: %s is the primary, in epoch %d", result.Partition, result.Node, result.Epoch)
	return c.printResult(t, result, text)
}

// printRecoveries prints the results for several partitions. It returns an error if any recovery was rejected.
func (c *recoverPartitionCommand) printRecoveries(
	t *terminal, results []*adminjson.PartitionRecovery, anyRejected bool,
) error {
	if len(results) == 0 && !anyRejected {
		return c.printResult(t, results, "Every partition has a live primary.")
	}

	if err := c.printResult(t, results, "Recovered "+plural(len(results), "partition", "partitions")+"."); err != nil {
		return err
	}
	if anyRejected {
		return exitErrorf(exitPrecondition, "some partitions still have no live primary, for the reasons above")
	}
	return nil
}

// partitionGroups groups partitions by their message, so that each message is printed only once.
type partitionGroups struct {
	texts      []string // the messages, in the order of their first appearance
	partitions map[string][]partition.ID
}

func newPartitionGroups() *partitionGroups {
	return &partitionGroups{partitions: map[string][]partition.ID{}}
}

func (g *partitionGroups) isEmpty() bool { return len(g.texts) == 0 }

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
