package replica

import "github.com/holdfast-io/holdfast/partition"

// moveTargets are the nodes that the map's move of this partition is about, as its primary sees
// them; "" for none.
type moveTargets struct {
	successor partition.NodeID // is to become primary
	outgoing  partition.NodeID // is to leave the in-sync set
	incoming  partition.NodeID // a learner that is to join the in-sync set
	movedAway partition.NodeID // has left, or is about to: it is not added again
}

// applyMove takes the partition's move from the map. From now on the primary gives no read grants
// that the next change would have to wait for.
func (r *replica) applyMove(m *partition.Map) {
	last := r.move
	r.move = r.targetsOfMove(m)
	if r.move.incoming != last.incoming {
		r.throttled = false
		r.queueSend() // the throttle may no longer apply to a learner
	}
	if r.move.successor != last.successor || r.move.outgoing != last.outgoing {
		r.g.beacons.due = true
	}
}

func (r *replica) targetsOfMove(m *partition.Map) (t moveTargets) {
	move, underway := m.Move(r.id)
	if !underway || r.conf == nil || r.conf.Primary != r.self() {
		return t
	}
	t.successor = partition.Successor(move, r.conf)
	t.outgoing = partition.OutgoingReplica(move, r.conf, r.g.cfg.MinInSync)
	if move.To == "" || r.conf.InSync(move.To) {
		t.movedAway = move.From
	} else {
		t.incoming = move.To
	}
	return t
}

// handOver proposes another primary if these conditions hold:
//
//   - All read grants have ended, so the successor does not wait for them (L4).
//   - The successor is intact, has everything committed, and has answered in this epoch. If it missed the
//     epoch, it could not tell which grants were given in it, and would block commits (L6).
//   - The successor may take partitions over. A node that started recently may not (L5).
func (r *replica) handOver(successor partition.NodeID, reason string) {
	pr, reply := r.progressOf(successor), r.g.beacons.lastReplies[successor]
	if reply.from != r.g.peers[successor] || reply.starting {
		return
	}
	if pr == nil || !pr.isIntact() || !pr.knowsEpoch || pr.state != stateReplicate || pr.match < r.committed || r.g.now < max(r.lastGrantEnd(), r.unknownGrantsUntil) {
		return
	}
	r.proposeChange(r.conf.Replicas, successor, reason, false)
}
