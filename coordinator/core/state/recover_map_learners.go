package state

import (
	"github.com/holdfast-io/holdfast/partition"
)

// A recovered map lists replicas that may lack acknowledged writes only as learners. Listing them lets an operator
// choose one if nothing better remains, without the map relying on them before that.

// planLearners returns the learners of a recovered partition: all eligible replicas, those that are copied again, and
// other learners of the source up to the replication factor. The source is the configuration that the partition
// continues from. Moves are dropped with their incoming replicas.
func (v *recoveryPlanner) planLearners(
	source, next *partition.Configuration, recopied []partition.Replica,
) []partition.Replica {
	learners := union(next.Eligible, exclude(recopied, next.Eligible))

	// Make two passes, to prefer the nodes that already store a replica.
	for _, withReplica := range []bool{true, false} {
		for _, replica := range source.Learners {
			if len(next.Replicas)+len(learners) >= v.newSettings.ReplicationFactor {
				break
			}
			if _, listed := partition.FindReplica(learners, replica.Node); listed || next.InSync(replica.Node) {
				continue
			}
			r, reported := v.report(replica.Node)
			if !reported {
				continue
			}
			if _, ok := r.replica(source.ID); ok == withReplica {
				learners = union(learners, []partition.Replica{{Node: replica.Node, Store: r.Node.Store}})
			}
		}
	}

	if len(next.Replicas) == 0 {
		learners = union(learners, v.unlistedReplicas(source, next, learners))
	}
	return learners
}

// unlistedReplicas returns the replicas that neither the source nor the new configuration lists. If
// no replica is in sync, they become learners, so that UnsafeRecoverPartition can choose one.
func (v *recoveryPlanner) unlistedReplicas(
	source, next *partition.Configuration, listed []partition.Replica,
) []partition.Replica {
	var replicas []partition.Replica
	for _, r := range v.reports {
		if stored, ok := r.replica(source.ID); !ok || stored.IsLost() {
			continue
		}
		if _, isListed := partition.FindReplica(listed, r.Node.ID); isListed || next.InSync(r.Node.ID) {
			continue
		}
		replicas = append(replicas, partition.Replica{Node: r.Node.ID, Store: r.Node.Store})
	}
	return replicas
}

// placeholderLineage is the lineage of a partition that was placed without data. It has no in-sync
// replica until UnsafeRecoverPartition sets another lineage.
const placeholderLineage = 1

// placeEmpty places a partition of which no remaining node stores a replica. The configuration consists only of
// learners, on nodes that have reported, so that UnsafeRecoverPartition can start the partition empty.
func (v *recoveryPlanner) placeEmpty(id partition.ID) *partition.Configuration {
	c := &partition.Configuration{ID: id, Epoch: 1, Lineage: placeholderLineage, MinInSync: v.newSettings.MinInSync}
	for i := range v.reports {
		// Each partition starts at another node, which spreads the learners.
		n := &v.reports[(int(id)+i)%len(v.reports)].Node
		known, ok := v.old.Node(n.ID)
		isLeaving := ok && known.Membership != partition.Active && known.Membership != partition.Replaced
		if isLeaving {
			continue
		}
		if len(c.Learners) < v.newSettings.ReplicationFactor {
			c.Learners = union(c.Learners, []partition.Replica{{Node: n.ID, Store: n.Store}})
		}
	}
	return c
}
