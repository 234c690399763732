package simulation

import (
	"time"

	"github.com/holdfast-io/holdfast/dataplane/internal/replication/replica"
	"github.com/holdfast-io/holdfast/dataplane/simulation/violation"
	"github.com/holdfast-io/holdfast/partition"
)

// receiveMap handles a map from the stream. It ignores a map that is not newer.
func (p *process) receiveMap(m *partition.Map, encoding mapEncoding) {
	if p.currentMap != nil && m.Version <= p.currentMap.Version {
		return
	}
	if p.restartIfTooOld(m) {
		return
	}
	p.adoptMap(p.n.w.codec.recodeMap(p.currentMap, m, encoding))
}

// adoptMap makes a newer map the node's current one.
func (p *process) adoptMap(m *partition.Map) {
	if p.currentMap != nil && m.Version <= p.currentMap.Version {
		return
	}

	p.currentMap = m
	p.n.disk.settings = m.Settings
	p.n.w.logf("%s has map version %d", p.n.id, m.Version)

	if p.isRegistered() {
		p.checkMachine(m)
		p.persistAcceptance(m)
	}

	p.detectSuperseded(m)
	p.injectForeignConfiguration(m)
	p.inputToAllGroups(func(g *replica.ExecutorGroup, now replica.Time) { g.SetMap(now, m) })
	p.abandonRequests()
	p.disconnectMoved()

	switch {
	case p.isRegistered():
		p.wasRegistered = true
	case p.wasRegistered:
		p.restartUnregistered()
	}
	p.retryWaiting()
}

// persistAcceptance records on disk that a map names this incarnation. It must run before the replicas get that map.
func (p *process) persistAcceptance(m *partition.Map) {
	n := p.n
	if n.runsOnRestoredDisk() {
		n.w.fail(violation.Fencing, "%s: incarnation %v is accepted, but its directory was restored from before incarnation %v",
			n.id, p.self.Incarnation, n.originalDisk.incarnations.latest)
	}
	n.disk.raiseClusterVersion(m.ClusterVersion)
	n.disk.verifiedLogs = nil
	n.disk.incarnations.acceptLatest(m.Version)
}

// restartUnregistered handles a map that names another incarnation than the running one,
// because the registration of an earlier process came late. The coordinators reject this
// process from then on, so the operator restarts it.
func (p *process) restartUnregistered() {
	n := p.n
	p.wasRegistered = false
	if p.stopIfReplacedByClone() {
		return
	}

	n.w.coverage[lateRegistrations]++
	p.later(time.Second, func() {
		n.crash(processExit)
		n.start()
	})
}
