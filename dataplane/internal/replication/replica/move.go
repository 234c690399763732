package replica

import (
	"github.com/holdfast-io/holdfast/partition"
)

// A move changes the in-sync set through ordinary proposals, so it needs no safety rules of its own. The primary only
// chooses their moment: it waits for read grants beforehand, so that writes do not have to wait afterwards (L4).

// moveTargets lists the nodes involved in this partition's move, as the primary sees it. Any field may be noNode.
type moveTargets struct {
	successor partition.NodeID // the next primary
	outgoing  partition.NodeID // the replica that will leave the in-sync set
	incoming  partition.NodeID // the learner that will join the in-sync set
	movedAway partition.NodeID // the replica that has left or is about to leave, and must not be added again
}

// applyMove takes the partition's move from the map. From now on the primary gives no read grants
// that the next change would have to wait for.
func (r *replica) applyMove(m *partition.Map) {
	previous := r.move
	r.move = r.targetsOfMove(m)

	if r.move.incoming != previous.incoming {
		r.throttled = false
		r.queueSend() // the throttle may no longer apply to a learner
	}
	if r.move.successor != previous.successor || r.move.outgoing != previous.outgoing {
		r.group.beacons.due = true
	}
}

func (r *replica) targetsOfMove(m *partition.Map) (t moveTargets) {
	move, isMoving := m.Move(r.id)
	if !isMoving || r.conf == nil || r.conf.Primary != r.self() {
		return t
	}

	t.successor = partition.Successor(move, r.conf)
	t.outgoing = partition.OutgoingReplica(move, r.conf)
	if move.To == noNode || r.conf.InSync(move.To) {
		t.movedAway = move.From
	} else {
		t.incoming = move.To
	}
	return t
}

// handOver proposes another primary if these conditions hold:
//
//   - All read grants have expired or were returned, so the successor waits for no grant (L4).
//   - The successor is in sync, stores every committed entry, and has replied in this epoch. A successor
//     that missed epochs may not know their grants, and would then block commits (L6).
//   - The successor may take partitions over. A node that started recently may not (L5).
func (r *replica) handOver(successor partition.NodeID, reason string) {
	reply := r.group.beacons.lastReplies[successor]
	if reply.from != r.group.peers[successor] || reply.starting {
		return
	}

	pr := r.progressOf(successor)
	if pr == nil || !pr.inSync {
		return
	}
	isUpToDate := pr.knowsEpoch && pr.state == stateReplicate && pr.match >= r.committed
	if !isUpToDate || r.hasOutstandingGrants() {
		return
	}

	r.proposeChange(r.conf.Replicas, successor, reason, addsNoReplica)
}
