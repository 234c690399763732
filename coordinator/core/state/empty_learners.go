package state

import "github.com/holdfast-io/holdfast/partition"

// An operator may remove every node that holds a replica of a partition. Because UnsafeRecoverPartition requires a
// learner, even an empty one, another node is then made a learner. An ephemeral cluster uses PlaceEmpty instead.

// hasNoReplica reports whether the partition is left without any replica, including learners.
func hasNoReplica(c *partition.Configuration) bool { return len(c.Replicas)+len(c.Learners) == 0 }

// emptyLearner returns a learner on another active node, preferably a live one. It returns nil if
// there is no such node, in which case the next node to register becomes the learner.
func (u *nodeUpdate) emptyLearner(id partition.ID) []partition.Replica {
	if learner := u.learnerAmong(id, u.isOtherLiveNode); learner != nil {
		return learner
	}
	return u.learnerAmong(id, func(node partition.NodeID) bool { return node != u.node.ID })
}

// learnerAmong returns a learner on an active node that is allowed, or nil if there is none.
func (u *nodeUpdate) learnerAmong(id partition.ID, allowed func(partition.NodeID) bool) []partition.Replica {
	for i := range u.old.Nodes {
		// Each partition begins its search at another node, which spreads the learners.
		n := &u.old.Nodes[(int(id)+i)%len(u.old.Nodes)]
		if n.Membership == partition.Active && allowed(n.ID) {
			return []partition.Replica{{Node: n.ID, Store: n.Store}}
		}
	}
	return nil
}

// addEmptyLearners makes the registering node a learner of the partitions without any replica.
func (u *nodeUpdate) addEmptyLearners() {
	if u.old.Settings.Ephemeral {
		return
	}

	for i := range u.old.Partitions {
		before := &u.old.Partitions[i]
		c, _ := u.partition(before.ID)
		if !hasNoReplica(c) {
			continue
		}

		next := *c
		next.Epoch = before.Epoch + 1 // a command raises an epoch only once
		next.Learners = []partition.Replica{{Node: u.node.ID, Store: u.node.Store}}
		u.setPartition(next)
	}
}
