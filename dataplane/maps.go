package dataplane

import (
	"log/slog"
	"time"

	"github.com/holdfast-io/holdfast/dataplane/internal/api/gateway"
	"github.com/holdfast-io/holdfast/dataplane/internal/replication/peer"
	"github.com/holdfast-io/holdfast/partition"
)

// A mapFollower passes each new map to the parts that depend on it. It receives one map at a time, so it needs no lock.
type mapFollower struct {
	scope    *scope
	fencer   *fencer
	replicas *localReplicas
	links    *peer.Links
	listener *peer.Listener
	gateway  *gateway.Gateway
	onMap    func(*partition.Map) // Config.OnMap

	storedSettings partition.Settings // the cluster's settings in the data directory
	copyLog        copyLog
}

func (f *mapFollower) setMap(m *partition.Map) {
	if f.scope.fenced() != nil {
		f.fencer.failIfAcceptedAgain()
		return
	}

	if err := f.replicas.storage.RaiseClusterVersion(m.ClusterVersion); err != nil {
		f.scope.log.Warn("cluster version not stored; retrying before the first write in its format",
			slog.Any("err", err))
	}
	if err := f.replicas.storage.RefreshMapVersion(m); err != nil {
		f.scope.log.Warn("map version not stored; retrying with the next map", slog.Any("err", err))
	}

	f.replicas.cluster.expectClocks(m)
	f.links.SetMap(m)
	f.listener.SetMap(m)
	f.replicas.snapshots.throttle.SetRate(m.Rebalance.Throttle)
	f.storeSettings(m)
	f.replicas.executors.SetMap(m)

	// A node that hands over its partitions becomes their learner, but it is not going to copy them.
	if !f.scope.leaving.Load() {
		f.copyLog.update(f.scope.log, m, f.scope.id)
	}
	if m.BlocksClients() {
		f.gateway.EndBlockedWatches(m)
	}
	if f.onMap != nil {
		f.onMap(m)
	}
}

// storeSettings writes changed settings to the data directory, before the replicas act on them. Coordinators
// that have lost their map take the settings from the nodes.
func (f *mapFollower) storeSettings(m *partition.Map) {
	if m.Settings == f.storedSettings {
		return
	}
	if err := f.replicas.storage.BindCluster(m.ClusterID, m.Settings); err != nil {
		f.scope.log.Warn("changed settings of the cluster not stored; retrying with the next map",
			slog.Any("err", err))
		return
	}
	f.storedSettings = m.Settings
}

// copyLog logs when this node begins and finishes copying a partition. It follows the node's learners in the map
// rather than incoming snapshots, because a primary that still has the missing entries sends no snapshot. The server's
// log handler summarizes the lines for each source.
type copyLog struct {
	active map[partition.ID]activeCopy
}

type activeCopy struct {
	source partition.NodeID
	began  time.Time
}

// update logs the copies that have begun, ended or changed their source since the previous map.
func (l *copyLog) update(log *slog.Logger, m *partition.Map, self partition.NodeID) {
	if l.active == nil {
		l.active = map[partition.ID]activeCopy{}
	}

	for i := range m.Partitions {
		p := &m.Partitions[i]
		c, isActive := l.active[p.ID]
		isLearner := p.IsLearner(self)
		hasNewSource := p.Primary != "" && p.Primary != c.source

		switch {
		case isLearner && hasNewSource:
			l.active[p.ID] = activeCopy{source: p.Primary, began: time.Now()}
			log.Info("copying replica", "partition", p.ID.String(), "source", string(p.Primary))
		case isActive && p.InSync(self):
			delete(l.active, p.ID)
			log.Info("replica copied and in sync", "partition", p.ID.String(), "source", string(c.source),
				"took", time.Since(c.began).Round(time.Millisecond))
		case isActive && !isLearner:
			delete(l.active, p.ID)
			log.Info("copy cancelled, because the partition is no longer assigned to this node",
				"partition", p.ID.String(), "source", string(c.source))
		}
	}
}
