package simulation

import (
	"time"

	"github.com/holdfast-io/holdfast/coordinator/core/liveness"
	"github.com/holdfast-io/holdfast/coordinator/core/protocol"
	"github.com/holdfast-io/holdfast/dataplane/simulation/internal/model"
	"github.com/holdfast-io/holdfast/partition"
)

// heartbeat sends the node's health to all coordinators.
func (p *process) heartbeat() {
	w := p.n.w
	p.later(heartbeatInterval, p.heartbeat)
	if p.isFenced() {
		return // a fenced process must not act as the node
	}
	p.maintainMapStream()
	p.reportIfMapFrozen()

	report := recodeAt(w.codec, w.profile.oldBinary(), protocol.Heartbeat{Report: p.healthReport()}).Report
	for _, c := range w.raft.coordinators {
		w.net.send(p.n.index, c.index, func() {
			if c.up {
				c.compareMap(p.n.id, partition.Stamp{Version: report.MapVersion, History: report.MapHistory})
				c.detector.Heartbeat(c.now(), liveness.NodeIncarnation(p.self), report)
			}
		})
	}
}

// healthReport returns the node's health, as heartbeats carry it.
func (p *process) healthReport() liveness.Report {
	pending := p.n.disk.pendingTime()
	r := liveness.Report{
		OldestFsync:    pending,
		OldestUnsynced: 2 * pending, // a record may have waited for the end of the previous sync too
		Leaving:        p.grantsReleased,
		Resigned:       p.grantsReleased,
	}
	r.Load.Operations = uint64(time.Duration(p.n.w.now).Milliseconds()) // the cluster is never idle, so moves are paced

	// An intact WAL lets the coordinators accept a log that no other replica can verify, which begins a new lineage.
	r.IntactWAL = p.n.w.mayChangeLineage()
	r.UnreachableNodes = p.unreachableNodes()

	if p.currentMap != nil {
		r.MapVersion = p.currentMap.Version
		r.MapHistory = p.currentMap.History
	}
	model.ReportReplicas(&r, p.now(), p.statuses)
	return r
}
