package simulation

import (
	"errors"
	"slices"
	"time"

	"github.com/holdfast-io/holdfast/dataplane/internal/replication/replica"
	"github.com/holdfast-io/holdfast/dataplane/simulation/violation"
	"github.com/holdfast-io/holdfast/partition"
)

// A copy is a replica's data on a disk. It can be corrupt in three ways: its rolling hash is wrong, a part of its file
// is unreadable, or it has adopted a foreign configuration, which comes from a duplicate of the whole cluster.

// replacementTime is added to the recovery time of schedules with corrupt copies. It is also how long
// such a copy may stay in sync when nothing else happens.
const replacementTime = 8 * time.Second

// scrubInterval is how often a process reads all its files.
const scrubInterval = 2 * time.Second

// wholeFile is the key for which readFile reads all of a file.
var wholeFile []byte

var errDamagedFile = errors.New("the file is damaged")

func (c *diskCopy) isCorrupt() bool {
	return c.hashCorruption != intactHash || c.unreadable || c.isForeign
}

// pickIntactCopy returns one of the node's copies that can safely be corrupted, or nil if there is none. Only one
// copy is corrupt at a time, and only while another disk holds every acknowledged write.
func (w *world) pickIntactCopy(n *node, fault string) *diskCopy {
	id := partition.ID(w.pick(w.settings.Partitions))
	holdsCopy := n.disk.copies[id].exists && !n.disk.isDropping(id)
	if !n.up || !holdsCopy || !w.canWipe(n) {
		return nil
	}
	for other := range w.settings.Partitions {
		if w.hasCorruptCopy(partition.ID(other)) {
			return nil
		}
	}

	w.logf("the copy of %s at %s has %s from now on", id, n.id, fault)
	return &n.disk.copies[id]
}

// corruptHash gives a copy a wrong rolling hash, as if the copy had applied something else. The values stay
// right, so the checks notice if the removal of the copy loses anything.
func (w *world) corruptHash(n *node) {
	if c := w.pickIntactCopy(n, "a wrong hash"); c != nil {
		w.coverage[faultHashCorruption]++
		c.hashCorruption = w.random.Uint64() | 1 // never intactHash
	}
}

// damageFile damages a part of a copy's file. Half of the keys cannot be read, and no snapshot can be
// made. A start does not notice the damage.
func (w *world) damageFile(n *node) {
	if c := w.pickIntactCopy(n, "a damaged file"); c != nil {
		w.coverage[faultDamagedFile]++
		c.unreadable = true
	}
}

// injectForeignConfiguration injects a pending fault: just before the node receives a map that makes it a learner, it
// receives a foreign configuration of the same epoch. That configuration names no primary, because no guarantee would
// hold with two primaries in one epoch.
func (p *process) injectForeignConfiguration(m *partition.Map) {
	n := p.n
	w := n.w
	if !n.awaitsForeignConfiguration || w.healed || !p.isRegistered() {
		return
	}

	for _, c := range m.Partitions {
		_, eligible := partition.FindReplica(c.Eligible, n.id)
		stored := &n.disk.copies[c.ID]
		becomesLearner := c.IsLearner(n.id) && !eligible && c.Primary != ""
		holdsOlderCopy := stored.exists && !n.disk.isDropping(c.ID) && stored.adopted < c.Epoch
		if becomesLearner && holdsOlderCopy {
			n.awaitsForeignConfiguration = false
			p.receiveForeignConfiguration(m, &c)
			return
		}
	}
}

// receiveForeignConfiguration gives a replica a foreign variant of its configuration c in the map m, and then that map.
func (p *process) receiveForeignConfiguration(m *partition.Map, c *partition.Configuration) {
	n := p.n
	w := n.w
	foreign := c.Clone()
	foreign.Primary = ""
	foreign.Replicas = nil
	foreign.Unavailable = c.Replicas
	w.foreignConfigurations = append(w.foreignConfigurations, foreign)
	w.coverage[faultForeignConfiguration]++
	w.logf("%s hears from a copy of the cluster: %s", n.id, describeConfiguration(foreign))

	stored := &n.disk.copies[c.ID]
	sender, _ := m.Node(c.Primary)
	p.group(c.ID).input(func(g *replica.ExecutorGroup, now replica.Time) {
		if s, _ := g.Status(c.ID); s.Epoch >= c.Epoch || p.states[c.ID] == nil || n.disk.isDropping(c.ID) {
			return // the replica is ahead of its disk
		}
		stored.isForeign = true
		from := replica.Peer{Node: sender.ID, Store: sender.Store, Incarnation: sender.Incarnation()}
		msg := replica.Message{Kind: replica.WrongEpoch, Partition: c.ID, Epoch: c.Epoch, Configuration: foreign}
		g.Step(now, from, &msg)
		g.SetMap(now, m) // the replica gets the map before it can pass the configuration on
	})
}

// readFile fails if the key, which may be wholeFile, is in a damaged part of the file. As in a real node, the replica
// learns of the damage a moment later.
func (s *replicaState) readFile(key []byte) error {
	p := s.owner
	if !p.n.disk.copies[s.id].unreadable || isInIntactPart(key) {
		return nil
	}
	if p.n.disk.isDropping(s.id) {
		return nil // the damage is in the file of an earlier replica
	}

	p.later(0, func() {
		if p.states[s.id] == s {
			p.group(s.id).input(func(g *replica.ExecutorGroup, now replica.Time) {
				g.MarkDamaged(now, s.id, errDamagedFile.Error())
			})
		}
	})
	return errDamagedFile
}

// isInIntactPart reports whether a key is in the half of a damaged file that can still be read.
func isInIntactPart(key []byte) bool { return len(key) > 0 && key[len(key)-1]%2 == 0 }

// hasOnlyDamagedReplicas reports whether all in-sync replicas have damaged files. None can make a snapshot,
// so the partition gets no further replica.
func (w *world) hasOnlyDamagedReplicas(id partition.ID) bool {
	inSync := w.raft.machine.Map().Partitions[id].Replicas
	isReadable := func(r partition.Replica) bool { return !w.machineOf(r.Node).disk.copies[id].unreadable }
	return len(inSync) > 0 && !slices.ContainsFunc(inSync, isReadable)
}

// staysBelowMinInSync reports whether a partition requires another replica but cannot seed one. In that case writes
// block, and reads may block too (rule T3).
func (w *world) staysBelowMinInSync(id partition.ID) bool {
	c := &w.raft.machine.Map().Partitions[id]
	return w.hasOnlyDamagedReplicas(id) && len(c.Replicas) < c.MinInSync
}

// isStoppedByDamage reports whether a call needs a key that no replica can read, or a replica that the
// partition cannot get.
func (w *world) isStoppedByDamage(c *call) bool {
	id := c.key.partition
	return w.staysBelowMinInSync(id) || (w.hasOnlyDamagedReplicas(id) && !isInIntactPart(c.key.name))
}

// scrub reads all files periodically.
func (p *process) scrub() {
	p.later(scrubInterval, p.scrub)
	for _, s := range p.states {
		if s != nil {
			_ = s.readFile(wholeFile) // readFile reports the damage
		}
	}
}

// checkCorruptRemoved checks at the end that every corrupt copy that could leave the in-sync set has left it
// (rule C9). A copy with a wrong hash can be removed only if a majority disagrees with it.
func (w *world) checkCorruptRemoved() {
	for _, c := range w.raft.machine.Map().Partitions {
		recentlyChanged := w.now < w.configuredAt[c.ID].add(replacementTime)
		if w.hasOnlyDamagedReplicas(c.ID) || w.mapNamesMissingProcess || recentlyChanged {
			continue
		}

		for _, r := range c.Replicas {
			d := &w.machineOf(r.Node).disk.copies[c.ID]
			isOutvoted := d.hashCorruption != intactHash && len(c.Replicas) > 2
			if d.unreadable || isOutvoted {
				w.fail(violation.CorruptCopy, "CORRUPT COPY IN SYNC: %v after the last fault, at %s: %s",
					w.recoveryPeriod, r.Node, w.describePartition(c.ID))
			}
		}
	}
}

// hasCorruptCopy reports whether some copy of the partition is corrupt.
func (w *world) hasCorruptCopy(id partition.ID) bool {
	return slices.ContainsFunc(w.nodes, func(n *node) bool {
		return n.disk.copies[id].isCorrupt() || (n.originalDisk != nil && n.originalDisk.copies[id].isCorrupt())
	})
}

// hadCorruptHash reports whether some copy of the partition has, or had, a wrong hash. A
// primary that was paused may report the difference after the copy is gone.
func (w *world) hadCorruptHash(id partition.ID) bool {
	isWrongOn := func(d *disk) bool { return d != nil && d.copies[id].hashCorruption != intactHash }
	isWrongAt := func(n *node) bool { return isWrongOn(n.disk) || isWrongOn(n.originalDisk) }
	return w.lostWrongHash[id] || slices.ContainsFunc(w.lostDisks, isWrongOn) || slices.ContainsFunc(w.nodes, isWrongAt)
}
