// Package status reports the cluster's health, what is wrong with it, and what an operator should do. Nodes and
// coordinators each run a Gatherer, which queries the other servers while the console or "holdfast status" polls it.
// Both display its texts unchanged. The leader also polls on its own, in order to record findings as events.
//
// The package changes nothing in the cluster, and no request for a key depends on it. See DESIGN.md.
//
// This package is not a supported API: it may change in any release.
package status

import (
	"slices"
	"time"

	"github.com/holdfast-io/holdfast/coordinator/access/httpaccess"
	"github.com/holdfast-io/holdfast/coordinator/core/state"
	"github.com/holdfast-io/holdfast/partition"
	"github.com/holdfast-io/holdfast/partition/mapjson"
)

// Status is the response to GET /v1/status.
type Status struct {
	Time time.Time `json:"time"`
	Via  string    `json:"via"` // the server that responded
	// Name is the cluster's name in its certificates. It is "" without TLS.
	Name string `json:"name,omitempty"`
	// MapTime is when that server last knew that its map was the leader's. It is zero if the server never did.
	MapTime time.Time `json:"map_time,omitzero"`
	// Source is the coordinator on whose report the status is based. It is "" if none responded.
	Source   string          `json:"source,omitempty"`
	Cluster  mapjson.Cluster `json:"cluster"`
	Findings []Finding       `json:"findings"` // the worst comes first
	Summary  string          `json:"summary"`  // empty if the cluster is degraded
	Served   Served          `json:"served"`
	Backups  *Backups        `json:"backups,omitempty"` // nil without a schedule
	Standby  *Standby        `json:"standby,omitempty"` // nil unless the cluster is a standby
	Nodes    []Node          `json:"nodes"`
	// WaitingStarts lists the node processes that may join only after an operator runs "holdfast recover node".
	WaitingStarts []state.UnsettledIncarnation `json:"waiting_starts"`
	Rebalance     partition.RebalanceSettings  `json:"rebalance"`
	Moves         []Move                       `json:"moves"`
	PlannedMoves  *int                         `json:"planned_moves,omitempty"` // only the leader knows them
	LastEvent     uint64                       `json:"last_event"`

	superseded       []string         // the codes that still apply but were replaced by a more specific finding
	largeCollections LargeCollections // includes the key names that the finding omits
}

// IsDegraded reports whether a finding is critical or a warning.
func (s *Status) IsDegraded() bool {
	return slices.ContainsFunc(s.Findings, func(f Finding) bool { return f.Severity != Info })
}

// Severity is the urgency of a finding.
type Severity string

// The severities of findings.
const (
	Critical Severity = "critical" // requests fail
	Warning  Severity = "warning"  // requests are served, but the cluster has lost some of its safety
	Info     Severity = "info"     // nothing needs immediate attention
)

// Finding is one cause with its effects. Its texts are whole sentences, and commands are in backticks.
type Finding struct {
	Code     string             `json:"code"` // stable, unlike the texts
	Severity Severity           `json:"severity"`
	Nodes    []partition.NodeID `json:"nodes"`
	Since    time.Time          `json:"since"` // when the finding began
	Title    string             `json:"title"`
	Detail   string             `json:"detail,omitempty"`
	ToDo     string             `json:"todo"`
	Wait     string             `json:"wait,omitempty"` // what happens if the operator does nothing
	Risk     string             `json:"risk,omitempty"`
	Runbook  string             `json:"runbook,omitempty"` // a heading of docs/operate/runbooks.md
}

// Served counts what the cluster still serves.
type Served struct {
	Partitions     int `json:"partitions"`
	Readable       int `json:"readable"`
	Writable       int `json:"writable"`
	Replicas       int `json:"replicas"`         // the number that the partitions should have
	ReplicasInSync int `json:"replicas_in_sync"` // excludes replicas on nodes that are down
}

// Node is a node with the numbers of its replicas, and with its own stats.
type Node struct {
	mapjson.Node
	Since     time.Time `json:"since,omitzero"` // the time of the last event about the node's state
	Primaries int       `json:"primaries"`
	Replicas  int       `json:"replicas"` // the replicas that are in sync according to the map
	Learners  int       `json:"learners"`
	Stats     *Stats    `json:"stats,omitempty"` // nil if the node did not respond
}

// Move is a move in progress. Rate and TimeLeft are zero while they are unknown.
type Move struct {
	mapjson.Move
	Rate     float64         `json:"rate,omitempty"` // in bytes per second
	TimeLeft mapjson.Seconds `json:"time_left,omitempty"`
}

// CoordinatorReport is the response to GET /v1/coordinator-report: what only a coordinator knows.
type CoordinatorReport struct {
	ID      string          `json:"id"`
	Machine string          `json:"machine,omitempty"`
	Cluster mapjson.Cluster `json:"cluster"`
	Nodes   []mapjson.Node  `json:"nodes"`
	Moves   mapjson.Moves   `json:"moves"`
	// PlannedMoves counts the moves that have not begun. Only the leader reports it, from its second report on.
	PlannedMoves *int                         `json:"planned_moves,omitempty"`
	ReplaceAfter mapjson.Seconds              `json:"replace_after"`
	FrozenMap    *FrozenMap                   `json:"frozen_map,omitempty"`
	Unsettled    []state.UnsettledIncarnation `json:"unsettled_incarnations"`
	Certificates CertificateExpiry            `json:"certificates"`
	Events       mapjson.Events               `json:"events"` // the events that the caller lacks
	Conditions   []Condition                  `json:"conditions,omitempty"`
	// ClockOffset is how many seconds the server's wall clock is ahead of the cluster time.
	ClockOffset float64 `json:"clock_offset,omitempty"`
	// Credentials lists the most urgent tokens and certificates of the server's clients.
	Credentials []httpaccess.Credential `json:"credentials,omitempty"`
	// RBACPolicyPercent is the result of access.Policy.PercentUsed.
	RBACPolicyPercent int `json:"rbac_policy_percent,omitempty"`
	// RefreshFailures lists the issuers whose keys could not be refreshed. Only the leader reports it.
	RefreshFailures []RefreshFailure `json:"refresh_failures,omitempty"`
}

// isFromLeader reports whether the report comes from the leader.
func (r *CoordinatorReport) isFromLeader() bool { return r.ID == r.Cluster.Leader }

// FrozenMap describes a map that is waiting for "holdfast recover map". adminjson.MapRecovery explains the fields.
type FrozenMap struct {
	FrozenPartitions []partition.ID     `json:"frozen_partitions"`
	Waiting          []partition.NodeID `json:"waiting"`
	Missing          []partition.NodeID `json:"missing"`
	UnapprovedNodes  []partition.NodeID `json:"unapproved_nodes"`
}
