package main

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/holdfast-io/holdfast/coordinator"
	"github.com/holdfast-io/holdfast/partition"
	"github.com/holdfast-io/holdfast/partition/mapjson"
	"github.com/holdfast-io/holdfast/transport/wait"
)

type recoverPartitionCommand struct {
	adminFlags
	Partition     string `arg:"" optional:"" help:"The partition: 5 or partition-5."`
	All           bool   `env:"-" help:"Recover all partitions that have no live primary, or that wait for another replica after a restart."`
	Node          string `env:"-" placeholder:"ID" computed:"the node with the best replica" help:"Node whose replica becomes the primary."`
	AllowDataLoss bool   `env:"-" help:"Promote the best replica left, even if it may lack acknowledged writes. Shows what may be lost, and asks first."`
	Yes           bool   `env:"-" help:"With --allow-data-loss: do not ask for confirmation."`
}

// Run ends the wait of one partition, or of all.
func (c *recoverPartitionCommand) Run(ctx context.Context, t *terminal) error {
	switch {
	case c.All == (c.Partition != ""): // an unset shell variable must not mean all partitions
		return usageError(errors.New("give either a partition or --all"))
	case c.All && c.AllowDataLoss:
		return c.recoverAllUnsafely(ctx, t)
	case c.All:
		return c.recoverAll(ctx, t)
	}
	id, err := partition.ParseID(c.Partition)
	if err != nil {
		return usageError(err)
	}
	request := recoveryRequest{Partition: id, Node: partition.NodeID(c.Node)}
	if c.AllowDataLoss {
		return c.recoverOneUnsafely(ctx, t, request)
	}
	return c.recoverOne(ctx, t, request)
}

// recoverOne promotes a replica that has every acknowledged write.
func (c *recoverPartitionCommand) recoverOne(ctx context.Context, t *terminal, request recoveryRequest) error {
	done := make([]coordinator.PartitionRecovery, 1)
	if err := c.apply(ctx, "/v1/recover", request, &done[0]); err != nil {
		return err
	}
	if err := c.acceptPromoted(ctx, done); err != nil {
		return err
	}
	return c.printRecovery(t, done[0])
}

// recoverAll skips the partitions whose recovery the coordinators reject.
func (c *recoverPartitionCommand) recoverAll(ctx context.Context, t *terminal) error {
	waiting, err := c.waitingPartitions(ctx)
	if err != nil {
		return err
	}
	done := []coordinator.PartitionRecovery{}
	reasons := map[partition.ID]string{}
	for _, p := range waiting {
		var one coordinator.PartitionRecovery
		err := c.flagsFor(p.id).apply(ctx, "/v1/recover", recoveryRequest{Partition: p.id, Node: partition.NodeID(c.Node)}, &one)
		switch {
		case exitCodeOf(err) == exitPrecondition:
			reasons[p.id] = strings.TrimPrefix(err.Error(), fmt.Sprintf("recover %v: ", p.id))
		case err != nil:
			return fmt.Errorf("stopped after %s: %w", plural(len(done), "partition", "partitions"), err)
		default:
			done = append(done, one)
		}
	}
	if waiting, err = c.waitingPartitions(ctx); err != nil { // a wait may have ended by itself meanwhile
		return err
	}
	rejections := newPartitionGroups()
	for _, p := range waiting {
		if reason, isRejected := reasons[p.id]; isRejected {
			rejections.add(reason, p.id)
		}
	}
	rejections.print(t, "rejected: ")
	if err := c.acceptPromoted(ctx, done); err != nil {
		return err
	}
	return c.printRecoveries(t, done, len(rejections.texts) > 0)
}

// acceptPromoted takes the second step for promoted replicas whose nodes have crashed: they wait for the log of the
// former primary. It updates their results.
func (c *recoverPartitionCommand) acceptPromoted(ctx context.Context, done []coordinator.PartitionRecovery) error {
	for i, p := range done {
		if !p.Unverified {
			continue
		}
		request := recoveryRequest{Partition: p.Partition, Node: p.Node}
		if err := c.flagsFor(p.Partition).forPart("log").apply(ctx, "/v1/recover", request, &done[i]); err != nil {
			return err
		}
	}
	return nil
}

// waitingPartition is a partition without a live primary, or with only an unverified replica.
type waitingPartition struct {
	id            partition.ID
	absentPrimary partition.NodeID // the last replica stays primary when its node dies
}

// coordinatorStartTime is how long restarted coordinators wait for a node before they call it down.
const coordinatorStartTime = 10 * time.Second

// knownNodes returns the nodes once the coordinators have their map, and know which nodes run.
func (f adminFlags) knownNodes(ctx context.Context) (mapjson.Nodes, error) {
	isUnknown := func(n mapjson.Node) bool { return n.State == "unknown" }
	deadline := time.Now().Add(coordinatorStartTime + f.Timeout)
	for {
		var nodes mapjson.Nodes
		err := f.getFromCoordinators(ctx, "/v1/nodes", &nodes)
		if err != nil || (len(nodes.Nodes) > 0 && !slices.ContainsFunc(nodes.Nodes, isUnknown)) {
			return nodes, err
		}
		if !wait.Sleep(ctx, retryInterval) || time.Now().After(deadline) {
			return nodes, exitError{errors.New("the coordinators do not know yet which nodes run; see holdfast status, then retry the command"), exitNotApplied}
		}
	}
}

func (f adminFlags) waitingPartitions(ctx context.Context) (waiting []waitingPartition, err error) {
	nodes, err := f.knownNodes(ctx)
	if err != nil {
		return nil, err
	}
	var all mapjson.Partitions
	if err := f.getFromCoordinators(ctx, "/v1/partitions", &all); err != nil {
		return nil, err
	}
	isLive := map[partition.NodeID]bool{}
	isUnverified := map[partition.ID]bool{}
	for _, n := range nodes.Nodes {
		isLive[n.ID] = n.State == "live"
		for _, id := range n.UnverifiedReplicas {
			isUnverified[id] = true
		}
	}
	for _, p := range all.Partitions {
		switch {
		case !isLive[p.Primary]:
			waiting = append(waiting, waitingPartition{id: p.ID, absentPrimary: p.Primary})
		case isUnverified[p.ID]:
			waiting = append(waiting, waitingPartition{id: p.ID})
		}
	}
	return waiting, nil
}

// recoverOneUnsafely promotes the best replica left, after showing the possible loss of data.
func (c *recoverPartitionCommand) recoverOneUnsafely(ctx context.Context, t *terminal, request recoveryRequest) error {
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
	var done coordinator.PartitionRecovery
	if err := c.apply(ctx, "/v1/unsafe-recover", confirmed(&preview), &done); err != nil {
		return err
	}
	return c.printRecovery(t, done)
}

// tornTransactionsText follows the previews of an unsafe recovery.
const tornTransactionsText = "If writes are lost, half of a transaction across partitions may remain, also in healthy partitions."

// previewText says what an unsafe recovery would do to a partition.
func previewText(p *coordinator.PartitionRecovery) string {
	return fmt.Sprintf("the replica on %s would become the primary. Possible data loss: %s", p.Node, p.MayLose)
}

// recoveryRequest is the body of the requests that recover a partition.
type recoveryRequest struct {
	Partition partition.ID     `json:"partition"`
	Node      partition.NodeID `json:"node,omitempty"`
	Epoch     partition.Epoch  `json:"epoch,omitempty"` // the epoch in the preview
	Confirm   bool             `json:"confirm,omitempty"`
}

// confirmed returns the request that applies a preview. The epoch makes the coordinators reject it if
// the partition has changed since.
func confirmed(p *coordinator.PartitionRecovery) recoveryRequest {
	return recoveryRequest{Partition: p.Partition, Node: p.Node, Epoch: p.Epoch, Confirm: true}
}

func (f adminFlags) printRecovery(t *terminal, done coordinator.PartitionRecovery) error {
	return f.printResult(t, done, fmt.Sprintf("%v: %s is the primary, in epoch %d", done.Partition, done.Node, done.Epoch))
}

// recoverAllUnsafely promotes the best replica left of every partition without a live primary, after showing the
// possible loss of data. It skips partitions whose recovery the coordinators reject.
func (c *recoverPartitionCommand) recoverAllUnsafely(ctx context.Context, t *terminal) error {
	previews, rejected, err := c.previewAll(ctx, t)
	if err != nil {
		return err
	}
	if len(previews) > 0 && !c.Yes {
		if err := t.confirm(ctx); err != nil {
			return err
		}
	}
	done := make([]coordinator.PartitionRecovery, len(previews))
	for i := range previews {
		if err := c.flagsFor(previews[i].Partition).apply(ctx, "/v1/unsafe-recover", confirmed(&previews[i]), &done[i]); err != nil {
			return fmt.Errorf("stopped after %s: %w", plural(i, "partition", "partitions"), err)
		}
	}
	return c.printRecoveries(t, done, rejected)
}

// printRecoveries prints the result for several partitions. It fails if the recovery of others was rejected.
func (f adminFlags) printRecoveries(t *terminal, done []coordinator.PartitionRecovery, rejected bool) error {
	if len(done) == 0 && !rejected {
		return f.printResult(t, done, "Every partition has a live primary.")
	}
	if err := f.printResult(t, done, "Recovered "+plural(len(done), "partition", "partitions")+"."); err != nil {
		return err
	}
	if rejected {
		return exitError{errors.New("some partitions still have no live primary, for the reasons above"), exitPrecondition}
	}
	return nil
}

// previewAll returns the previews for all partitions without a live primary or with only an unverified replica,
// and prints them. rejected says that the coordinators reject the recovery of some of them.
func (c *recoverPartitionCommand) previewAll(ctx context.Context, t *terminal) (previews []coordinator.PartitionRecovery, rejected bool, err error) {
	waiting, err := c.waitingPartitions(ctx)
	if err != nil {
		return nil, false, err
	}
	losses := newPartitionGroups()
	rejections := newPartitionGroups()
	for _, p := range waiting {
		var preview coordinator.PartitionRecovery
		err := c.flagsFor(p.id).preview(ctx, "/v1/unsafe-recover", recoveryRequest{Partition: p.id, Node: partition.NodeID(c.Node)}, &preview)
		switch {
		case exitCodeOf(err) == exitPrecondition:
			rejections.add(strings.TrimPrefix(err.Error(), fmt.Sprintf("recover %v with data loss: ", p.id)), p.id)
		case err != nil:
			return nil, false, err
		case preview.Node == p.absentPrimary:
			rejections.add(fmt.Sprintf("the only replica is on %s, which is not live: start it, or give it up with holdfast remove %[1]s --lost", p.absentPrimary), p.id)
		default:
			previews = append(previews, preview)
			losses.add(previewText(&preview), p.id)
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
func (f adminFlags) flagsFor(id partition.ID) adminFlags {
	return f.forPart(strconv.Itoa(int(id)))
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
