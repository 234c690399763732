package state

import "github.com/holdfast-io/holdfast/partition"

// A node may have moved to another address while the map was frozen, and its earlier process may still be running at
// the old address with the original data directory. As in a normal registration, such a node copies its data from
// other in-sync replicas. If there are none, an operator must approve its directory.

// hasNewAddress reports whether the replica's node has changed its address, so that an earlier incarnation may still
// run at the old one.
func (v *recoveryPlanner) hasNewAddress(replica partition.Replica) bool {
	r, reported := v.report(replica.Node)
	return reported && r.AddressChanged
}

// requireApproval handles a partition whose only remaining replicas are at new addresses. It returns those that an
// operator has approved. If there are none, it adds all their nodes to v.unapproved, which blocks the recovery.
func (v *recoveryPlanner) requireApproval(atNewAddress []partition.Replica) (approved []partition.Replica) {
	for _, replica := range atNewAddress {
		if report, reported := v.report(replica.Node); reported && report.Approved {
			approved = append(approved, replica)
		}
	}

	if len(approved) == 0 {
		for _, replica := range atNewAddress {
			v.unapproved[replica.Node] = true
		}
	}
	return approved
}
