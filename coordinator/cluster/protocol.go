package cluster

import "github.com/holdfast-io/holdfast/partition"

// Protocol provides the methods for a server that forwards, replicates and copies its data itself. A server with a
// Config.Storage needs none of them. To use them, set Config.Protocol and follow the rules in
// docs/use/own-protocol.md:
//
//   - [Protocol.Route] or an [HTTPForwarder] finds the primary for a request.
//   - The primary sends each write inside [Protocol.Write].
//   - A receiver calls [Protocol.CheckReceiver] and [Protocol.Accept] before it stores anything.
//   - The hooks of [Protocol.OnCopy] and [Protocol.OnTakeover] copy whole partitions.
//
// All methods are safe for concurrent use.
type Protocol struct{ c *Client }

// Protocol returns the methods for a server with a protocol of its own. The call costs nothing.
func (c *Client) Protocol() Protocol { return Protocol{c} }

// ProtocolConfig describes the disk of a server with a protocol of its own: see Config.Protocol. A server that
// starts empty each time sets no field. Join copies the ProtocolConfig.
type ProtocolConfig struct {
	// Store is the random ID of the disk's contents. Zero means that the application starts
	// empty each time; Join then generates an ID for this process.
	Store partition.StoreID
	// Incarnation identifies this start of the process on the store. Number counts the
	// starts: the application stores the new number durably before Join. ID is random and new
	// for each start. If Store is zero, Join sets Incarnation.
	Incarnation partition.Incarnation
	// AcceptedIncarnation is the last incarnation on the store that the coordinators
	// accepted, or zero. LaterIncarnations are the incarnations between that one and Incarnation, oldest first.
	// With them, the coordinators detect an outdated copy of the store.
	AcceptedIncarnation partition.Incarnation
	LaterIncarnations   []partition.Incarnation
	// AcceptedMapVersion is the version of a map that named AcceptedIncarnation; zero if the application knows no
	// such map. Store a later version whenever it has risen by half of partition.RecoveryVersionGap. Otherwise a map
	// that is recovered after all servers have restarted may have a lower version, which followers ignore.
	AcceptedMapVersion uint64
	// OnAccepted, if set, is called once the coordinators have accepted this incarnation,
	// before Join returns. OnAccepted must store Incarnation durably as the next
	// AcceptedIncarnation, and mapVersion as the next AcceptedMapVersion. If OnAccepted fails, Join
	// fails with its error.
	OnAccepted func(mapVersion uint64) error
	// ClusterID is the cluster that the store belongs to, or "" for a new store. Settings
	// are the settings of that cluster, as Map returned them last, or zero. The coordinators
	// need the settings only if they have lost all their data directories, or were restored from a backup.
	ClusterID string
	Settings  partition.Settings
	// StoredReplicas are the replicas on the store when the process starts. The list includes partitions that
	// may have moved away: the hook of Client.OnDrop then deletes their data.
	StoredReplicas []StoredReplica
	// CurrentReplicas, if set, returns the node's replicas when the client registers again.
	// The client registers again if the coordinators have lost the node, for example after a restore from
	// a backup.
	//
	// If frozenUpTo is not 0, the coordinators went back to an old map. From then on, the
	// process must ignore maps up to version frozenUpTo. Otherwise the returned replicas could
	// become outdated.
	CurrentReplicas func(frozenUpTo uint64) []StoredReplica
}

// StoredReplica is a replica on a node's disk, as reported in the node's registration.
type StoredReplica = partition.StoredReplica
