package coordinator

import (
	"net/http"

	"github.com/holdfast-io/holdfast/coordinator/internal/admin"
	"github.com/holdfast-io/holdfast/coordinator/internal/raftgroup"
	"github.com/holdfast-io/holdfast/partition"
)

// ID returns the coordinator's name in the group.
func (c *Coordinator) ID() string { return c.config.ID }

// PeerAddr returns the address that the coordinator listens on for Raft and nodes.
func (c *Coordinator) PeerAddr() string { return c.listener.Addr() }

// HTTPAddr returns the address that the coordinator serves HTTP on, or "".
func (c *Coordinator) HTTPAddr() string { return c.http.Addr() }

// Handler returns the coordinator's HTTP interface, for programs with an HTTP server of their own.
// That server must check the Host header and limit the connections.
func (c *Coordinator) Handler() http.Handler { return c.http.Handler() }

// Map returns the newest map that this member has applied. It is immutable.
func (c *Coordinator) Map() *partition.Map { return c.fsm.Map() }

// Leader returns the ID of the leader that this member knows, or "".
func (c *Coordinator) Leader() string { return c.member.Leader() }

// Leading reports whether this member leads, and has applied everything that was committed before
// its election.
func (c *Coordinator) Leading() bool { return c.member.Leading() }

// Ready returns why this coordinator cannot serve requests now, or nil. While the group is being founded,
// the error names the coordinators that are missing.
func (c *Coordinator) Ready() error { return c.member.Ready() }

// ErrDataDirEmptied means that a coordinator was a member of the group and now has an empty data
// directory. It must not vote, because it no longer knows what it has acknowledged.
var ErrDataDirEmptied = raftgroup.ErrDataDirEmptied

// RestoredDir is the result of MarkRestored: the coordinator's ID, its ClusterID, and the Last entry of
// Raft's log in the backup.
type RestoredDir = raftgroup.RestoredDir

// MarkRestored marks a coordinator's data directory as restored from a backup. When the coordinator
// starts, the group freezes the map before it changes anything, and waits for recover-map. No process
// may use the directory meanwhile. A marked directory can be marked again.
func MarkRestored(dir string) (RestoredDir, error) { return raftgroup.MarkRestored(dir) }

// OperationHeader carries the operation ID of an admin command. A command that is repeated with the
// same ID is applied once, and returns the first result. The header is optional in requests. All responses
// except 400 have it.
const OperationHeader = admin.OperationHeader

// These types are the JSON bodies of responses. docs/openapi.yaml describes their fields.
type (
	// AdminResult is the result of an admin command about a node, a coordinator or rebalancing.
	AdminResult = admin.Result
	// AccessResult is the result of a change of users, tokens, roles or revoked certificates.
	AccessResult = admin.AccessResult
	// PartitionRecovery is the result of recover and unsafe-recover.
	PartitionRecovery = admin.PartitionRecovery
	// MapRecovery is the result of recover-map.
	MapRecovery = admin.MapRecovery
	// MapRecoveryPartition is a partition before and after recover-map.
	MapRecoveryPartition = admin.MapRecoveryPartition
	// Revocation is a revocation in the response to GET /v1/certificates.
	Revocation = admin.Revocation
)
