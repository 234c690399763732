package replica

// BeginShutdown prepares for the end of this process (L4). Primaries recall their read grants.
// Secondaries return theirs, and say so in each answer to a beacon. Learners acknowledge no more
// entries, so that no primary adds them. Everything else continues until the map has other
// primaries.
func (g *Shard) BeginShutdown(now Time) {
	g.advanceClock(now)
	g.shuttingDown = true
	g.beacons.due = true
	for _, r := range g.sorted {
		if r.grantUntil != 0 {
			r.grantUntil = 0
			r.publish()
		}
	}
}

// GrantsSettled reports whether no other node has to wait for a read grant when this process ends:
// all grants that this node gave have ended or were returned, and each primary that it follows
// knows that it holds none.
func (g *Shard) GrantsSettled(now Time) bool {
	g.advanceClock(now)
	for _, r := range g.sorted {
		if g.now < r.lastGrantEnd() {
			return false
		}
		if r.role != Secondary || r.conf.Primary == "" {
			continue
		}
		if received := g.beacons.received[r.conf.Primary]; received == nil || !received.shutdownKnown {
			return false
		}
	}
	return true
}
