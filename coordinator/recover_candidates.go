package coordinator

import (
	"fmt"
	"slices"

	"github.com/holdfast-io/holdfast/coordinator/liveness"
	"github.com/holdfast-io/holdfast/partition"
)

// candidate is a replica that an unsafe recovery could promote.
type candidate struct {
	node                  partition.NodeID
	live                  bool
	inSync                bool
	eligible              bool
	hasReported           bool   // its node has reported the replica's progress in this epoch
	entries, knownEntries uint64 // log entries that it has, and that it knows to be committed
}

// String returns the node's name.
func (a candidate) String() string { return string(a.node) }

// recoveryCandidates returns the replicas that an unsafe recovery could promote, best first: live
// ones, then those in sync, then eligible ones, then those with the most entries.
func (c *Coordinator) recoveryCandidates(config *partition.Configuration, health map[partition.NodeID]liveness.Health) []candidate {
	var out []candidate
	for _, r := range append(slices.Clone(config.Replicas), config.Learners...) {
		v := candidate{node: r.Node, live: health[r.Node].State == liveness.Live, inSync: config.InSync(r.Node)}
		_, v.eligible = partition.FindReplica(config.Eligible, r.Node)
		v.entries, v.knownEntries, v.hasReported = c.learnerEntries(config, r.Node)
		out = append(out, v)
	}
	prefer := func(a, b bool) int {
		switch {
		case a == b:
			return 0
		case a:
			return -1
		}
		return 1
	}
	slices.SortStableFunc(out, func(a, b candidate) int {
		for _, v := range []int{prefer(a.live, b.live), prefer(a.inSync, b.inSync), prefer(a.eligible, b.eligible), prefer(a.entries > b.entries, b.entries > a.entries)} {
			if v != 0 {
				return v
			}
		}
		return 0
	})
	return out
}

// unreportedCandidates returns the candidates that are not live, or have not reported their progress.
// While there are any, the best one is not known. It is known if there is only one candidate, or if the
// first is in sync or eligible.
func unreportedCandidates(candidates []candidate) []candidate {
	if best := candidates[0]; len(candidates) == 1 || best.inSync || best.eligible {
		return nil
	}
	return slices.DeleteFunc(slices.Clone(candidates), func(v candidate) bool { return v.live && v.hasReported })
}

// learnerEntries returns how many log entries a node's learner has, and knows to be committed, in the
// partition's present epoch.
func (c *Coordinator) learnerEntries(config *partition.Configuration, node partition.NodeID) (have, want uint64, reported bool) {
	n, ok := c.fsm.Map().Node(node)
	if !ok {
		return 0, 0, false
	}
	report := c.detector.Report(n)
	for _, l := range report.Learners {
		if l.Partition == config.ID && l.Epoch == config.Epoch {
			return l.DurableSequence, l.CommittedSequence, true
		}
	}
	return 0, 0, false
}

// possibleLoss describes what may be lost if this replica is promoted.
func (a candidate) possibleLoss() string {
	text := "every write acknowledged since this replica was last in sync"
	switch {
	case a.inSync:
		text = "no acknowledged write, because the replica is in sync"
	case a.eligible:
		text = "no acknowledged write, because the replica is eligible; recover is enough"
	case a.knownEntries > a.entries:
		text += fmt.Sprintf(" (it has %d of %d log entries that it knows of)", a.entries, a.knownEntries)
	}
	if !a.live {
		text += fmt.Sprintf("; node %s is not live, so the partition waits for it", a.node)
	}
	return text + ". All other replicas are rebuilt from this one"
}
