package replica

import (
	"slices"

	"github.com/holdfast-io/holdfast/dataplane/internal/kv/entry"
	"github.com/holdfast-io/holdfast/partition"
)

// A replica's match is the last entry that it has acknowledged. Commits rely on it, so it must describe the replica's
// current disk (W2). It becomes invalid when the store changes, and when the incarnation does, because a restart may
// lose the end of the log. A learner's match also becomes invalid in the next epoch, in which the learner may discard
// its data (K2).
//
// An in-sync replica keeps its match and its lease from one epoch to the next, so a change does not interrupt the
// primary (C6). assumedMatch and next only guess what to send, and no commit relies on them.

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
	state progressState
	probe logProbe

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

// logProbe is the state of a request for the end of a replica's log.
type logProbe struct {
	sentAt  Time
	replied bool // the replica has replied since the takeover began
	logEnd  entry.Position
}

// peerLease is the lease that a replica gives by replying to beacons.
type peerLease struct {
	until     Time    // the expiry of the lease that the replica gives this primary (L3)
	repliedAt runTime // when the latest reply arrived
	// unpromisedUntil is the expiry of all read grants that were given without this learner's promise
	// (L7).
	unpromisedUntil Time
}

// progressOf returns the progress of the replica on a node, or nil if this replica tracks none.
func (r *replica) progressOf(node partition.NodeID) *progress {
	for _, pr := range r.progress {
		if pr.node == node {
			return pr
		}
	}
	return nil
}

// membership says whether a configuration lists a replica as in sync or as a learner.
type membership uint8

const (
	asLearner membership = iota
	asInSync
)

// updateProgress rebuilds r.progress for the replicas and learners of the current configuration.
func (r *replica) updateProgress() {
	var all []*progress
	for _, c := range r.conf.Replicas {
		if c.Node != r.self() {
			all = append(all, r.prepareProgress(c, asInSync))
		}
	}
	for _, c := range r.conf.Learners {
		if c.Node != r.self() {
			all = append(all, r.prepareProgress(c, asLearner))
		}
	}

	slices.SortFunc(all, func(a, b *progress) int { return compareNodes(a.node, b.node) })
	r.progress = all
}

// carryOverProgress returns a replica's existing progress, or a fresh one if its store or incarnation has changed.
func (r *replica) carryOverProgress(c partition.Replica, m membership) *progress {
	old := r.progressOf(c.Node)
	if old == nil || old.store != c.Store {
		return &progress{node: r.group.intern(c.Node), store: c.Store}
	}

	inSync := m == asInSync
	awaitsFirstReply := inSync && old.incarnation.IsZero()
	if old.incarnation == r.group.peers[c.Node].Incarnation || awaitsFirstReply {
		return old
	}

	fresh := &progress{node: r.group.intern(c.Node), store: c.Store}
	fresh.lease.unpromisedUntil = old.lease.unpromisedUntil
	if inSync { // the node restarted at the same address, and waits out its earlier promises, so the lease holds (L5)
		fresh.lease.until = old.lease.until
	}
	return fresh
}

// prepareProgress prepares the progress of a replica for the next epoch.
func (r *replica) prepareProgress(c partition.Replica, m membership) *progress {
	pr := r.carryOverProgress(c, m)
	if pr.state == stateRetained { // no reply to the message of the old epoch will count
		pr.state = stateProbe
	}

	pr.inSync = m == asInSync
	pr.knowsEpoch = false
	if pr.inSync {
		pr.pace = pace{}
	} else { // a learner may discard its copy in the new epoch, so its acknowledgements no longer count (K2)
		pr.sendFrom(pr.resumePoint())
		pr.match = 0
	}

	pr.progressAt = r.group.runTime()
	pr.lease.repliedAt = r.group.runTime()
	pr.probe.sentAt = NoTime
	pr.resendUnacked(r.group.now)
	return pr
}

// recordReply records that a replica has replied in this epoch. It returns nil if the reply does
// not count: this replica is not a primary, or the sender is not the replica's current store and incarnation.
func (r *replica) recordReply(from Peer) *progress {
	pr := r.progressOf(from.Node)
	if pr == nil || !r.isActingPrimary() {
		return nil
	}
	if pr.store != from.Store || from.Incarnation.SupersededBy(pr.incarnation) {
		return nil
	}

	if !pr.incarnation.IsZero() && from.Incarnation != pr.incarnation {
		// A newer incarnation may have lost unsynced entries, so the logs are compared again.
		pr.state = stateProbe
		pr.match = 0
		pr.probe.replied = false
	}

	pr.incarnation = from.Incarnation
	if !pr.knowsEpoch {
		pr.knowsEpoch = true
		r.dropStaleGrants(from)
	}
	return pr
}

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

// configurationFor returns the configuration to attach to a message, so that the replica can adopt the epoch without
// waiting for the map (W4). It returns nil once the replica has replied in this epoch.
func (r *replica) configurationFor(pr *progress) *partition.Configuration {
	if pr.knowsEpoch {
		return nil
	}
	return r.conf
}
