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

// recoverAll promotes the best replica left of every partition without a live primary, after it showed the
// possible loss of data. It skips partitions that the coordinators refuse to recover.
func (c *unsafeRecoverCommand) recoverAll(ctx context.Context, t *terminal) error {
	previews, refused, err := c.previewAll(ctx, t)
	if err != nil {
		return err
	}
	if len(previews) > 0 && !c.Yes {
		if err := t.confirm(ctx); err != nil {
			return err
		}
	}
	if len(previews) == 0 && !refused && !c.JSON {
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
	if refused {
		return exitError{errors.New("some partitions still have no live primary, for the reasons above"), exitPrecondition}
	}
	return nil
}

// previewAll returns the previews for all partitions without a live primary, and prints them. refused says
// that the coordinators refuse to recover some of them.
func (c *unsafeRecoverCommand) previewAll(ctx context.Context, t *terminal) (previews []coordinator.PartitionRecovery, refused bool, err error) {
	var all mapjson.Partitions
	if err := c.getFromCoordinators(ctx, "/v1/partitions", &all); err != nil {
		return nil, false, err
	}
	var nodes mapjson.Nodes
	if err := c.getFromCoordinators(ctx, "/v1/nodes", &nodes); err != nil {
		return nil, false, err
	}
	isLive := map[partition.NodeID]bool{}
	for _, n := range nodes.Nodes {
		isLive[n.ID] = n.State == "live"
	}
	losses, refusals := newPartitionGroups(), newPartitionGroups()
	for _, p := range all.Partitions {
		if isLive[p.Primary] { // the last replica stays primary when its node dies
			continue
		}
		var preview coordinator.PartitionRecovery
		err := c.flagsFor(p.ID).preview(ctx, "/v1/unsafe-recover", recoveryRequest{Partition: p.ID, Node: partition.NodeID(c.Node)}, &preview)
		switch {
		case exitCodeOf(err) == exitPrecondition:
			refusals.add(strings.TrimPrefix(err.Error(), fmt.Sprintf("unsafe-recover %v: ", p.ID)), p.ID)
		case err != nil:
			return nil, false, err
		case preview.Node == p.Primary:
			refusals.add(fmt.Sprintf("the only replica is on %s, which is not live: start it, or give it up with holdfast remove %[1]s --lost", p.Primary), p.ID)
		default:
			previews = append(previews, preview)
			losses.add(previewText(&preview), p.ID)
		}
	}
	losses.print(t, "")
	refusals.print(t, "refused: ")
	return previews, len(refusals.texts) > 0, nil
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
