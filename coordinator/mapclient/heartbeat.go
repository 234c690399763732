package mapclient

import (
	"cmp"
	"slices"
	"time"

	"github.com/holdfast-io/holdfast/coordinator/core/protocol"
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
	r.MapPending = pending.observe(time.Now(), r.MapVersion, c.Map().Version)
	r.Leaderless = gap.observe(time.Now(), c.stream.leaderAt())

	body := protocol.EncodeAt(c.Map().ClusterVersion, protocol.Heartbeat{Report: r})
	for _, coord := range c.coordinators() {
		_ = coord.conn.Send(body) // a disconnected coordinator gets the next heartbeat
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

// observe returns how long a newer map has been waiting for the application. acted is the version of the
// last map that the application acted on, and newest is that of the newest known map. Once the application has
// acted on the tracked map, observe starts to track the newest one.
func (u *undeliveredMap) observe(now time.Time, acted, newest uint64) time.Duration {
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

// observe records leaderAt, the time of the latest report of a leader. It returns the length of the gap that
// continues or has just ended, or 0.
func (g *leaderGap) observe(now, leaderAt time.Time) time.Duration {
	if leaderAt.IsZero() {
		return 0
	}

	// Reports are sampled once per heartbeat, so they can seem one interval further apart than they were.
	betweenReports := leaderAt.Sub(g.leaderAt)
	if !g.leaderAt.IsZero() && betweenReports > minLeaderGap+heartbeatInterval {
		g.last = betweenReports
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
