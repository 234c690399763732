package registration

import (
	"fmt"

	"github.com/holdfast-io/holdfast/coordinator/core/protocol"
	"github.com/holdfast-io/holdfast/partition"
)

const (
	// maxRegistrationSize limits a registration as the leader encodes it, in bytes. The same limit already applies to
	// the received message, but a hostile sender can omit fields, so that its registration triples in Raft's log.
	maxRegistrationSize = 16 << 20
	// maxNodeSize limits a node's encoded description of itself, in bytes. That part stays in the map, and is sent
	// to every follower.
	maxNodeSize = 64 << 10
)

// checkSize returns an error if a registration is too large for Raft's log or for the map.
func checkSize(req *protocol.Register) error {
	onlyNode := protocol.Register{Node: req.Node}
	if size := len(protocol.EncodeAt(partition.LatestClusterVersion, onlyNode)); size > maxNodeSize {
		return fmt.Errorf("its addresses, zone, machine, services and metadata take %d bytes, want at most %d",
			size, maxNodeSize)
	}
	if size := len(protocol.Encode(*req)); size > maxRegistrationSize {
		return fmt.Errorf("the registration takes %d bytes, want at most %d", size, maxRegistrationSize)
	}
	return nil
}

// checkPlaceNames rejects a zone or a machine with invisible characters, unless the cluster has accepted it before.
// This is no rule of the state machine, because the logs of earlier releases contain such registrations.
func checkPlaceNames(current *partition.Map, req *protocol.Register) error {
	n := &req.Node
	known, isKnown := current.Node(n.ID)
	if !isKnown {
		if req.AcceptedMapVersion > 0 {
			return nil // the coordinators have lost the map that had this node
		}
		known = &partition.Node{}
	}

	if err := partition.CheckPlaceName(n.Zone); err != nil && n.Zone != known.Zone {
		return fmt.Errorf("its zone %w", err)
	}
	lacksMachine := isKnown && known.Machine == "" // maps before cluster version 3 did not record it
	if err := partition.CheckPlaceName(n.Machine); err != nil && n.Machine != known.Machine && !lacksMachine {
		return fmt.Errorf("its machine %w", err)
	}
	return nil
}

// checkReported returns an error if the node reports an implausible map version, cluster version or epoch, or a
// cluster version that this coordinator does not know.
func checkReported(current *partition.Map, req *protocol.Register) error {
	if version := max(req.MapStamp.Version, req.AcceptedMapVersion); !protocol.IsPlausible(version, current.Version) {
		return fmt.Errorf("%w: map version %d", protocol.ErrMalformed, version)
	}
	if req.ClusterVersion > req.Node.HighestClusterVersion {
		return fmt.Errorf("%w: cluster version %d", protocol.ErrMalformed, req.ClusterVersion)
	}
	if err := req.ClusterVersion.Mark().Check(); err != nil {
		return fmt.Errorf("the coordinators are too old: %w", err)
	}

	for i := range req.Replicas {
		reported := &req.Replicas[i]
		epochInMap := partition.Epoch(0)
		if c, placed := current.Partition(reported.Partition); placed {
			epochInMap = c.Epoch
		}
		epoch := reported.Epoch
		if reported.Configuration != nil {
			epoch = max(epoch, reported.Configuration.Epoch)
		}
		if !protocol.IsPlausible(uint64(epoch), uint64(epochInMap)) {
			return fmt.Errorf("%w: epoch %d of %v", protocol.ErrMalformed, epoch, reported.Partition)
		}
	}
	return nil
}

// checkIdentity returns a rejection if the node belongs to another application or cluster, or if another
// incarnation has replaced it.
func checkIdentity(current *partition.Map, req *protocol.Register) *protocol.Reply {
	if req.Application != "" && req.Application != current.Application {
		return &protocol.Reply{Code: protocol.Rejected, Text: fmt.Sprintf(
			"it is for application %q, but the cluster serves %q", req.Application, current.Application)}
	}

	if req.ClusterID != "" && req.ClusterID != current.ClusterID {
		code := protocol.Rejected
		if req.MapStamp.Version > 0 {
			code = protocol.Retry // a node that holds a map is already serving its own cluster, and must not exit
		}
		return &protocol.Reply{Code: code, Text: fmt.Sprintf(
			"its data directory belongs to cluster %s, but these coordinators belong to another one", req.ClusterID)}
	}

	if other, superseded := supersededBy(current, req); superseded {
		return &protocol.Reply{Code: protocol.Rejected, Text: fmt.Sprintf(
			"another incarnation of the node has replaced it: %v on store %v at %s; stop one of the two processes",
			other.Incarnation(), other.Store, other.Address())}
	}
	return nil
}

// supersededBy returns the map's entry for the node, and whether that entry has replaced the sender. It applies only to
// a sender that has seen another incarnation in a map, and asks for confirmation. If the current map is older than that
// one, it proves nothing, because the coordinators must have been restored since.
func supersededBy(current *partition.Map, req *protocol.Register) (*partition.Node, bool) {
	n, known := current.Node(req.Node.ID)
	isAsking := req.SupersededMapVersion != 0
	mapIsOlder := current.Version < req.SupersededMapVersion
	if !isAsking || mapIsOlder || !known {
		return nil, false
	}
	return n, n.Store != req.Node.Store || req.Node.Incarnation().SupersededBy(n.Incarnation())
}
