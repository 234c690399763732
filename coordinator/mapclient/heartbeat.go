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

	var pending pendingMap
	var gap leaderGap
	for {
		if c.acceptance.fenced.Load() == nil { // a fenced process must not report for its node
			c.sendHeartbeat(&pending, &gap)
		}
		select {
		case <-c.ctx.Done():
			return
		case <-ticks.C:
		}
	}
}

func (c *Client) sendHeartbeat(pending *pendingMap, gap *leaderGap) {
	var r Report
	if c.config.Report != nil {
		r = c.config.Report()
	}
	if r.MapVersion == 0 { // the application leaves the version to the client
		applied := c.layer.AppliedMap()
		r.MapVersion = applied.Version
		r.MapHistory = applied.History
	}
	r.Load.LargestReplicas = keepLargest(r.Load.LargestReplicas)
	r.MapPending = pending.observe(time.Now(), r.MapVersion, c.Map().Version)
	r.Leaderless = gap.observe(time.Now(), c.stream.leaderAt())

	body := protocol.EncodeAt(c.Map().ClusterVersion, protocol.Heartbeat{Report: r})
	for _, link := range c.allLinks() {
		_ = link.transport.Send(body) // a disconnected coordinator gets the next heartbeat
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

// pendingMap is the oldest known map that the application has not acted on yet.
type pendingMap struct {
	version uint64
	seen    time.Time // when observe began to track this version
}

// observe returns how long a newer map has been waiting for the application. acted is the version of the
// last map that the application acted on, and newest is that of the newest known map. Once the application has
// acted on the tracked map, observe starts to track the newest one.
func (p *pendingMap) observe(now time.Time, acted, newest uint64) time.Duration {
	if acted >= p.version {
		p.version = newest
		p.seen = now
	}
	if acted >= newest {
		return 0
	}
	return now.Sub(p.seen)
}

const (
	// minLeaderGap is how long no keepalive must name a leader for that to count as a gap. It spans two keepalives.
	minLeaderGap = 500 * time.Millisecond
	// reportGapFor is how long heartbeats keep reporting a gap after it ends, because the node may not be
	// connected to the new leader yet.
	reportGapFor = 5 * time.Second
)

// leaderGap measures how long the coordinators have had no leader. Nodes report this time, because a coordinator that
// was down itself cannot know it.
type leaderGap struct {
	leaderAt time.Time     // the last report of a leader
	last     time.Duration // the length of the last gap that has ended
	endedAt  time.Time
}

// observe records leaderAt, the time of the latest report of a leader. It returns the length of the gap that
// continues or has just ended, or 0.
func (g *leaderGap) observe(now, leaderAt time.Time) time.Duration {
	if leaderAt.IsZero() {
		return 0 // no coordinator has reported a leader yet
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
