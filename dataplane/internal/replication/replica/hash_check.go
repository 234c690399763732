package replica

import (
	"fmt"
	"slices"
	"time"

	"github.com/holdfast-io/holdfast/dataplane/internal/kv/entry"
	"github.com/holdfast-io/holdfast/partition"
)

// A hash check compares the rolling hashes of all in-sync replicas at one sequence. They differ only if a hardware
// fault or a bug made a replica apply different entries. A replica that is already past that sequence skips the check,
// because comparing different sequences would accuse healthy replicas.
//
// A replica is marked as corrupt only if it differs from a majority of all in-sync replicas, not just of those that
// replied. Its data is then discarded, so a guess could destroy the correct one. Without a majority, the primary only
// reports the mismatch.

// hashCheckTimeout is how long a primary waits for the hashes of one check.
const hashCheckTimeout = 5 * time.Second

// hashCheckPhases is the number of points in each HashCheckInterval at which a node's partitions run their checks.
// It is small because every phase wakes up idle nodes.
const hashCheckPhases = 16

// hashRecheckDelay is how soon a check is repeated after it found a corrupt secondary, in case MarkCorrupt was lost.
const hashRecheckDelay = time.Second

// hashCheck is the state of a primary's hash checks.
type hashCheck struct {
	nextAt    Time   // when the next check starts; NoTime before the first check
	sequence  uint64 // the entry at which the running check compares hashes, or noSequence
	startedAt Time   // when the latest check started
	hashes    map[partition.NodeID]uint64
}

func (c *hashCheck) isRunning() bool { return c.sequence != noSequence }

// tickHashCheck starts a check, or ends the one under way.
func (r *replica) tickHashCheck() {
	c := &r.hashCheck
	now := r.group.now
	if c.isRunning() {
		if now.Sub(c.startedAt) >= hashCheckTimeout || r.hasAllHashes() {
			r.compareHashes()
		}
		return
	}

	hasSomethingToCompare := r.log.last().Sequence > 0 && len(r.conf.Replicas) > 1
	if now >= c.nextAt && hasSomethingToCompare {
		r.startHashCheck()
	}
}

// startHashCheck asks all in-sync replicas for their hashes at the end of the log.
func (r *replica) startHashCheck() {
	c := &r.hashCheck
	interval := r.group.cfg.Timings.HashCheckInterval
	now := r.group.now

	// The first check runs immediately, because the previous primary's result may be lost. Later checks are staggered.
	if c.nextAt == NoTime {
		phase := time.Duration(1 + r.id%hashCheckPhases)
		interval = interval / hashCheckPhases * phase
	}

	*c = hashCheck{
		nextAt:    now.Add(interval),
		startedAt: now,
		sequence:  r.log.last().Sequence,
		hashes:    map[partition.NodeID]uint64{},
	}
	for _, pr := range r.progress {
		if pr.inSync {
			r.send(pr.node, Message{Kind: HashCheck, Last: r.log.last()})
		}
	}
	r.maybeReportHash()
}

// nextHashCheck returns when tickHashCheck must run next.
func (r *replica) nextHashCheck() Time {
	switch {
	case r.hashCheck.isRunning():
		return NoTime // a running check needs every tick
	case len(r.conf.Replicas) == 1:
		return never
	}
	return r.hashCheck.nextAt
}

// onHashCheck records the request. A replica that has already applied later entries does not
// reply.
func (r *replica) onHashCheck(from Peer, m *Message) {
	if !r.isFollowing(from) || r.role != Secondary || !r.hasCopy() {
		return
	}
	r.hashRequest = m.Last
	r.maybeReportHash()
}

func (r *replica) onHashReply(from Peer, m *Message) {
	if sender := r.recordReply(from); sender == nil || !sender.inSync {
		return
	}
	if !r.hashCheck.isRunning() || m.Last.Sequence != r.hashCheck.sequence {
		return
	}
	r.hashCheck.hashes[from.Node] = m.Hash
}

// dropStaleHashes removes the hashes of replicas that left the in-sync set during the check. Such a
// replica may have another copy when it returns.
func (r *replica) dropStaleHashes(old *partition.Configuration) {
	for node := range r.hashCheck.hashes {
		if !old.InSync(node) || !r.conf.InSync(node) {
			delete(r.hashCheck.hashes, node)
		}
	}
}

func (r *replica) hasAllHashes() bool {
	return !slices.ContainsFunc(r.conf.Replicas, func(c partition.Replica) bool {
		_, ok := r.hashCheck.hashes[c.Node]
		return !ok
	})
}

// compareHashes ends a check. A replica that differs from the majority is marked as corrupt, even the
// primary's own replica.
func (r *replica) compareHashes() {
	c := r.hashCheck
	r.hashCheck.sequence = noSequence
	r.hashCheck.hashes = nil
	if len(c.hashes) < 2 { // there is nothing to compare
		return
	}

	counts, mostCommon := r.countHashes(c.hashes)
	observation := Observation{Partition: r.id, Sequence: c.sequence, HashCount: len(c.hashes)}
	if len(counts) == 1 {
		observation.Kind = HashesEqual
		r.report(observation)
		return
	}

	observation.Kind = HashesDiffer
	if hasMajority := counts[mostCommon] > len(r.conf.Replicas)/2; hasMajority {
		observation.CorruptNode = r.firstOutlier(c.hashes, mostCommon)
	}
	r.report(observation)
	if observation.CorruptNode != noNode { // without a majority, an operator must decide
		r.markOutlier(observation.CorruptNode, c.sequence)
	}
}

// markOutlier marks a node's replica as corrupt, because its hash at sequence differs from that of the majority.
func (r *replica) markOutlier(node partition.NodeID, sequence uint64) {
	if node == r.self() {
		r.markCorrupt(partition.Diverged, corruptHashReason(sequence))
		return
	}

	r.hashCheck.nextAt = r.group.now.Add(hashRecheckDelay)
	checked := entry.Position{Sequence: sequence, Epoch: r.conf.Epoch}
	r.send(node, Message{Kind: MarkCorrupt, Last: checked})
}

// countHashes returns how many in-sync replicas have reported each hash.
func (r *replica) countHashes(hashes map[partition.NodeID]uint64) (counts map[uint64]int, mostCommon uint64) {
	counts = map[uint64]int{}
	for _, c := range r.conf.Replicas {
		if hash, ok := hashes[c.Node]; ok {
			counts[hash]++
			if counts[hash] > counts[mostCommon] {
				mostCommon = hash
			}
		}
	}
	return counts, mostCommon
}

// firstOutlier returns the first replica whose hash differs from that of the majority. The next
// checks find the others.
func (r *replica) firstOutlier(hashes map[partition.NodeID]uint64, majority uint64) partition.NodeID {
	for _, c := range r.conf.Replicas {
		if hash, ok := hashes[c.Node]; ok && hash != majority {
			return c.Node
		}
	}
	return noNode
}

// onMarkCorrupt stops using this copy, because its hash differs from that of the majority.
func (r *replica) onMarkCorrupt(from Peer, m *Message) {
	if !r.isFollowing(from) || r.role != Secondary {
		return
	}
	r.markCorrupt(partition.Diverged, corruptHashReason(m.Last.Sequence))
}

func corruptHashReason(sequence uint64) string {
	return fmt.Sprintf("hash of entries up to %d differs from that of the other replicas", sequence)
}
