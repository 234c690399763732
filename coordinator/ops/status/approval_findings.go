package status

import (
	"fmt"
	"slices"

	"github.com/holdfast-io/holdfast/coordinator/core/state"
	"github.com/holdfast-io/holdfast/partition"
)

// checkWaitingStarts finds the nodes that have started and are waiting for the operator's approval.
func (d *diagnosis) checkWaitingStarts() {
	var moved []partition.NodeID
	for _, start := range d.out.WaitingStarts {
		if !start.Conflicting {
			moved = append(moved, start.Node)
		}
	}

	// If several nodes have merely moved, they share one finding.
	if len(moved) > 1 {
		d.addCause(d.movedNodesFinding(moved))
	}
	for _, start := range d.out.WaitingStarts {
		if start.Conflicting || len(moved) == 1 {
			d.addCause(d.waitingStartFinding(start))
		}
	}
}

// movedNodesFinding returns the finding about several nodes that wait because their addresses have changed.
func (d *diagnosis) movedNodesFinding(moved []partition.NodeID) Finding {
	f := d.approvalFinding(moved, "If this is the original, and the earlier processes are stopped: "+
		"`holdfast recover node --all`.")
	f.Title = fmt.Sprintf("%d nodes run at new addresses, and wait for approval.", len(moved))
	f.Detail = fmt.Sprintf("They are %s. A copy of a cluster looks the same.", list(moved))
	return f
}

// waitingStartFinding returns the finding about a single node that waits.
func (d *diagnosis) waitingStartFinding(start state.UnsettledIncarnation) Finding {
	advice := fmt.Sprintf("If the data directory is the right one, and the earlier process is stopped: "+
		"`holdfast recover node %s --store %v`.", start.Node, start.Store)
	f := d.approvalFinding([]partition.NodeID{start.Node}, advice)
	f.Title = fmt.Sprintf("Node %s waits for approval.", start.Node)

	if start.Conflicting {
		f.Detail = "Its data directory and the partition map have different histories."
	} else {
		f.Detail = fmt.Sprintf("It runs at a new address, %s, and no other live node has an in-sync replica of some "+
			"of its partitions.", start.PeerAddr)
	}
	return f
}

// approvalFinding returns the parts that all findings about waiting nodes share.
func (d *diagnosis) approvalFinding(nodes []partition.NodeID, advice string) Finding {
	return Finding{
		Code:     "start-waits",
		Severity: Warning,
		Nodes:    nodes,
		Runbook:  "Restored, copied and moved directories",
		ToDo:     d.approvalAdvice(nodes, advice),
		Wait:     "A node that waits serves nothing.",
		Risk:     "If you approve a copy while the original runs, acknowledged writes can be lost.",
	}
}

// approvalAdvice returns the advice to approve the starts of nodes, unless the coordinators may still hear from an
// earlier process. It cannot use ifStatesKnown, which withholds all advice while the map is frozen, because starts need
// approval then too.
func (d *diagnosis) approvalAdvice(nodes []partition.NodeID, advice string) string {
	isUnknown := func(id partition.NodeID) bool { return d.byID[id] != nil && d.byID[id].State == stateUnknown }
	if slices.ContainsFunc(nodes, isUnknown) {
		return "Wait a few seconds: the coordinators do not know yet whether an earlier process runs."
	}
	return advice
}
