package protocol

import (
	"github.com/holdfast-io/holdfast/partition"
)

// DiscoveryRequest is what a coordinator with an empty data directory asks the others.
type DiscoveryRequest struct {
	Self         CoordinatorIdentity
	ForeignNodes []ForeignNode
}

// ForeignNode is a node that connected to a coordinator but belongs to another cluster. It
// may be a follower, which has no name.
type ForeignNode struct {
	Node      string
	ClusterID string
}

// CoordinatorIdentity is a coordinator with the ID of its data directory.
type CoordinatorIdentity struct {
	ID    string
	Store partition.StoreID
}

// DiscoveryResponse answers a DiscoveryRequest.
type DiscoveryResponse struct {
	Self CoordinatorIdentity
	// Group is the initial Raft group, as the sender has stored it; empty if it has not.
	Group     []CoordinatorIdentity
	ClusterID string // "" if the sender knows of no cluster
	// ExistingClusterID is the cluster that the sender's operator told it to continue,
	// although its data directory is empty; "" for none.
	ExistingClusterID string
	// RaftToken is the group's token for Raft connections; 0 while there is no group.
	RaftToken uint64
	// VoterVacant means that the requester was removed from the group. It waits until an
	// operator adds it with its new data directory.
	VoterVacant bool
	// VoterAssigned means that the requester was added again with its new data directory. It
	// starts Raft with an empty log, and the leader sends the rest.
	VoterAssigned bool
	ForeignNodes  []ForeignNode
}
