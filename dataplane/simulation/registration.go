package simulation

import (
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/holdfast-io/holdfast/coordinator/core/liveness"
	"github.com/holdfast-io/holdfast/coordinator/core/state"
	"github.com/holdfast-io/holdfast/partition"
)

// registrationState is what a process reports when it registers.
type registrationState struct {
	wasRegistered   bool                  // some map named this incarnation
	accepted        partition.Incarnation // the last incarnation that the coordinators accepted
	acceptedVersion uint64                // the version of the map that showed that incarnation
	unaccepted      []partition.Incarnation
	reportedCopies  []partition.StoredReplica
}

// sendToLeader runs a function at the leader. The request goes through a random
// coordinator.
func (p *process) sendToLeader(run func(c *coordinator)) {
	w := p.n.w
	via := w.raft.randomCoordinator()
	w.net.send(p.n.index, via.index, func() {
		if via.up {
			via.forwardToLeader(run)
		}
	})
}

// register asks the leader to add this incarnation to the map, and retries until the map names it.
func (p *process) register() {
	w := p.n.w
	if p.mapCoordinator == noCoordinator {
		p.openMapStream()
	}
	if p.isRegistered() {
		return
	}
	if p.isRemoved() {
		p.rejoinWithEmptyDisk()
		return
	}

	r := p.registration()
	p.sendToLeader(func(c *coordinator) { c.handleRegistration(p, r) })
	p.later(w.between(100*time.Millisecond, 400*time.Millisecond), p.register)
}

// handleRegistration proposes a registration at the leader, unless an earlier process of the node may still run.
func (c *coordinator) handleRegistration(p *process, r state.RegisterNode) {
	frozen := c.machine.FrozenMap()
	m := frozen.WithReported(c.machine.Map(), &r.Node)
	claim, silent := c.detector.EvaluateClaim(c.now(), m, &r.Node, c.hasConnectionTo(&r.Node))
	switch claim {
	case liveness.ClaimPending: // the process will ask again
	case liveness.ClaimRejected:
		c.w.coverage[clonesRejected]++
		c.w.logf("incarnation %v of %s at %s is rejected: the coordinators still hear from the earlier one",
			p.self.Incarnation, p.n.id, r.Node.PeerAddr)
		if p.n == c.w.spare() {
			c.w.after(c.w.between(0, 100*time.Millisecond), c.w.resolveClone)
		}
	case liveness.ClaimGranted:
		r.SilentIncarnation = silent
		r.LiveNodes = c.detector.Live(c.now(), c.machine.Map())
		c.propose(r, func(result *state.Result) {
			// A recovery does not wait for a node that neither the old map nor a report names.
			if result != nil && errors.Is(result.Err, state.ErrStoreAbandoned) && p.n.process == p {
				p.rejoinWithEmptyDisk()
			}
		})
	}
}

// registration returns what the node registers with.
func (p *process) registration() state.RegisterNode {
	r := state.RegisterNode{
		Node: partition.Node{
			ID:                    p.n.id,
			Store:                 p.self.Store,
			IncarnationNumber:     p.self.Incarnation.Number,
			IncarnationID:         p.self.Incarnation.ID,
			HTTPAddr:              fmt.Sprintf("%s-%d:7070", p.n.id, p.n.address),
			PeerAddr:              p.n.peerAddr(),
			Zone:                  p.n.zone,
			Machine:               p.n.machine,
			Weight:                1,
			HighestClusterVersion: p.highestClusterVersion,
		},
		ClusterVersion:      p.n.disk.clusterVersion,
		AcceptedIncarnation: p.accepted,
		AcceptedMapVersion:  p.acceptedVersion,
		LaterIncarnations:   p.unaccepted,
	}

	if p.currentMap != nil {
		r.MapStamp = p.currentMap.Stamp()
		r.ClusterVersion = max(r.ClusterVersion, p.currentMap.ClusterVersion)
	}
	r.Settings = p.n.disk.settings
	r.Replicas = p.reportedCopies
	return p.n.w.codec.recodeRegistration(p.n.w.profile.oldBinary(), r)
}

// hasConnectionTo reports whether the process that the map names for the newcomer's node is
// connected to this coordinator.
func (c *coordinator) hasConnectionTo(newcomer *partition.Node) bool {
	w := c.w
	mapped, known := c.machine.Map().Node(newcomer.ID)
	return known && slices.ContainsFunc(w.nodes, func(n *node) bool {
		if !n.up || n.id != mapped.ID {
			return false
		}
		isMapped := n.process.self.Store == mapped.Store && n.process.self.Incarnation == mapped.Incarnation()
		return isMapped && w.net.isConnected(n.index, c.index)
	})
}

// isRegistered reports whether the node's map names this incarnation.
func (p *process) isRegistered() bool {
	if p.currentMap == nil {
		return false
	}
	n, ok := p.currentMap.Node(p.n.id)
	return ok && n.Store == p.self.Store && n.Incarnation() == p.self.Incarnation
}
