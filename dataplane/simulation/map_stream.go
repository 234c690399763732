package simulation

import (
	"time"

	"github.com/holdfast-io/holdfast/coordinator/core/state"
	"github.com/holdfast-io/holdfast/partition"
)

// missedDeltaChance is the probability that a node misses a delta and receives the whole map instead.
const missedDeltaChance = 0.3

// publishMap sends the coordinator's map to all nodes that follow that coordinator.
func (c *coordinator) publishMap() {
	for _, n := range c.w.nodes {
		if n.up && n.process.mapCoordinator == c.index {
			c.sendMap(n.process)
		}
	}
}

// sendMap sends the map on a node's stream. Maps arrive in order. The stream may skip
// versions.
func (c *coordinator) sendMap(p *process) {
	w := c.w
	if !w.net.isConnected(c.index, p.n.index) {
		p.later(w.between(10*time.Millisecond, time.Second), func() { p.closeMapStream(c.index) })
		return
	}

	m := c.machine.Map()
	if !isClusterCreated(m) {
		return
	}
	if p.currentMap != nil {
		if isMapFrozen(c.machine) || c.machine.CompareStamp(p.currentMap.Stamp()) != state.KnownStamp {
			return // this map might not be a successor of the node's
		}
	}
	if m.Version < w.raft.machine.Map().Version {
		w.coverage[oldMapsStreamed]++
	}

	p.mapArrives = max(p.mapArrives, w.now.add(w.net.delay()))
	session := p.mapSession
	p.later(time.Duration(p.mapArrives-w.now), func() {
		switch {
		case p.mapSession != session: // the stream has closed
		case w.chance(missedDeltaChance):
			p.receiveMap(c.machine.Map(), asSnapshot)
		default:
			p.receiveMap(m, asDelta)
		}
	})
}

// A node moves its map stream to another coordinator when the current one has known no leader,
// or has had an older map than the node, for this long. coordinator/mapclient does the same.
const (
	maxLeaderless = time.Second
	maxMapBehind  = 2 * time.Second
)

// noCoordinator is the mapCoordinator of a node without a map stream.
const noCoordinator = -1

// mapClient is a node's side of its map stream.
type mapClient struct {
	currentMap     *partition.Map // nil until the first map arrives
	mapCoordinator int            // the index of the coordinator that streams the map, or noCoordinator
	mapSession     uint64         // mapSession counts the streams
	mapArrives     instant        // when the last map that was sent arrives
	mapSource      mapSource
}

// mapSource is what a node knows about the coordinator that streams the map.
type mapSource struct {
	hadLeaderAt instant // when the coordinator last had a leader
	caughtUpAt  instant // when the coordinator's map was last as new as the node's
}

// closeOutdatedMapStream ends the map stream if its coordinator has no leader or an old map. The
// next heartbeat opens another one.
func (p *process) closeOutdatedMapStream() {
	w := p.n.w
	if p.mapCoordinator == noCoordinator {
		return
	}

	c := w.raft.coordinators[p.mapCoordinator-len(w.nodes)]
	if c.raftLeader != nil {
		p.mapSource.hadLeaderAt = w.now
	}
	if p.currentMap == nil || c.machine.Map().Version >= p.currentMap.Version || isMapFrozen(c.machine) {
		p.mapSource.caughtUpAt = w.now
	}

	if w.now > p.mapSource.hadLeaderAt.add(maxLeaderless) || w.now > p.mapSource.caughtUpAt.add(maxMapBehind) {
		w.coverage[mapStreamsMoved]++
		p.closeMapStream(c.index)
	}
}

// openMapStream opens a map stream to a random coordinator, if that coordinator can be reached.
func (p *process) openMapStream() {
	w := p.n.w
	c := w.raft.randomCoordinator()
	if p.mapCoordinator != noCoordinator {
		return
	}
	if !c.up || !w.net.isConnected(p.n.index, c.index) {
		return // the next heartbeat retries
	}

	p.mapCoordinator = c.index
	p.mapSession++
	p.mapSource = mapSource{hadLeaderAt: w.now, caughtUpAt: w.now}
	c.sendMap(p)
}

func (p *process) closeMapStream(from int) {
	if p.mapCoordinator != from {
		return
	}
	p.n.w.coverage[mapStreamsBroken]++
	p.mapCoordinator = noCoordinator
	p.mapSession++
}

// maintainMapStream replaces a map stream that is dead or outdated.
func (p *process) maintainMapStream() {
	// It may take the node several heartbeats to notice that its map stream is dead.
	const noticeChance = 0.4

	w := p.n.w
	if source := p.mapCoordinator; source != noCoordinator {
		isDead := !w.raft.coordinators[source-len(w.nodes)].up || !w.net.isConnected(source, p.n.index)
		if isDead && w.chance(noticeChance) {
			p.closeMapStream(source)
		}
	}

	p.closeOutdatedMapStream()
	if p.mapCoordinator == noCoordinator {
		p.openMapStream()
	}
}
