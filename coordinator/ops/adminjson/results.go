package adminjson

import (
	"github.com/holdfast-io/holdfast/partition"
)

// Result is the result of a command that changes a node, a coordinator or a setting.
type Result struct {
	Version        uint64                      `json:"version"` // the map's version after the command
	Node           partition.NodeID            `json:"node,omitempty"`
	Membership     partition.Membership        `json:"membership"`
	Weight         partition.Weight            `json:"weight,omitempty"`
	Rebalance      partition.RebalanceSettings `json:"rebalance"`
	ClusterVersion partition.ClusterVersion    `json:"cluster_version"` // the cluster version after the command
	Done           bool                        `json:"done"`            // false in a preview, which changes nothing
	Operation      string                      `json:"operation_id,omitempty"`

	// MayLose describes the data that may be lost by removing a node without draining it.
	MayLose string `json:"may_lose,omitempty"`

	// Incarnation identifies the start of the node that a preview refers to.
	Incarnation uint64 `json:"incarnation,omitempty"`
}

// RBACPolicyResult is the result of a change to users, tokens, roles or revoked certificates.
type RBACPolicyResult struct {
	Version uint64 `json:"version"` // the RBAC policy's version after the change

	// MissingNodes lists the nodes and coordinators that may still enforce the old policy, because they are
	// disconnected or did not confirm the change within 5 s.
	MissingNodes []string `json:"missing_nodes"`
	Warnings     []string `json:"warnings,omitempty"`
	Operation    string   `json:"operation_id"`
}

// PartitionRecovery is the result or the preview of recovering a partition.
type PartitionRecovery struct {
	Partition partition.ID     `json:"partition"`
	Node      partition.NodeID `json:"node"`  // the node whose replica becomes primary
	Done      bool             `json:"done"`  // false in a preview, which changes nothing
	Epoch     partition.Epoch  `json:"epoch"` // the epoch after the recovery, or the current one in a preview
	MayLose   string           `json:"may_lose"`
	Next      string           `json:"next,omitempty"` // a hint on how to confirm a preview
	Operation string           `json:"operation_id,omitempty"`

	// Unverified reports that the promoted replica is now waiting to compare its log with another replica's.
	// Recovering the partition a second time ends that wait.
	Unverified bool `json:"unverified,omitempty"`
}

// MapRecovery is the result or the preview of rebuilding the partition map from the nodes' reports.
type MapRecovery struct {
	Frozen bool `json:"frozen"` // true while the map is waiting to be recovered
	Done   bool `json:"done"`   // false in a preview, which changes nothing

	// ReportsRevision identifies the reports that a preview is based on. The confirming request sends it back.
	ReportsRevision uint64 `json:"reports_revision,omitempty"`

	// Version is the map's version after the recovery, or the current one in a preview.
	Version uint64 `json:"version"`

	Reported []partition.NodeID `json:"reported"` // the nodes that have reported their replicas
	Missing  []partition.NodeID `json:"missing"`  // the nodes that must still report or be declared lost

	// UnapprovedNodes hold the only replica of some partition, but run at a new address. An operator must accept them
	// with "holdfast recover node".
	UnapprovedNodes []partition.NodeID `json:"unapproved_nodes"`

	// Waiting lists the nodes whose incarnations the map does not know. They serve only if they received a map earlier.
	Waiting []partition.NodeID `json:"waiting"`
	Lost    []partition.NodeID `json:"lost"` // the nodes declared lost

	// RBACPolicyFrom lists the nodes that store the most common RBAC policy, which the coordinators adopt if they have
	// lost their own.
	RBACPolicyFrom []partition.NodeID `json:"rbac_policy_from,omitempty"`

	// Settings take effect after the recovery. They are the newest found in the map or on any node.
	Settings partition.Settings `json:"settings"`

	// FrozenPartitions lists the partitions whose nodes know a newer configuration than the map.
	FrozenPartitions []partition.ID `json:"frozen_partitions"`

	// Partitions describes the partitions whose replicas change or that may lose data.
	Partitions []MapRecoveryPartition `json:"partitions"`

	Problem   string `json:"problem,omitempty"`
	Operation string `json:"operation_id,omitempty"`
}

// MapRecoveryPartition describes how recovering the map changes one partition.
type MapRecoveryPartition struct {
	ID      partition.ID    `json:"id"`
	Epoch   partition.Epoch `json:"epoch"`   // the epoch in the map before the recovery
	Adopted partition.Epoch `json:"adopted"` // the epoch on the nodes, from which the partition continues

	// The remaining fields describe the partition after the recovery.
	Primary  partition.NodeID   `json:"primary"`
	Replicas []partition.NodeID `json:"replicas"`
	Learners []partition.NodeID `json:"learners"`
	Eligible []partition.NodeID `json:"eligible"`
	MayLose  string             `json:"may_lose,omitempty"`
}
