package replica

import (
	"fmt"
	"time"

	"github.com/holdfast-io/holdfast/dataplane/internal/kv/entry"
	"github.com/holdfast-io/holdfast/partition"
)

// A copy is a replica's data on disk, and a mark is the durable record that a copy is corrupt: damaged if a checksum
// fails, or diverged if its data is wrong although the checksums match.
//
// A copy never goes backwards, so a corrupt one is discarded only after the coordinators have removed it in a higher
// epoch (C9). The copy may have acknowledged entries in the epoch in which it was marked. If it were emptied in that
// epoch, a change in flight could still add it to the in-sync set. The steps are:
//
//  1. Any detected corruption marks the copy. Heartbeats report the mark once it is on disk, so a restart cannot undo
//     what the coordinators have learned.
//  2. If a better copy is live, the coordinators make this one a learner that is not eligible.
//  3. When its primary contacts it, the replica discards the copy, and continues as an empty learner.
//
// A hash check compares the rolling hashes of all in-sync replicas at one sequence. They differ only if a hardware
// fault or a bug made a replica apply different entries. A replica that is already past that sequence skips the check,
// because comparing different sequences would accuse healthy replicas.
//
// A replica is marked as corrupt only if it differs from a majority of all in-sync replicas, not just of those that
// replied. Its data is then discarded, so a guess could destroy the correct one. Without a majority, the primary only
// reports the mismatch.

// MarkDamaged reports that storage cannot read a part of the copy. Checksums protect what is read from the rest, so
// the copy keeps its role until the coordinators remove it.
func (g *ExecutorGroup) MarkDamaged(now Time, id partition.ID, reason string) {
	g.advanceClock(now)
	if r := g.replicas[id]; r != nil && r.hasCopy() && !r.installingSnapshot {
		r.markCorrupt(partition.Damaged, reason)
	}
}

// markCorrupt marks the copy, unless it already carries the same mark or a worse one. A diverged primary steps down.
func (r *replica) markCorrupt(mark partition.Mark, reason string) {
	if mark <= r.mark {
		return
	}

	r.wake()
	r.mark = mark
	r.markedIn = r.adopted
	r.persistAdoption()
	r.group.report(Observation{Kind: CorruptReplica, Partition: r.id, Sequence: r.applied, Reason: reason})

	r.grantUntil = NoTime
	if r.isDiverged() && r.role.isActingPrimary() {
		r.rejectUnlogged()
		r.stepDown()
		r.role = Waiting
		r.takeover.startedAt = r.group.now
	}
	r.publish()
}

// clearMark makes the copy an ordinary one, until corruption is detected again.
func (d *localData) clearMark() {
	if d.isMarked() && d.hasCopy() {
		d.state.ForgetDamage()
	}
	d.mark = partition.Unmarked
}

func (d *localData) isMarked() bool { return d.mark != partition.Unmarked }

func (d *localData) isDiverged() bool { return d.mark == partition.Diverged }

// isObsolete reports whether the copy should be discarded: the map relies only on other copies, and this one belongs
// to another lineage or was marked in an earlier epoch. An obsolete copy acknowledges nothing in the current epoch, so
// no primary can add it to the in-sync set.
func (r *replica) isObsolete() bool {
	if r.role != Learner || r.isEligible() {
		return false
	}
	return r.lineage != r.conf.Lineage || (r.isMarked() && r.markedIn < r.conf.Epoch)
}

// tryDiscard replaces an obsolete copy with an empty one. It runs only when a message arrives from the primary, so the
// copy is kept as long as there is no primary that could rebuild it.
func (r *replica) tryDiscard() {
	if !r.isObsolete() || r.isWriting() || r.group.isFrozen() {
		return
	}
	if isSettled := r.trySettleLineage(); !isSettled {
		return
	}
	if !r.isObsolete() { // trySettleLineage has moved the copy to the current lineage
		return
	}

	r.forgetCopy()
	r.ensureCopy()
	r.updateRetention()
	r.persistAdoption()
	r.publish()
}

// hashCheckTimeout is how long a primary waits for the hashes of one check.
const hashCheckTimeout = 5 * time.Second

// hashCheckPhases is the number of points in each HashCheckInterval at which a node's partitions run their checks.
// It is small because every phase wakes up idle nodes.
const hashCheckPhases = 16

// hashRecheckDelay is how soon a check is repeated after it found a corrupt secondary, in case MarkCorrupt was lost.
const hashRecheckDelay = time.Second

type hashCheck struct {
	nextAt    Time   // when the next check starts; NoTime before the first check
	sequence  uint64 // the entry at which the running check compares hashes, or noSequence
	startedAt Time   // when the latest check started
	hashes    map[partition.NodeID]uint64
}

func (c *hashCheck) isRunning() bool { return c.sequence != noSequence }

// dueAt returns when tickHashCheck must run next.
func (c *hashCheck) dueAt(conf *partition.Configuration) Time {
	switch {
	case c.isRunning():
		return NoTime // a running check needs every tick
	case len(conf.Replicas) == 1:
		return never
	}
	return c.nextAt
}

func (c *hashCheck) start(id partition.ID, sequence uint64, now Time, interval time.Duration) {
	// The first check runs immediately, because the previous primary's result may be lost. Later checks are staggered.
	if c.nextAt == NoTime {
		phase := time.Duration(1 + id%hashCheckPhases)
		interval = interval / hashCheckPhases * phase
	}
	*c = hashCheck{nextAt: now.Add(interval), startedAt: now, sequence: sequence, hashes: map[partition.NodeID]uint64{}}
}

func (c *hashCheck) record(node partition.NodeID, sequence, hash uint64) {
	if c.isRunning() && sequence == c.sequence {
		c.hashes[node] = hash
	}
}

// dropStale removes the hashes of replicas that left the in-sync set during the check. Such a
// replica may have another copy when it returns.
func (c *hashCheck) dropStale(old, conf *partition.Configuration) {
	for node := range c.hashes {
		if !old.InSync(node) || !conf.InSync(node) {
			delete(c.hashes, node)
		}
	}
}

// finish ends the running check if all hashes have arrived or its time is over. ok is false if the check continues, or
// had nothing to compare.
func (c *hashCheck) finish(conf *partition.Configuration, now Time) (result Observation, ok bool) {
	hashes := c.hashes
	counts := map[uint64]int{}
	var mostCommon uint64
	for _, member := range conf.Replicas {
		if hash, hasReplied := hashes[member.Node]; hasReplied {
			counts[hash]++
			if counts[hash] > counts[mostCommon] {
				mostCommon = hash
			}
		} else if now.Sub(c.startedAt) < hashCheckTimeout {
			return result, false
		}
	}

	result = Observation{Kind: HashesDiffer, Partition: conf.ID, Sequence: c.sequence, HashCount: len(hashes)}
	c.sequence = noSequence
	c.hashes = nil

	switch {
	case len(hashes) < 2:
		return result, false
	case len(counts) == 1:
		result.Kind = HashesEqual
	case counts[mostCommon] > len(conf.Replicas)/2:
		// One check accuses only the first replica that differs from the majority. The next checks find the others.
		for _, member := range conf.Replicas {
			if hash, hasReplied := hashes[member.Node]; hasReplied && hash != mostCommon {
				result.CorruptNode = member.Node
				c.nextAt = now.Add(hashRecheckDelay)
				break
			}
		}
	}
	return result, true
}

// tickHashCheck starts a check, or acts on the result of the one under way.
func (r *replica) tickHashCheck() {
	c := &r.hashCheck
	now := r.group.now
	if !c.isRunning() {
		if last := r.log.last(); now >= c.dueAt(r.conf) && last.Sequence > 0 {
			c.start(r.id, last.Sequence, now, r.group.cfg.Timings.HashCheckInterval)
			for _, pr := range r.progress {
				if pr.inSync {
					r.send(pr.node, Message{Kind: HashCheck, Last: last})
				}
			}
			r.maybeReportHash()
		}
		return
	}

	result, ok := c.finish(r.conf, now)
	if !ok {
		return
	}
	r.group.report(result)
	switch result.CorruptNode {
	case noNode: // the hashes are equal, or there is no majority and an operator must decide
	case r.self():
		r.markCorrupt(partition.Diverged, corruptHashReason(result.Sequence))
	default:
		checked := entry.Position{Sequence: result.Sequence, Epoch: r.conf.Epoch}
		r.send(result.CorruptNode, Message{Kind: MarkCorrupt, Last: checked})
	}
}

func (r *replica) onHashMessage(from Peer, m *Message) {
	switch {
	case m.Kind == HashReply:
		if sender := r.recordReply(from); sender != nil && sender.inSync {
			r.hashCheck.record(from.Node, m.Last.Sequence, m.Hash)
		}
	case !r.isFollowing(from) || r.role != Secondary: // only a primary's own secondaries take part
	case m.Kind == MarkCorrupt:
		r.markCorrupt(partition.Diverged, corruptHashReason(m.Last.Sequence))
	case r.hasCopy():
		r.hashRequest = m.Last
		r.maybeReportHash()
	}
}

// hashSequence returns the sequence whose hash is requested from this replica, or noSequence.
func (r *replica) hashSequence() uint64 {
	if r.role == Secondary {
		return r.hashRequest.Sequence
	}
	return r.hashCheck.sequence
}

// maybeReportHash reports the requested hash if exactly the entries up to its sequence are applied.
func (r *replica) maybeReportHash() {
	sequence := r.hashSequence()
	if sequence == noSequence || r.applied != sequence {
		return
	}

	hash := r.state.Hash()
	if r.role != Secondary {
		r.hashCheck.record(r.self(), sequence, hash)
		return
	}
	r.send(r.conf.Primary, Message{Kind: HashReply, Last: r.hashRequest, Hash: hash})
	r.hashRequest = entry.Position{}
}

func corruptHashReason(sequence uint64) string {
	return fmt.Sprintf("hash of entries up to %d differs from that of the other replicas", sequence)
}
