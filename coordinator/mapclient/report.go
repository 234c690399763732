package mapclient

import (
	"github.com/holdfast-io/holdfast/coordinator/core/liveness"
	"github.com/holdfast-io/holdfast/coordinator/core/protocol"
)

// Report is the content of a node's heartbeat.
type Report = protocol.Report

// CorruptReplica is a replica that a heartbeat reports as corrupt.
type CorruptReplica = liveness.CorruptReplica

// WaitingLog is an unverified log in a heartbeat.
type WaitingLog = liveness.WaitingLog

// Learner is the progress of a learner in a heartbeat.
type Learner = liveness.Learner

// ReplicaSize is the disk space that a replica takes.
type ReplicaSize = liveness.ReplicaSize

// MaxLargestReplicas limits the sizes in a heartbeat.
const MaxLargestReplicas = liveness.MaxLargestReplicas

// NotServing is a partition that a heartbeat reports as not served yet.
type NotServing = liveness.NotServing

// Notice is a finding that only the node knows. A heartbeat carries at most MaxNotices.
type Notice = liveness.Notice

// MaxNotices limits the notices of a heartbeat.
const MaxNotices = liveness.MaxNotices

// The kinds of notices.
const (
	ReplicaCorrupt      = liveness.ReplicaCorrupt
	TTLsPaused          = liveness.TTLsPaused
	LearnerPaused       = liveness.LearnerPaused
	CertificateExpiring = liveness.CertificateExpiring
	KeyHot              = liveness.KeyHot
	TooManyConnections  = liveness.TooManyConnections
)
