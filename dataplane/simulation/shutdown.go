package simulation

import (
	"slices"
	"time"

	"github.com/holdfast-io/holdfast/dataplane/internal/replication/replica"
	"github.com/holdfast-io/holdfast/partition"
)

const (
	shutdownPollInterval = 10 * time.Millisecond
	shutdownTimeout      = 3 * time.Second // the handover may take this long
)

// shutDown begins a graceful shutdown. The node revokes its read grants, and its
// heartbeats announce that it is leaving. The process exits when the node is in no in-sync set, or
// after shutdownTimeout.
func (n *node) shutDown() {
	w := n.w
	p := n.process
	if !n.up || p.shuttingDown {
		return
	}

	w.logf("%s begins a graceful shutdown", n.id)
	w.coverage[faultShutdown]++
	p.shuttingDown = true
	p.inputToAllGroups(func(g *replica.ExecutorGroup, now replica.Time) { g.BeginShutdown(now) })
	p.awaitHandover(w.now.add(shutdownTimeout))
}

// awaitHandover stops the process when the node is out of all in-sync sets, or at the deadline.
func (p *process) awaitHandover(until instant) {
	w := p.n.w
	p.later(shutdownPollInterval, func() {
		if !p.grantsReleased {
			p.grantsReleased = !slices.ContainsFunc(p.groups, func(g *executorGroup) bool {
				return !g.replicas.GrantsSettled(p.now())
			})
		}

		switch {
		case p.grantsReleased && p.isOutOfSync():
			w.coverage[gracefulShutdowns]++
		case w.now < until:
			p.awaitHandover(until)
			return
		default: // the handover has timed out
		}

		p.n.disk.verifiedLogs = p.verifiedLogs()
		p.n.crash(processExit)
		p.n.startAfter(w.drawDuration(4 * time.Second))
	})
}

// verifiedLogs returns the partitions whose logs are known to be complete, which a clean stop records.
func (p *process) verifiedLogs() (ids []partition.ID) {
	for _, g := range p.groups {
		g.replicas.Copies(func(c replica.Copy) {
			if c.Verified && !p.isFenced() {
				ids = append(ids, c.Partition)
			}
		})
	}
	return ids
}

func (p *process) isOutOfSync() bool {
	if p.currentMap == nil {
		return true
	}
	for i := range p.currentMap.Partitions {
		if p.currentMap.Partitions[i].InSync(p.n.id) {
			return false
		}
	}
	return true
}
