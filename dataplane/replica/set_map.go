package replica

import "github.com/holdfast-io/holdfast/partition"

// mapState is what the group knows of the partition map.
type mapState struct {
	current       *partition.Map
	registered    bool   // the map names this incarnation; until then the node acts in no epoch (W4)
	wasRegistered bool   // some map named it
	fenced        bool   // for good: see Fence
	frozenUpTo    uint64 // nothing is adopted before a map above this version; zero: not frozen
}

// SetMap gives the group the next map. The driver passes the maps in order. A map that names a
// superseding incarnation of this node fences the group (F1).
func (g *Shard) SetMap(now Time, m *partition.Map) {
	g.advanceClock(now)
	if g.fenced {
		return
	}
	if g.supersededBy(m) {
		g.Fence(now)
		return
	}
	if g.frozenUpTo != 0 {
		if m.Version <= g.frozenUpTo {
			return // published before the copies were reported
		}
		// The recovered map may name lower incarnations than the lost history did. They are valid.
		clear(g.peers)
	}
	g.current, g.frozenUpTo = m, 0
	g.updateIncarnations(m)
	if !g.registered {
		return
	}
	for i := range m.Partitions {
		c := &m.Partitions[i]
		if g.cfg.Owns != nil && !g.cfg.Owns(c.ID) {
			continue
		}
		r := g.replicas[c.ID]
		if r == nil && !c.Contains(g.cfg.Self.Node) {
			continue
		}
		if r == nil {
			r = g.replica(c.ID)
		}
		r.followMap(c)
		r.applyMove(m)
		r.tryDrop()
	}
}

// updateIncarnations takes the incarnations of all nodes from the map, unless a newer one is known,
// and finds out whether the map names this one.
func (g *Shard) updateIncarnations(m *partition.Map) {
	for i := range m.Nodes {
		n := &m.Nodes[i]
		if p := g.peers[n.ID]; p.Store != n.Store || p.Incarnation.SupersededBy(n.Incarnation()) {
			g.peers[n.ID] = Peer{Node: n.ID, Store: n.Store, Incarnation: n.Incarnation()}
		}
		if n.ID == g.cfg.Self.Node {
			// A map restored from a backup may name an earlier incarnation. This one stays
			// registered.
			g.registered = n.Store == g.cfg.Self.Store &&
				(n.Incarnation() == g.cfg.Self.Incarnation || g.registered && n.IncarnationNumber < g.cfg.Self.Incarnation.Number)
		}
	}
	g.wasRegistered = g.wasRegistered || g.registered
}

// NotFrozen is the version for which Freeze changes nothing.
const NotFrozen = 0

// Freeze stops the replicas from adopting configurations until SetMap gets a map above version. The
// driver calls it when the coordinators went back to an old map, before it reports what Copies
// returns: they recover the map from these reports. Maps and messages of the lost history may still
// arrive.
func (g *Shard) Freeze(version uint64) { g.frozenUpTo = max(g.frozenUpTo, version) }
