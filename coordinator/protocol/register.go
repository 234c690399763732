package protocol

import (
	"github.com/holdfast-io/holdfast/partition"
)

// Register asks the leader, through any coordinator, to put this incarnation of the node
// into the map.
type Register struct {
	Node        partition.Node
	ClusterID   string // that the node's store belongs to, "" for a new store
	Application string
	Replicas    []partition.StoredReplica
	// AcceptedIncarnation is the last incarnation of the store that the coordinators
	// accepted, as the data directory has it; zero if there is none.
	AcceptedIncarnation partition.Incarnation
	// LaterIncarnations are those between AcceptedIncarnation and this one, oldest first.
	LaterIncarnations []partition.Incarnation
	// AcceptedMapVersion is the version of a map that named AcceptedIncarnation; zero if
	// unknown.
	AcceptedMapVersion uint64
	// SupersededMapVersion is the version of a map that names another incarnation, after this
	// one was accepted; zero if there is none. The reply is Refused if the other incarnation
	// has replaced this one. If the coordinators were restored since, this one may register
	// again.
	SupersededMapVersion uint64
	Stateless            bool            // the program stores no replicas on disk
	MapStamp             partition.Stamp // of the newest map that this process has seen
	// Settings are the cluster's settings, as the node knows them; zero if unknown.
	Settings partition.Settings
	// AnswersAddressChecks means that the program answers on AddressCheckStream and
	// AddressCheckPath at its advertised addresses. The leader then checks new addresses.
	AnswersAddressChecks bool
	StartsEmpty          bool // the program has no store: every incarnation starts without data
}

// SetMetadataRequest asks the leader to change the metadata of the sending node.
type SetMetadataRequest struct {
	Sender   NodeIncarnation
	Metadata map[string]string
	// Revision counts the changes in this incarnation. The leader ignores a lower one than it has.
	Revision uint64
}

// maxReported limits the map versions and epochs that a node reports, unless those of the coordinators are
// nearly as high. recover-map continues above the highest ones, and must not overflow.
const maxReported = 1 << 62

// IsPlausible reports whether a map version or an epoch that a node reports can be real. own is the
// coordinators' value.
func IsPlausible(reported, own uint64) bool { return reported <= maxReported || reported <= own+1<<40 }
