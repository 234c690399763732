package simulation

import (
	"time"

	"github.com/holdfast-io/holdfast/coordinator/core/state"
	"github.com/holdfast-io/holdfast/dataplane/internal/replication/replica"
	"github.com/holdfast-io/holdfast/dataplane/simulation/violation"
	"github.com/holdfast-io/holdfast/partition"
)

// A process is superseded when it receives a map that names another incarnation of its node. From
// then on the process must neither serve, acknowledge, grant, release, propose nor write anything
// (rule F1). It must not wait for the coordinators to confirm that.

// detectSuperseded marks the process if a new map names another incarnation of its node.
// Restored coordinators may name an earlier incarnation of the same store. The process then
// registers again, which shows that the map is old.
func (p *process) detectSuperseded(m *partition.Map) {
	mapped, known := m.Node(p.n.id)
	if p.superseded || !p.wasRegistered || !known {
		return
	}

	sameStore := mapped.Store == p.self.Store
	if sameStore && mapped.Incarnation() == p.self.Incarnation {
		return
	}
	if sameStore && p.n.w.raft.wasRestored() && !p.self.Incarnation.SupersededBy(mapped.Incarnation()) {
		return
	}

	p.superseded = true
	for _, g := range p.groups {
		g.responsesAllowed = g.isBatching
	}
	p.n.w.coverage[processesFenced]++
	p.n.w.logf("%s is superseded by incarnation %v of store %s", p.n.id, mapped.Incarnation(), mapped.Store)
}

// checkFencedOutput checks that a superseded process sends and writes nothing. It may only
// end what is in progress, with an unknown outcome or without a result.
func (g *executorGroup) checkFencedOutput(out *replica.Output) {
	p := g.p
	if !p.superseded {
		return
	}

	if len(out.Messages)+len(out.Records)+len(out.Changes)+len(out.SnapshotRequests) > 0 {
		p.n.w.fail(violation.Fencing, "%s is superseded, but sends %d messages, %d records, %d proposals and %d snapshots, want none",
			p.n.id, len(out.Messages), len(out.Records), len(out.Changes), len(out.SnapshotRequests))
	}

	// Responses to inputs from before the new map are still valid.
	if g.responsesAllowed {
		g.responsesAllowed = false
		return
	}
	for i := range out.Responses {
		resp := &out.Responses[i]
		if resp.Outcome != replica.Unknown && resp.Outcome != replica.NotPrimary && resp.Outcome != replica.TimedOut {
			p.n.w.fail(violation.Fencing, "%s is superseded, but responds to an operation on %s with outcome %d",
				p.n.id, resp.Partition, resp.Outcome)
		}
	}
}

// checkFencedRead checks that a superseded process serves no read from its own copy.
func (p *process) checkFencedRead(q *request) {
	if p.superseded {
		p.n.w.fail(violation.Fencing, "%s is superseded, but serves %s from its own copy", p.n.id, q.call)
	}
}

// abandonIfFenced ends a request if its process is fenced, and reports whether the process is fenced. A
// fenced process does not forward the request to another node.
func (q *request) abandonIfFenced() bool {
	if !q.p.isFenced() {
		return false
	}
	d := q.routing.Abandon(q.p.now())
	q.world().coverage[requestsAbandoned]++
	q.finish(d.Verdict, d.Response)
	return true
}

// abandonRequests ends all requests at a process that has just been fenced.
func (p *process) abandonRequests() {
	if !p.isFenced() {
		return
	}
	for len(p.requests) > 0 {
		p.requests[0].abandonIfFenced() // this removes the request from the list
	}
}

// pauseOrIsolate pauses a node, cuts it off, or does nothing.
func (w *world) pauseOrIsolate(n *node) {
	switch w.pick(3) {
	case 0:
		n.pause(w.between(0, 4*time.Second))
	case 1:
		w.isolateNode(n)
	default: // the node runs undisturbed
	}
}

// replaceProcess registers a second process with the node's ID and address, but with another disk. The second process
// exits at once. When the first process learns that it was replaced, the operator restarts it.
func (w *world) replaceProcess(n *node) {
	_, known := w.raft.machine.Map().Node(n.id)
	if !known || !n.up || n == w.spare() {
		return
	}
	isServing := n.process.isRegistered() && !n.process.superseded && !n.process.shuttingDown
	if !isServing || w.profile.unsafeRecovery || !w.canWipe(n) {
		return
	}

	w.coverage[faultDuplicateNode]++
	n.replacedPID = n.pid
	w.logf("a second process with another disk registers as %s", n.id)
	w.pauseOrIsolate(n)
	w.raft.propose(w.duplicateRegistration(n))
}

// isReplaced reports whether a second process has taken the node's ID from its latest process, or may still take it.
// A pending registration counts even if the node has restarted meanwhile, because it may wait a long time for a leader.
// A lost registration replaces nothing.
func (n *node) isReplaced() bool {
	if n.replacedPID == 0 {
		return false
	}

	mapped, known := n.w.raft.machine.Map().Node(n.id)
	isDiskMapped := known && mapped.Store == n.disk.store
	return (n.pid == n.replacedPID && !isDiskMapped) || n.w.raft.isRegistrationPending(n.id)
}

// duplicateRegistration returns the registration of a second process with the node's ID and address, on a new disk.
func (w *world) duplicateRegistration(n *node) state.RegisterNode {
	r := w.secondRegistration(n)
	r.Node.Store = partition.StoreID(w.drawID())
	r.Node.IncarnationNumber = 1
	return r
}

// secondRegistration returns a registration that differs from the node in the map only by its incarnation's ID.
func (w *world) secondRegistration(n *node) state.RegisterNode {
	mapped, _ := w.raft.machine.Map().Node(n.id)
	r := state.RegisterNode{Node: *mapped}
	r.Node.IncarnationID = partition.IncarnationID(w.drawID())
	for _, other := range w.nodes {
		if other.up && other.id != n.id {
			r.LiveNodes = append(r.LiveNodes, other.id)
		}
	}
	return r
}
