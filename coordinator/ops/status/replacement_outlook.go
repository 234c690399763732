package status

import (
	"fmt"
	"slices"
	"time"

	"github.com/holdfast-io/holdfast/partition"
)

// describeReplacement puts the rebalancer's forecast for nodes that stay down into words. It returns "" for nodes
// that the coordinators do not suspect yet.
func (d *diagnosis) describeReplacement(down []partition.NodeID) string {
	forecast := d.report.Moves.Forecast
	switch {
	case !d.canChangeMap():
		return "No other node takes over while the partition map cannot change."
	case !d.local.Map.Placed() || forecast == nil:
		return ""
	case d.out.Rebalance.Paused:
		return "No other node gets copies while moves are paused."
	}

	outlook := d.outlookOf(down)
	return outlook.describe(len(down), forecast.WriteRepairs)
}

// replacementOutlook summarizes the rebalancer's forecast for some nodes that are down.
type replacementOutlook struct {
	nodes         map[partition.Outcome][]partition.NodeID
	untilReplaced time.Duration // the longest wait among the nodes that will be replaced
	untilRepaired time.Duration // the longest wait among the other nodes
}

// outlookOf groups the given nodes by their outcome in the forecast, which must not be nil.
func (d *diagnosis) outlookOf(down []partition.NodeID) replacementOutlook {
	o := replacementOutlook{nodes: map[partition.Outcome][]partition.NodeID{}}
	for _, f := range d.report.Moves.Forecast.Nodes {
		if !slices.Contains(down, f.Node) {
			continue
		}
		if n := d.byID[f.Node]; n.Membership != partition.Active && n.Replicas+n.Learners == 0 {
			continue // the node is drained, so nothing is left to copy
		}

		o.nodes[f.Outcome] = append(o.nodes[f.Outcome], f.Node)
		if f.Outcome == partition.OutcomeReplaced {
			o.untilReplaced = max(o.untilReplaced, time.Duration(f.In))
		} else {
			o.untilRepaired = max(o.untilRepaired, time.Duration(f.In))
		}
	}
	return o
}

// describe returns the sentences for each outcome. nodesDown is the number of nodes that the finding is about.
func (o replacementOutlook) describe(nodesDown int, repairs partition.WriteRepairs) string {
	text := describeWriteRepairs(repairs, o.untilRepaired)
	if ids := o.nodes[partition.OutcomeReplaced]; len(ids) > 0 {
		copies := "copies of " + itsOrTheir(ids) + " replicas"
		if len(ids) < nodesDown {
			copies = "copies of the replicas of " + list(ids)
		}
		text = sentences(text, otherNodesGet(copies, o.untilReplaced))
	}

	if ids := o.nodes[partition.OutcomeNoSpareNode]; len(ids) > 0 {
		text = sentences(text, "No node is free to take over all replicas of "+list(ids)+".")
	}

	if ids := o.nodes[partition.OutcomeLargeLoss]; len(ids) > 0 {
		slices.SortFunc(ids, compareNodes)
		advice := fmt.Sprintf("If %s will not return, and the others have free space: "+
			"`holdfast remove NODE` for each.", list(ids))
		text = sentences(text,
			"So many nodes are down together that partitions which accept writes get no copies automatically.", advice)
	}
	return text
}

// otherNodesGet returns a sentence about when copying begins.
func otherNodesGet(copies string, in time.Duration) string {
	if in == 0 {
		return "Other nodes are getting " + copies + "."
	}
	return fmt.Sprintf("In %s, other nodes get %s.", duration(in), copies)
}

// describeWriteRepairs describes what happens to the partitions that reject writes.
func describeWriteRepairs(r partition.WriteRepairs, in time.Duration) (text string) {
	partitions := func(n int) string {
		return plural(n, "partition that rejects", "partitions that reject") + " writes"
	}

	if r.Planned > 0 {
		text = otherNodesGet("copies of "+partitions(r.Planned), in)
	}
	if r.NoTarget > 0 {
		text = sentences(text,
			"No live node can take a copy of "+partitions(r.NoTarget)+": add a node, or free disk space.")
	}
	return text
}
