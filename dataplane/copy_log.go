package dataplane

import (
	"log/slog"
	"time"

	"github.com/holdfast-io/holdfast/partition"
)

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
