package replica

import (
	"github.com/holdfast-io/holdfast/dataplane/internal/kv/entry"
	"github.com/holdfast-io/holdfast/partition"
)

// A replica's fields are grouped by lifetime, so that one assignment resets each group:
//
//   - follower lasts for one epoch, because the next primary's log may differ (W4).
//   - primary lasts until the replica steps down. Another primary may then replace what the others have acknowledged.
//   - localData lasts as long as the copy, which is the partition's data on this node's disk. Only the adopted epoch
//     and the table of dirty keys outlive it.
//   - obligations outlive the role and the copy, because other nodes serve reads under these promises and grants.
//
// step passes on only messages of the replica's own epoch. Otherwise a deposed primary could still commit (W4).

// Role is what a replica does for its partition. The roles of a primary come last, in the order of
// a takeover.
type Role uint8

const (
	// Idle means that the map does not list this node for the partition.
	Idle Role = iota
	// Secondary is an in-sync replica that follows the primary.
	Secondary
	// Learner follows the primary, and is not in sync.
	Learner
	// Waiting is a new primary that waits for its promises to earlier primaries to expire (L4, L5).
	Waiting
	// Comparing is a new primary that compares the ends of all in-sync logs (T1).
	Comparing
	// Committing is a new primary whose no-op entry is not yet committed (T3).
	Committing
	// Serving is a primary that serves reads and writes.
	Serving
)

var roleNames = [...]string{"idle", "secondary", "learner", "waiting", "comparing", "committing", "serving"}

// String returns the role's name in lower case.
func (r Role) String() string { return roleNames[r] }

// These zero values stand for "none".
const (
	noNode     partition.NodeID = ""
	noEpoch    partition.Epoch  = 0
	noSequence uint64           = 0 // sequences start at 1
	noID       uint64           = 0 // no beacon or snapshot request uses this ID
)

// replica is this node's replica of one partition.
type replica struct {
	group      *ExecutorGroup
	id         partition.ID
	role       Role
	conf       *partition.Configuration // the newest adopted configuration; nil before the first
	adoptedAt  Time                     // when this incarnation adopted conf
	view       *View                    // the last published view, or nil
	sendQueued bool                     // the replica is in ExecutorGroup.sendQueue

	slot   int  // the index of the replica in ExecutorGroup.schedule
	workAt Time // the result of quiescentUntil after the last visit, or NoTime while the replica is awake

	transactions transactionTable

	obligations // never reset as a whole
	follower    // reset in each epoch by switchTo, and by forgetCopy and fence
	localData   // reset by forgetCopy
	primary     // reset by stepDown and fence
}

// localData is the replica's log and state, on disk or on the way there.
type localData struct {
	lineage        uint32
	adopted        partition.Epoch          // the highest epoch handed to the WAL
	adoptedConf    *partition.Configuration // the configuration of that epoch
	adoptedDurable partition.Epoch          // the highest epoch on disk

	state      State // nil if this node stores no copy
	log        window
	clock      loggedClock
	appendedAt Time // when this incarnation last appended an entry
	diskTimer  stopwatch
	dirtyKeys  *DirtyKeys // the keys of unapplied entries, for readers outside the executor

	durable   uint64 // entries up to this sequence are on disk
	committed uint64
	applied   uint64
	flushed   uint64 // entries up to this sequence are in the partition's file
	// accepted is the last entry that matched a primary's log on arrival. The replica has acknowledged
	// the entries up to there, or will after their sync, so primaries may rely on these entries.
	accepted uint64

	mark        partition.Mark  // what is wrong with the copy (C9)
	markDurable partition.Mark  // the mark on disk
	markedIn    partition.Epoch // the epoch in which the mark was set, or noEpoch if an earlier incarnation set it

	// unverified means that the log may have lost its end before this incarnation started (T4).
	unverified         bool
	preserved          bool // the copy has entries that the new lineage lacks, and goes to the quarantine (T5)
	installingSnapshot bool // storage is replacing the copy
}

// obligations are what this replica has promised and granted to other nodes. The obligations outlive
// the replica's role and copy.
type obligations struct {
	promises []promise
	release  release
	grants   issuedGrants
	// unknownGrantsUntil is the expiry of all grants that this node does not know of (L6).
	unknownGrantsUntil Time
}

// follower is the state of a secondary or learner, in one epoch.
type follower struct {
	matched      uint64 // entries up to this sequence match the primary's log
	leaderCommit uint64 // the primary has committed up to this sequence
	// primaryEnd is the end of the primary's log according to its first Append, or noSequence. This log is verified
	// once it reaches that entry (T4).
	primaryEnd uint64

	ackDue          ackUrgency
	ackDueSince     Time
	ackedSinceProbe bool           // an acknowledgement was sent since the last Probe or Reject
	hashRequest     entry.Position // the position whose hash the primary requested, or zero

	grantUntil   Time             // the expiry of the read grant from this epoch's primary (L6), or NoTime
	grantOrigin  Time             // the primary's logged time zero on this node's clock, late by the beacon's delay
	grantHorizon entry.LoggedTime // the primary's logged time cannot pass this while the grant is valid (R2)
}

// primary is the state of a replica for which isNamedPrimary holds. Only queue and removals outlast that role, because
// any replica queues the operations of an epoch that it has not adopted yet, and may become primary again.
type primary struct {
	takeover
	progress []*progress // one element for every other replica and learner, sorted by node
	uncommittedIndex

	change       *change // the change in flight, or nil
	nextChangeAt Time    // no change is proposed before this time
	removals     map[partition.NodeID]removals
	move         moveTargets
	hashCheck    hashCheck
	hold         hold

	avoidingFullSince   Time // when a write began to wait for the removal of a full node (C11), or NoTime
	commitsBlockedUntil Time // the expiry of the read grants that block commits (C3)
	hasBlockedEntries   bool // entries wait for commitsBlockedUntil
	recallingGrants     bool // grants are recalled, so that a learner can be added (L7)
	throttled           bool // a learner waits for ExecutorGroup.AllowCatchUp

	// attempts records the latest attempt of each request whose earlier attempts may still arrive in this epoch (Q4).
	// It also records the transactions that were reported as aborted, and whose Decide must be rejected (X5).
	attempts map[entry.RequestID]int
	// votedOn is the newest entry that a vote on a Decide relies on. The locks of that transaction must last until
	// the entry commits (X5).
	votedOn uint64

	queue        []Operation // operations that this replica cannot handle yet
	lockQueue    lockQueue
	turns        turnTable
	waiters      []waiter // operations waiting for an entry to commit, sorted by sequence
	leaseWaiters []waiter // operations whose entries are committed, and that are waiting for the lease (W5)
}

func (r *replica) self() partition.NodeID { return r.group.cfg.Self.Node }

// hasCopy reports whether this node stores data of the partition.
func (r *replica) hasCopy() bool { return r.state != nil }

// isEpochDurable reports whether the adoption of the current epoch is on disk. Until then a crash could return the
// replica to an earlier epoch, so it must not act in this one (W4).
func (r *replica) isEpochDurable() bool { return r.adoptedDurable >= r.conf.Epoch }

// isNamedPrimary reports whether the configuration makes this replica the primary, even if it is still Waiting.
func (r *replica) isNamedPrimary() bool { return r.role >= Waiting }

// isActingPrimary reports whether this replica is the primary, and has waited out its promises to earlier ones.
func (r *replica) isActingPrimary() bool { return r.role >= Comparing }

// isEligible reports whether the map relies on this copy although it is not in sync (C5).
func (r *replica) isEligible() bool { return r.conf.IsEligible(r.self()) }

// resetPrimary forgets the state of a primary, except for queued operations and recent removals.
func (r *replica) resetPrimary() {
	r.primary = primary{queue: append(r.lockQueue.operations, r.queue...), removals: r.removals}
}

// step handles a message about this partition. A message of another epoch gets the reply WrongEpoch.
func (r *replica) step(from Peer, m *Message) {
	if m.Configuration != nil && m.Configuration.ID == r.id {
		r.adopt(m.Configuration)
	}
	if r.conf == nil {
		return
	}

	if m.Kind == WrongEpoch {
		r.onWrongEpoch(from, m)
		return
	}
	if m.Epoch < r.conf.Epoch {
		r.send(from.Node, Message{Kind: WrongEpoch, Configuration: r.conf})
		return
	}
	if m.Epoch > r.conf.Epoch {
		// The sender resends the message with its configuration, unless the map brings the
		// configuration first.
		r.send(from.Node, Message{Kind: WrongEpoch})
		return
	}

	if from.Node == r.conf.Primary {
		r.tryDiscard()
	}
	r.dispatch(from, m)
}

// dispatch passes a message of the current epoch to its handler.
func (r *replica) dispatch(from Peer, m *Message) {
	switch m.Kind {
	case Probe:
		r.onProbe(from)
	case Append:
		r.onAppend(from, m)
	case Fetch:
		r.onFetch(from, m)
	case ProbeReply:
		r.onProbeReply(from, m)
	case FetchReply:
		r.onFetchReply(from, m)
	case Ack:
		r.onAck(from, m)
	case Reject:
		r.onReject(from, m)
	case ReleasePromise:
		r.onRelease(from, m.Last.Epoch)
	case HashCheck:
		r.onHashCheck(from, m)
	case HashReply:
		r.onHashReply(from, m)
	case MarkCorrupt:
		r.onMarkCorrupt(from, m)
	case WrongEpoch, BeaconMessage, BeaconReplyMessage: // step and the executor group handle these
	}
}

// tick runs the replica's time-based work.
func (r *replica) tick() {
	switch r.role {
	case Waiting:
		r.maybeBecomePrimary()
	case Comparing:
		r.compareLogs()
		r.maybeProposeChange()
	case Committing, Serving:
		r.tickPrimary()
	case Idle:
		r.tryRelease()
		r.tryDrop()
	case Secondary, Learner:
		r.tickFollower()
	}

	r.trim(r.flushed) // a learner may no longer need the entries that were kept for it
	r.timeOutOperations()
}

// tickPrimary runs the time-based work of a primary that has logged its no-op entry.
func (r *replica) tickPrimary() {
	r.expireHold()
	r.unblockCommits()
	r.tickProgress()
	r.awaitLearners()
	r.recallGrants()
	r.retryAfterFullDisk()
	r.maybeProposeChange()

	if r.role == Serving {
		r.tickHashCheck()
		twoPhase{r}.reportOverdue(0 /* delay */)
	}
}

// tickFollower runs the time-based work of a secondary or a learner.
func (r *replica) tickFollower() {
	r.tryRelease()
	r.tickAck()

	// Only a replica that has received an Append in this epoch asks for recoveries. Any other one may be far behind,
	// and hold locks that the primary has removed long ago.
	if r.primaryEnd != noSequence {
		twoPhase{r}.reportOverdue(RecoveryInterval)
	}
}
