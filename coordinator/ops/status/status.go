// Package status defines the JSON in which servers describe the cluster: its status, its activity, and the reports of
// its nodes. Package health gathers and diagnoses them. Because applications link this package through the admin
// client, it must not import the code of a server.
//
// This package is not a supported API: it may change in any release.
package status

import (
	"fmt"
	"slices"
	"time"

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
	// Impaired lists the partitions that are not healthy, the worst first.
	Impaired []ImpairedPartitions `json:"impaired,omitempty"`
	Backups  *Backups             `json:"backups,omitempty"` // nil without a schedule
	Standby  *Standby             `json:"standby,omitempty"` // nil unless the cluster is a standby
	Nodes    []Node               `json:"nodes"`
	// WaitingStarts lists the node processes that may join only after an operator runs "holdfast recover node".
	WaitingStarts     []WaitingStart              `json:"waiting_starts"`
	Rebalance         partition.RebalanceSettings `json:"rebalance"`
	Moves             []Move                      `json:"moves"`
	PlannedMoves      *int                        `json:"planned_moves,omitempty"`   // only the leader knows them
	AreMovesThrottled bool                        `json:"moves_throttled,omitempty"` // planned moves wait for the throttle
	LastEvent         uint64                      `json:"last_event"`
	// CommandsBlocked says why the coordinators would reject all commands for nodes and moves, or is "".
	CommandsBlocked string `json:"commands_blocked,omitempty"`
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

// MachineRisk is the code of the finding that the loss of one machine would stop writes or elections.
const MachineRisk = "machine-risk"

// LargeCollectionsCode is the code of the only finding whose detail can name keys.
const LargeCollectionsCode = "large-collections"

// These are the codes of the findings that the continuous backup lacks changes.
const (
	BackupBehindCode = "backup-behind"
	BackupGapCode    = "backup-gap"
)

// Served counts what the cluster still serves.
type Served struct {
	Partitions     int `json:"partitions"`
	Readable       int `json:"readable"`
	Writable       int `json:"writable"`
	Replicas       int `json:"replicas"`         // the number that the partitions should have
	ReplicasInSync int `json:"replicas_in_sync"` // excludes replicas on nodes that are down
	// IsClosed means that the cluster rejects its clients whatever the counts say, as a standby does.
	IsClosed bool `json:"closed,omitempty"`
}

// PartitionCondition says how a partition is impaired.
type PartitionCondition string

// The conditions of partitions, the worst first.
const (
	Unavailable     PartitionCondition = "unavailable"      // reads and writes fail
	ReadOnly        PartitionCondition = "read-only"        // writes fail
	Damaged         PartitionCondition = "damaged"          // requests for some keys fail
	UnderReplicated PartitionCondition = "under-replicated" // requests are served, with less safety
)

// ImpairedPartitions are the partitions that are in one condition for the same reason.
type ImpairedPartitions struct {
	Condition  PartitionCondition `json:"condition"`
	Detail     string             `json:"detail"` // whole sentences about one such partition
	Partitions []partition.ID     `json:"partitions"`
}

// Node is a node with the numbers of its replicas, and with its own stats.
type Node struct {
	mapjson.Node
	Since     time.Time `json:"since,omitzero"` // the time of the last event about the node's state
	Primaries int       `json:"primaries"`
	Replicas  int       `json:"replicas"` // the replicas that are in sync according to the map
	Learners  int       `json:"learners"`
	Stats     *Stats    `json:"stats,omitempty"` // nil if the node did not respond
	// DrainBlocked says why the coordinators would reject a drain or a removal of the node, or is "".
	DrainBlocked string `json:"drain_blocked,omitempty"`
}

// WaitingStart is a node process that could not register. It is converted from the coordinators'
// state.UnsettledIncarnation, which explains the fields, so that clients need not link their state machine.
type WaitingStart struct {
	Node                partition.NodeID      `json:"node"`
	Store               partition.StoreID     `json:"store_id"`
	PeerAddr            string                `json:"peer_addr"`
	Incarnation         partition.Incarnation `json:"incarnation"`
	AcceptedIncarnation partition.Incarnation `json:"accepted_incarnation"`
	HighestIncarnation  uint64                `json:"highest_incarnation"`
	Conflicting         bool                  `json:"conflicting"`
	AddressChanged      bool                  `json:"address_changed"`
	Approved            bool                  `json:"approved"`
}

// Move is a move in progress. Rate and TimeLeft are zero while they are unknown.
type Move struct {
	mapjson.Move
	Rate     float64         `json:"rate,omitempty"` // in bytes per second
	TimeLeft mapjson.Seconds `json:"time_left,omitempty"`
}

// Backups is the state of the backup schedule.
type Backups struct {
	Schedule  partition.BackupSchedule `json:"schedule"`
	Node      partition.NodeID         `json:"node"`           // the node that makes the next backup
	Last      *Backup                  `json:"last,omitempty"` // nil before the first backup
	IsOverdue bool                     `json:"overdue"`
	// IsStale means that newer backups and recovery points may exist, because no coordinator can record them.
	IsStale bool `json:"stale,omitempty"`

	Continuous *ContinuousBackup `json:"continuous,omitempty"` // nil unless the schedule stores changes
}

// Backup is a scheduled backup.
type Backup struct {
	Name  string    `json:"name"`
	Time  time.Time `json:"time"`
	Bytes int64     `json:"bytes"`
}

// ContinuousBackup is the state of the continuous backup.
type ContinuousBackup struct {
	Node partition.NodeID `json:"node"` // the node that writes the change files
	// WindowFrom and NewestPoint bound the times that can be restored. WindowFrom is zero without a base backup.
	WindowFrom  time.Time `json:"window_from,omitzero"`
	NewestPoint time.Time `json:"newest_point,omitzero"`
	// GapFrom and GapTo bound the latest period that cannot be restored. GapTo is zero until a base backup ends it.
	GapFrom  time.Time `json:"gap_from,omitzero"`
	GapTo    time.Time `json:"gap_to,omitzero"`
	IsBehind bool      `json:"behind"`
}

// Standby is the state of a cluster that follows the continuous backup of another one.
type Standby struct {
	Source partition.StandbySource `json:"source"`
	Node   partition.NodeID        `json:"node"`          // the node that applies the changes
	Time   time.Time               `json:"time,omitzero"` // the last applied point; zero while a base backup is loaded
	// LoadedPartitions counts the partitions of the base backup that are loaded.
	LoadedPartitions int     `json:"loaded_partitions"`
	LagSeconds       float64 `json:"lag_seconds"`
	IsBehind         bool    `json:"behind"`
	// IsStale means that the lag may be smaller, because no coordinator can record the progress.
	IsStale bool `json:"stale,omitempty"`
}

// StandbyOf summarizes the state in the map.
func StandbyOf(s *partition.Standby, now time.Time) *Standby {
	out := &Standby{
		Source:           s.Source,
		LoadedPartitions: s.Progress.Partitions,
		LagSeconds:       s.Lag(now).Round(time.Millisecond).Seconds(),
		IsBehind:         s.IsBehind(now),
	}
	if s.Progress.Point.IsSet() {
		out.Time = s.Progress.Point.UTC()
	}
	return out
}

// String describes the standby in one line.
func (s *Standby) String() string {
	if s.Time.IsZero() {
		unit := "partitions"
		if s.LoadedPartitions == 1 {
			unit = "partition"
		}
		return fmt.Sprintf("loading a base backup from %s, %d %s done", s.Source.URL, s.LoadedPartitions, unit)
	}
	if s.IsStale {
		return fmt.Sprintf("lag unknown, last recorded at %s; follows %s", s.Time.Format(time.RFC3339), s.Source.URL)
	}
	lag := time.Duration(s.LagSeconds * float64(time.Second)).Round(time.Second / 10)
	return fmt.Sprintf("lag %v, at %s; follows %s", lag, s.Time.Format(time.RFC3339), s.Source.URL)
}
