package replica

import "github.com/holdfast-io/holdfast/partition"

// Fence ends this incarnation's part in the cluster for good (F1): a newer incarnation has taken
// its place, or the coordinators refuse it. From now on the group answers no node, serves nothing,
// writes nothing, adopts no map and deletes no copy. Data on disk stays as it is. Logged writes get
// Unknown, all other operations NotPrimary.
func (g *Shard) Fence(now Time) {
	g.advanceClock(now)
	if g.fenced {
		return
	}
	g.fenced, g.registered = true, false
	for _, r := range g.sorted {
		r.fence()
	}
	g.discardOutput()
}

// Fenced reports whether the group is fenced, by Fence or by a map.
func (g *Shard) Fenced() bool { return g.fenced }

// supersededBy reports whether the next map names a newer incarnation of this node.
func (g *Shard) supersededBy(next *partition.Map) bool {
	self := partition.Node{ID: g.cfg.Self.Node, Store: g.cfg.Self.Store, IncarnationNumber: g.cfg.Self.Incarnation.Number, IncarnationID: g.cfg.Self.Incarnation.ID}
	return g.wasRegistered && g.current != nil && partition.IsSuperseded(g.current, next, &self)
}

// discardOutput removes all output except for answers to operations.
func (g *Shard) discardOutput() {
	g.sendQueue, g.unsynced, g.beacons.due = nil, nil, false
	g.out = Output{Answers: g.out.Answers}
}

// fence ends the replica's role, and publishes a view that allows no reads.
func (r *replica) fence() {
	r.refuseUnlogged()
	r.stepDown()
	for _, op := range r.queue {
		r.answer(Answer{Tag: op.Tag, Outcome: NotPrimary})
	}
	r.role, r.change, r.release, r.installingSnapshot = Idle, nil, release{}, false
	r.follower, r.primary = follower{}, primary{}
	r.sendQueued = false
	r.publish()
}
