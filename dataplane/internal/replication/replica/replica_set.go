package replica

import (
	"slices"
	"strings"
	"time"

	"github.com/holdfast-io/holdfast/partition"
)

// A primary depends on a set of other replicas: those of its configuration, and those that its change in flight would
// add. replicaSet answers the questions about that set, as the ProgressTracker of etcd's raft does. It sends nothing,
// and knows nothing of the log.
//
// A replica's match is the last entry that it has acknowledged. Commits rely on it, so it must describe the replica's
// current disk (W2). It becomes invalid when the store changes, and when the incarnation does, because a restart may
// lose the end of the log. A learner's match also becomes invalid in the next epoch, in which the learner may discard
// its data (K2).
//
// An in-sync replica keeps its match and its lease from one epoch to the next, so a change does not interrupt the
// primary (C6). assumedMatch and next only guess what to send, and no commit relies on them.

type replicaSet struct {
	nodes *nodeTable               // replicaSet only reads it
	conf  *partition.Configuration // the newest adopted configuration; nil before the first

	// Only a primary has these.
	progress []*progress // one element for every other replica and learner, sorted by node
	change   *change     // the change in flight, or nil
}

func (s *replicaSet) self() partition.NodeID { return s.nodes.self.Node }

// epoch returns the epoch of the configuration, or noEpoch before the first one.
func (s *replicaSet) epoch() partition.Epoch {
	if s.conf == nil {
		return noEpoch
	}
	return s.conf.Epoch
}

// isEligible reports whether the map relies on this copy although it is not in sync (C5).
func (s *replicaSet) isEligible() bool { return s.conf.IsEligible(s.self()) }

// progressOf returns the progress of the replica on a node, or nil if this replica tracks none.
func (s *replicaSet) progressOf(node partition.NodeID) *progress {
	for _, pr := range s.progress {
		if pr.node == node {
			return pr
		}
	}
	return nil
}

// mustWaitFor reports whether commits need the replica's acknowledgement, and reads need its lease: the
// replica is in the configuration's in-sync set, or in the set of the change in flight (C2).
func (s *replicaSet) mustWaitFor(pr *progress) bool {
	if pr.inSync {
		return true
	}
	if s.change == nil {
		return false
	}
	_, ok := partition.FindReplica(s.change.Replicas, pr.node)
	return ok
}

// isBelowMinInSync reports whether too few replicas are in sync to commit anything. The number is that of the current
// epoch, because the coordinators use that number to decide which removed replicas stay eligible (C10).
func (s *replicaSet) isBelowMinInSync() bool { return s.inSyncCount() < s.conf.MinInSync }

// inSyncCount returns the number of replicas that min-in-sync is compared with. While a change is
// in flight, a replica counts only if both configurations have it (C2).
//
// If the change only removes replicas, and all these replicas respond again, the whole old set counts.
// An entry still needs every replica of that set. If the removal happens and the set falls below
// min-in-sync, the removed replicas stay eligible (C5). So each copy that the map may rely on has the
// entry.
func (s *replicaSet) inSyncCount() int {
	if s.change == nil || s.change.allRespond {
		return len(s.conf.Replicas)
	}

	n := 0
	for _, c := range s.conf.Replicas {
		if slices.Contains(s.change.Replicas, c) {
			n++
		}
	}
	return n
}

// needsReplicas reports whether nothing commits until a learner is added. Then a learner is added
// as soon as it has caught up.
func (s *replicaSet) needsReplicas() bool { return len(s.conf.Replicas) < s.conf.MinInSync }

// replicasWith returns how many other in-sync replicas have acknowledged an entry.
func (s *replicaSet) replicasWith(sequence uint64) (n int) {
	for _, pr := range s.progress {
		if pr.inSync && pr.match >= sequence {
			n++
		}
	}
	return n
}

// waitsForAllNodes reports whether commits need the acknowledgement of every node in the map. Then
// no other node can hold a grant.
func (s *replicaSet) waitsForAllNodes(m *partition.Map) bool {
	for i := range m.Nodes {
		id := m.Nodes[i].ID
		if id == s.self() {
			continue
		}
		if pr := s.progressOf(id); pr == nil || !s.mustWaitFor(pr) {
			return false
		}
	}
	return true
}

// without returns the in-sync replicas except for those on some nodes.
func (s *replicaSet) without(nodes ...partition.NodeID) []partition.Replica {
	isRemoved := func(c partition.Replica) bool { return slices.Contains(nodes, c.Node) }
	return slices.DeleteFunc(slices.Clone(s.conf.Replicas), isRemoved)
}

// with returns the in-sync replicas together with some learners.
func (s *replicaSet) with(learners []partition.NodeID) []partition.Replica {
	all := slices.Clone(s.conf.Replicas)
	for _, node := range learners {
		all = append(all, partition.Replica{Node: node, Store: s.progressOf(node).store})
	}
	slices.SortFunc(all, func(a, b partition.Replica) int { return compareNodes(a.Node, b.Node) })
	return all
}

// configurationFor returns the configuration to attach to a message, so that the replica can adopt the epoch without
// waiting for the map (W4). It returns nil once the replica has replied in this epoch.
func (s *replicaSet) configurationFor(pr *progress) *partition.Configuration {
	if pr.knowsEpoch {
		return nil
	}
	return s.conf
}

// progress is what a primary knows about one other replica.
type progress struct {
	node  partition.NodeID
	store partition.StoreID
	// incarnation is the process that the fields below describe. It is zero until the first reply after the takeover.
	incarnation partition.Incarnation
	inSync      bool
	knowsEpoch  bool // the replica has replied in this epoch, so messages need no configuration

	lease peerLease
	replication
	retainedSend retainedSend
	snapshot     snapshotSend
	pace         pace
	approach     finalApproach
	ackTimer     stopwatch
}

// progressState is the state of replication to one replica, as in etcd/raft.
//
// A replica begins in stateProbe. Its reply leads to stateReplicate if the entries that it lacks are in memory.
// Otherwise a learner passes through stateRetained if they are on disk, or else through stateSnapshot. It returns to
// stateProbe after a snapshot, a restart, a pause, or too long a time without progress.
type progressState uint8

const (
	stateProbe     progressState = iota // the end of the replica's log is not known
	stateReplicate                      // entries are sent
	stateRetained                       // retained entries are read from disk and sent (K4)
	stateSnapshot                       // a snapshot is requested or under way
)

// replication tracks how far the logs match, and what was sent.
type replication struct {
	state    progressState
	probedAt Time // when the replica was last asked for the end of its log

	match         uint64 // entries up to this one match, and are on the replica's disk (W2)
	next          uint64 // the next entry to send
	assumedMatch  uint64 // the logs are assumed to match up to here, until an Ack confirms or a Reject refutes that
	awaitingMatch bool   // assumedMatch is unconfirmed, so only one message is sent at a time

	inflight   bool    // a message is awaiting its reply
	sentAt     Time    // when the oldest such message was sent, or when a reply last arrived after that
	progressAt runTime // when the replica last made progress or was fully caught up
	lastSent   uint64  // the highest entry sent so far; a Reject resets it to zero
	sentCommit uint64  // the committed sequence that the replica was sent

	lastLarge       uint64 // the last entry with a large value that was sent
	lastOnLargeLink uint64 // the last entry that was sent with Message.Large
	backlogEnd      uint64 // the end of the log when replication started; the entries up to there are throttled
}

// peerLease is the lease that a replica gives by replying to beacons.
type peerLease struct {
	until     Time    // the expiry of the lease that the replica gives this primary (L3)
	repliedAt runTime // when the latest reply arrived
	// unpromisedUntil is the expiry of all read grants that were given without this learner's promise
	// (L7).
	unpromisedUntil Time
}

// updateProgress prepares the progress of all replicas and learners of the configuration for its epoch.
func (s *replicaSet) updateProgress(now runTime) {
	var all []*progress
	for _, c := range slices.Concat(s.conf.Replicas, s.conf.Learners) {
		if c.Node == s.self() {
			continue
		}

		inSync := s.conf.InSync(c.Node)
		pr := s.carryOverProgress(c, inSync)
		if pr.state == stateRetained { // no reply to the message of the old epoch will count
			pr.state = stateProbe
		}

		pr.inSync = inSync
		pr.knowsEpoch = false
		if pr.inSync {
			pr.pace = pace{}
		} else { // a learner may discard its copy in the new epoch, so its acknowledgements no longer count (K2)
			pr.sendFrom(pr.resumePoint())
			pr.match = 0
		}

		pr.progressAt = now
		pr.lease.repliedAt = now
		pr.probedAt = NoTime
		pr.resendUnacked(now.at)
		all = append(all, pr)
	}

	slices.SortFunc(all, func(a, b *progress) int { return compareNodes(a.node, b.node) })
	s.progress = all
}

// carryOverProgress returns a replica's existing progress, or a fresh one if its store or incarnation has changed.
func (s *replicaSet) carryOverProgress(c partition.Replica, inSync bool) *progress {
	old := s.progressOf(c.Node)
	if old == nil || old.store != c.Store {
		return &progress{node: s.nodes.intern(c.Node), store: c.Store}
	}

	awaitsFirstReply := inSync && old.incarnation.IsZero()
	if old.incarnation == s.nodes.peers[c.Node].Incarnation || awaitsFirstReply {
		return old
	}

	fresh := &progress{node: s.nodes.intern(c.Node), store: c.Store}
	fresh.lease.unpromisedUntil = old.lease.unpromisedUntil
	if inSync { // the node restarted at the same address, and waits out its earlier promises, so the lease holds (L5)
		fresh.lease.until = old.lease.until
	}
	return fresh
}

// isReplicating reports whether the replica receives entries from memory, and has replied in this epoch.
func (pr *progress) isReplicating() bool { return pr.state == stateReplicate && pr.knowsEpoch }

// becomeProbe forgets how far the logs match, so that the primary asks the replica again.
func (pr *progress) becomeProbe() {
	pr.state = stateProbe
	pr.match = 0
	pr.lastSent = 0
}

// resendUnacked makes the next send start again at the first entry that is not acknowledged.
func (pr *progress) resendUnacked(now Time) {
	if pr.state == stateReplicate {
		pr.next = pr.resumePoint() + 1
		pr.sentCommit = 0
	}
	pr.inflight = false
	pr.sentAt = now
}

// resumePoint returns the entry after which sending resumes: the last acknowledged one or, before
// the first acknowledgement, assumedMatch.
func (rp *replication) resumePoint() uint64 { return max(rp.match, rp.assumedMatch) }

// sendFrom sends the entries after sequence: one message first, and the others when a reply
// confirms that the logs match there. That way, a gap costs a single rejected message.
func (rp *replication) sendFrom(sequence uint64) {
	rp.next = sequence + 1
	rp.assumedMatch = sequence
	rp.awaitingMatch = true
	rp.inflight = false
}

// needsLogAfter returns the sequence after which entries must stay in memory for the replica, or false if it
// needs none.
func (pr *progress) needsLogAfter(now Time) (uint64, bool) {
	switch pr.state {
	case stateReplicate:
		return pr.match, true
	case stateSnapshot:
		return pr.snapshot.retainAfter, pr.snapshot.started
	case stateProbe:
		return pr.snapshot.retainAfter, now < pr.snapshot.retainUntil
	case stateRetained: // later flushes extend the log on disk
	}
	return 0, false
}

func (rp *replication) unackedBytes(log *window) int { return log.bytes(rp.resumePoint(), rp.next-1) }

// nodeTable is what an executor group knows about the nodes, regardless of partitions.
type nodeTable struct {
	self         Peer
	backpressure Backpressure                    // the resources that this node lacks
	peers        map[partition.NodeID]Peer       // the newest incarnation seen of each node
	connections  map[partition.NodeID]connection // the state of each replication link
	lastReplies  map[partition.NodeID]peerReply  // each node's newest reply to a beacon
	speeds       Speeds
}

type connection struct {
	up    bool
	since Time
}

// peerReply is the latest reply from one incarnation of a node.
type peerReply struct {
	from         Peer
	beaconID     uint64
	backpressure Backpressure
	shuttingDown bool
	starting     bool // the node started too recently to take partitions over, so a handover to it would stall (L5)
}

// noteReply records what a node reports about itself, unless a newer reply has overtaken this one.
func (t *nodeTable) noteReply(from Peer, reply *BeaconReply) {
	previous := t.lastReplies[from.Node]
	isSameProcess := previous.from == from
	if isSameProcess && previous.beaconID >= reply.ID {
		return
	}

	t.lastReplies[from.Node] = peerReply{
		from:         from,
		beaconID:     reply.ID,
		backpressure: reply.Backpressure,
		shuttingDown: reply.ShuttingDown || (isSameProcess && previous.shuttingDown),
		starting:     reply.Starting,
	}
}

// backpressureOf returns what this node lacks, or what another node's current incarnation has last reported.
func (t *nodeTable) backpressureOf(node partition.NodeID) Backpressure {
	if node == t.self.Node {
		return t.backpressure
	}
	reply := t.lastReplies[node]
	if reply.backpressure == NoBackpressure || reply.from != t.peers[node] {
		return NoBackpressure
	}
	return reply.backpressure
}

func (t *nodeTable) isFull(node partition.NodeID) bool {
	return t.backpressureOf(node)&DiskPressure != 0
}

// isSlow reports whether another node's current incarnation is slow.
func (t *nodeTable) isSlow(node partition.NodeID) bool {
	return len(t.speeds.slow) > 0 && slices.Contains(t.speeds.slow, t.peers[node])
}

func (t *nodeTable) hasSlowDisk() bool { return slices.Contains(t.speeds.slow, t.self) }

// ackTime returns how long another node's current incarnation takes to acknowledge entries, or zero if unknown.
func (t *nodeTable) ackTime(node partition.NodeID) time.Duration {
	return t.speeds.ackTimes[t.peers[node]]
}

// intern interns a node's ID, so that all replicas of the executor group use the same string. Beacons compare the IDs
// for every partition, and a separate copy per replica would cost a cache miss.
func (t *nodeTable) intern(node partition.NodeID) partition.NodeID {
	if interned := t.peers[node].Node; interned != noNode {
		return interned
	}
	return node
}

func compareNodes(a, b partition.NodeID) int { return strings.Compare(string(a), string(b)) }
