package admin

import (
	"cmp"
	"fmt"
	"slices"

	"github.com/holdfast-io/holdfast/coordinator/core/liveness"
	"github.com/holdfast-io/holdfast/partition"
)

// candidate is a replica that an unsafe recovery could promote.
type candidate struct {
	node             partition.NodeID
	live             bool
	inSync           bool
	eligible         bool // the replica is no longer in sync, but nothing was acknowledged without it
	corrupt          bool
	unverified       bool   // the replica's node has crashed, so the log may have lost its tail
	hasReported      bool   // the node has reported the replica's progress in this epoch
	storedEntries    uint64 // the log entries that the replica stores
	committedEntries uint64 // the log entries that the replica knows to be committed
}

// String returns the node's name.
func (c candidate) String() string { return string(c.node) }

// possibleLoss describes what may be lost if this replica is promoted.
func (c candidate) possibleLoss() string {
	text := "every write acknowledged since this replica was last in sync"
	switch {
	case c.corrupt && (c.inSync || c.eligible):
		text = "whatever is corrupt in this replica"
	case c.corrupt:
		text += ", and whatever is corrupt in it"
	case c.unverified && (c.inSync || c.eligible):
		text = "the last writes before its node restarted, if the disk has damaged the end of the WAL; " +
			"a learner may still have them, so first copy its data directory for holdfast recover salvage"
	case c.inSync:
		text = "no acknowledged write, because the replica is in sync"
	case c.eligible:
		text = "no acknowledged write, because the replica is eligible; recover is enough"
	case c.committedEntries > c.storedEntries:
		text += fmt.Sprintf(" (it has %d of %d log entries that it knows of)", c.storedEntries, c.committedEntries)
	}

	if !c.live {
		text += fmt.Sprintf("; node %s is not live, so the partition waits for it", c.node)
	}
	return text + ". All other replicas are rebuilt from this one"
}

// recoveryCandidates returns the replicas that an unsafe recovery could promote, best first: live
// ones, then those in sync, then eligible ones, then intact ones, then those with the most entries.
func (c *Commands) recoveryCandidates(config *partition.Configuration, health nodeHealth) []candidate {
	var candidates []candidate
	for _, r := range slices.Concat(config.Replicas, config.Learners) {
		h := health[r.Node]
		replica := candidate{
			node:       r.Node,
			live:       h.State == liveness.Live,
			inSync:     config.InSync(r.Node),
			eligible:   config.IsEligible(r.Node),
			corrupt:    h.IsCorrupt(config.ID),
			unverified: h.IsUnverified(config.ID),
		}
		replica.storedEntries, replica.committedEntries, replica.hasReported = c.learnerEntries(config, r.Node)
		candidates = append(candidates, replica)
	}

	trueFirst := func(a, b bool) int {
		switch {
		case a == b:
			return 0
		case a:
			return -1
		}
		return 1
	}
	slices.SortStableFunc(candidates, func(a, b candidate) int {
		return cmp.Or(
			trueFirst(a.live, b.live),
			trueFirst(a.inSync, b.inSync),
			trueFirst(a.eligible, b.eligible),
			trueFirst(!a.corrupt, !b.corrupt),
			cmp.Compare(b.storedEntries, a.storedEntries),
		)
	})
	return candidates
}

// unreportedCandidates returns the candidates that might be better than the first one, but are down or have not
// reported their progress. None can be better if the first is in sync, eligible, or the only candidate.
func unreportedCandidates(candidates []candidate) []candidate {
	if best := candidates[0]; len(candidates) == 1 || best.inSync || best.eligible {
		return nil
	}
	return slices.DeleteFunc(slices.Clone(candidates), func(c candidate) bool { return c.live && c.hasReported })
}

// learnerEntries returns how many log entries a node's learner stores, and how many it knows to be committed, as
// reported in the partition's current epoch.
func (c *Commands) learnerEntries(
	config *partition.Configuration, node partition.NodeID,
) (stored, committed uint64, reported bool) {
	n, ok := c.FSM.Map().Node(node)
	if !ok {
		return 0, 0, false
	}

	report := c.Detector.Report(n)
	for _, l := range report.Learners {
		if l.Partition == config.ID && l.Epoch == config.Epoch {
			return l.DurableSequence, l.CommittedSequence, true
		}
	}
	return 0, 0, false
}
