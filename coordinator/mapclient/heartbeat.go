package mapclient

import (
	"cmp"
	"slices"
	"time"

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
	LearnerPaused       = liveness.LearnerPaused
	CertificateExpiring = liveness.CertificateExpiring
	KeyHot              = liveness.KeyHot
	TooManyConnections  = liveness.TooManyConnections
)

// heartbeatInterval is the time between heartbeats. The coordinators suspect a node that
// misses four heartbeats.
const heartbeatInterval = 250 * time.Millisecond

// sendHeartbeats sends heartbeats to every coordinator. Each coordinator evaluates the nodes by
// itself, so a new leader knows at once which nodes are live.
func (c *Client) sendHeartbeats() {
	ticks := time.NewTicker(heartbeatInterval)
	defer ticks.Stop()

	var pending undeliveredMap
	var gap leaderGap
	for {
		if c.fenced.Load() == nil { // a fenced process must not report for its node
			c.sendHeartbeat(&pending, &gap)
		}
		select {
		case <-c.ctx.Done():
			return
		case <-ticks.C:
		}
	}
}

func (c *Client) sendHeartbeat(pending *undeliveredMap, gap *leaderGap) {
	var r Report
	if c.config.Report != nil {
		r = c.config.Report()
	}
	if r.MapVersion == 0 {
		applied := c.layer.AppliedMap()
		r.MapVersion = applied.Version
		r.MapHistory = applied.History
	}
	r.Load.LargestReplicas = keepLargest(r.Load.LargestReplicas)
	r.MapPending = pending.pendingFor(time.Now(), r.MapVersion, c.Map().Version)
	r.Leaderless = gap.length(time.Now(), c.stream.leaderAt())

	body := protocol.EncodeAt(c.Map().ClusterVersion, protocol.Heartbeat{Report: r})
	for _, l := range c.coordinators() {
		_ = l.conn.Send(body) // a disconnected coordinator gets the next heartbeat
	}
}

// keepLargest shortens an application's list of sizes, because the coordinators reject a heartbeat with too many.
func keepLargest(sizes []ReplicaSize) []ReplicaSize {
	if len(sizes) <= MaxLargestReplicas {
		return sizes
	}

	largestFirst := func(a, b ReplicaSize) int { return cmp.Compare(b.Bytes, a.Bytes) }
	return slices.SortedFunc(slices.Values(sizes), largestFirst)[:MaxLargestReplicas]
}

// undeliveredMap is the oldest known map that the application has not acted on yet.
type undeliveredMap struct {
	version uint64
	seen    time.Time
}

// pendingFor returns how long a newer map has been waiting for the application. acted is the version of the
// last map that the application acted on, and newest is that of the newest known map.
func (u *undeliveredMap) pendingFor(now time.Time, acted, newest uint64) time.Duration {
	if acted >= u.version {
		u.version = newest
		u.seen = now
	}
	if acted >= newest {
		return 0
	}
	return now.Sub(u.seen)
}

const (
	// minLeaderGap is how long reports of a leader must be absent to count as a gap. It equals two keepalives.
	minLeaderGap = 500 * time.Millisecond
	// reportGapFor is how long heartbeats keep reporting a gap after it ends, because the node may not be
	// connected to the new leader yet.
	reportGapFor = 5 * time.Second
)

// leaderGap measures the time without a leader. A coordinator that was down itself cannot know that time.
type leaderGap struct {
	leaderAt time.Time     // the last report of a leader
	last     time.Duration // the length of the last gap that has ended
	endedAt  time.Time
}

// length returns the length of the gap that continues or has just ended, or 0. leaderAt is the time of the
// last report of a leader.
func (g *leaderGap) length(now, leaderAt time.Time) time.Duration {
	if leaderAt.IsZero() {
		return 0
	}

	if ended := leaderAt.Sub(g.leaderAt); !g.leaderAt.IsZero() && ended > minLeaderGap+heartbeatInterval {
		g.last = ended
		g.endedAt = now
	}
	g.leaderAt = leaderAt
	if now.Sub(g.endedAt) > reportGapFor {
		g.last = 0
	}

	if silent := now.Sub(leaderAt); silent > minLeaderGap {
		return max(silent, g.last)
	}
	return g.last
}
