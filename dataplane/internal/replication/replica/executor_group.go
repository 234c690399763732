// Package replica implements the replication protocol of partitions: primary-backup replication
// after PacificA (Lin et al., 2008), with leases for reads. It is a deterministic state machine.
// An executor of the node calls each ExecutorGroup with messages, operations, completed disk writes, maps
// and clock readings. One goroutine makes all calls to an executor group. The package uses no goroutine, clock,
// socket, file or random source, which lets the simulator run the same code.
//
// DESIGN.md explains the protocol. RULES.md lists the rules that comments refer to (W1, C2, T3, ...).
package replica

import (
	"cmp"
	"math"
	"slices"
	"sync/atomic"
	"time"

	"github.com/holdfast-io/holdfast/dataplane/internal/kv/entry"
	"github.com/holdfast-io/holdfast/partition"
)

// The output of an executor group depends only on its inputs and their order, so the simulator can replay any run. Code
// that produces output must not depend on the order of a Go map. The group's time never goes back, although an input
// may carry an older clock reading, because an expired lease could otherwise become valid again.
//
// Step admits messages only from the newest known incarnation of a node, and from the store that the map names. An
// acknowledgement from any other process proves nothing about the disk that the map relies on (W2).
//
// An executor group does no I/O itself, but collects the work of its inputs for the host. It acknowledges and commits
// only entries that the host has reported as synced, so the host may send messages before the records reach the
// disk (W2, W3). A fenced group hands out nothing but responses (F1).

// ExecutorGroups is the number of executor groups per node. It is part of the protocol between nodes: a
// beacon is about one group, and goes to the same group of the other node.
const ExecutorGroups = 8

// ExecutorGroupOf returns the executor group of a partition, which is the same on every node.
func ExecutorGroupOf(id partition.ID) int { return int(id % ExecutorGroups) }

// Time is a reading of this node's monotonic clock, in nanoseconds. The clock also runs while the
// machine sleeps (CLOCK_BOOTTIME). Readings of different nodes are never compared.
type Time int64

// NoTime is the time of an event that has not happened, or is not planned. It is before all readings of
// the clock.
const NoTime Time = 0

// Add returns t+d.
func (t Time) Add(d time.Duration) Time { return t + Time(d) }

// Sub returns the duration t-u.
func (t Time) Sub(u Time) time.Duration { return time.Duration(t - u) }

// ExecutorGroup manages the replicas of one group of a node's partitions, and their beacons. It is not
// safe for concurrent use. Its owner passes the current clock reading with each input, and calls
// TakeOutput after each batch of inputs.
type ExecutorGroup struct {
	cfg          Config
	now          Time // the time of the latest input
	schedule     schedule
	clusterClock clusterClock

	nodeTable
	mapState // changed by SetMap, Freeze and Fence
	replicas map[partition.ID]*replica
	sorted   []*replica // the replicas sorted by partition, for deterministic iteration

	beacons            beacons
	shuttingDown       bool // read grants are recalled, so that a successor need not wait for them (L4)
	pacing             pacing
	commitsAnnouncedAt Time // when idle replicas were last notified of commits before a tick
	throttle           throttle
	retainedReads      retainedQueue
	ackTimes           AckTimes  // the times that were measured since the last tick
	roundTrips         AckTimes  // the round trips of beacons since the last tick
	network            Speeds    // the result of the comparison of round trips
	learnerLogLimit    int       // the most bytes of log that stay in memory for one learner alone
	preparedBytes      lockBytes // the size of the locks of all replicas
	lastSnapshotID     uint64    // the highest ID of this incarnation's snapshot requests
	sweepStart         int       // index among the visited replicas where the next sweep of expired values starts
	hasExpiryBacklog   bool      // the last sweep has used its whole share, so Config.GroupsWithBacklog counts this group

	lastRecord uint64     // the number of the last record handed out
	unsynced   []unsynced // the records on their way to the disk, sorted by number
	sendQueue  []*replica // the replicas with messages to send
	out        Output
}

// NewExecutorGroup returns an executor group without replicas.
func NewExecutorGroup(cfg Config) *ExecutorGroup {
	cfg.setDefaults()
	return &ExecutorGroup{
		cfg:      cfg,
		now:      cfg.StartedAt,
		schedule: schedule{lastTick: cfg.StartedAt, plannedTick: never},
		nodeTable: nodeTable{
			self:        cfg.Self,
			peers:       map[partition.NodeID]Peer{},
			connections: map[partition.NodeID]connection{},
			lastReplies: map[partition.NodeID]peerReply{},
		},

		learnerLogLimit: math.MaxInt,
		replicas:        map[partition.ID]*replica{},
		beacons:         newBeacons(cfg.Self),
	}
}

// Load adds a replica that storage recovered. It must be called before the first input.
func (g *ExecutorGroup) Load(c Copy) {
	r := g.replica(c.Partition)
	r.lineage = c.Lineage
	r.adopted = c.Adopted
	r.adoptedDurable = c.Adopted
	r.adoptedConf = c.Configuration
	r.state = c.State
	r.mark = c.Mark
	r.markDurable = c.Mark
	r.unverified = !c.Verified

	r.log.reset(c.Applied)
	r.deletes.reset(c.Applied.Sequence)
	r.clock.observeEntry(c.LoggedAt, g.cfg.StartedAt)
	r.transactions.reset(c.State.Unfinished())
	for _, e := range c.Log {
		r.addEntry(e, g.cfg.StartedAt)
	}

	r.durable = r.log.last().Sequence
	r.accepted = r.durable
	r.committed = c.Applied.Sequence
	r.applied = c.Applied.Sequence
	r.flushed = c.Applied.Sequence

	if r.isDiverged() {
		r.publish() // without a view that forbids them, readers would serve stale reads
	}
}

// Step handles a message of another node's replica. It drops messages from superseded incarnations, and
// from stores that the map does not name: incarnation numbers are comparable only within one store.
func (g *ExecutorGroup) Step(now Time, from Peer, m *Message) {
	g.advanceClock(now)
	known := g.peers[from.Node]
	isCurrent := from.Store == known.Store && !from.Incarnation.SupersededBy(known.Incarnation)
	if !g.registered || from.Node == g.cfg.Self.Node || !isCurrent {
		return
	}
	g.peers[from.Node] = from

	switch m.Kind {
	case BeaconMessage:
		if m.Beacon != nil {
			g.onBeacon(from, m.Beacon)
		}
	case BeaconReplyMessage:
		if m.Reply != nil {
			g.onBeaconReply(from, m.Reply)
		}
	default:
		if !g.owns(m.Partition) {
			return
		}
		// While a snapshot is being installed, whatever the replica logged would be lost with its old files.
		if r := g.replica(m.Partition); !r.installingSnapshot {
			r.wake()
			r.step(from, m)
		}
	}
}

// SetConnected reports that the replication link to a node went up or down.
func (g *ExecutorGroup) SetConnected(now Time, node partition.NodeID, up bool) {
	g.advanceClock(now)
	g.connections[node] = connection{up: up, since: g.now}

	for _, r := range g.sorted {
		pr := r.progressOf(node)
		if pr == nil {
			continue
		}
		r.wake()
		if up && r.role.isActingPrimary() {
			pr.resendUnacked(g.now)
			pr.snapshot.failures = 0
			r.queueSend()
		}
	}
}

// LockedBytes returns the size of the locks of all replicas, with their pending writes.
func (g *ExecutorGroup) LockedBytes() int { return g.preparedBytes.total }

func (g *ExecutorGroup) owns(id partition.ID) bool {
	return int(id) < g.current.Settings.Partitions && (g.cfg.Owns == nil || g.cfg.Owns(id))
}

// advanceClock sets the time of an input. Inputs may arrive with slightly older readings.
func (g *ExecutorGroup) advanceClock(now Time) { g.now = max(g.now, now) }

// replica returns the partition's replica, creating an idle one if necessary.
func (g *ExecutorGroup) replica(id partition.ID) *replica {
	if r := g.replicas[id]; r != nil {
		return r
	}

	r := &replica{group: g, id: id, slot: len(g.schedule.slots)}
	g.schedule.slots = append(g.schedule.slots, slot{replica: r})
	g.schedule.allDue = true // more replicas now share Config.LogRetention, so the next tick must trim all logs
	r.nodes = &g.nodeTable
	r.transactions = new(transactionTable)
	r.dirtyKeys = new(DirtyKeys)
	r.deletes = new(DeleteTable)
	r.transactions.locks.groupBytes = &g.preparedBytes
	r.clock = loggedClock{at: g.now}

	g.replicas[id] = r
	at, _ := slices.BinarySearchFunc(g.sorted, id, func(r *replica, id partition.ID) int {
		return cmp.Compare(r.id, id)
	})
	g.sorted = slices.Insert(g.sorted, at, r)
	return r
}

// Output is the work that an ExecutorGroup leaves to its host. The host hands the records to the WAL, then
// sends the messages and the responses, and does the rest. The host does not wait for the WAL in
// between: the executor group acknowledges and commits entries only after ExecutorGroup.Synced.
type Output struct {
	// Records are for the WAL. The records of each partition are in order.
	Records []entry.Record
	// LastRecord is the number of the last record, for ExecutorGroup.Synced; zero without records. The
	// records of an executor group are numbered from 1.
	LastRecord       uint64
	Messages         []Envelope
	Responses        []Response
	Changes          []partition.Change // proposals for the coordinators; the executor group resends lost ones
	RetainedReads    []RetainedRead
	SnapshotRequests []SnapshotRequest
	Observations     []Observation
	Overdue          []Overdue // the host runs twophase.Recover for each
}

// TakeOutput moves the output of all inputs since the last call into out. It reuses the slices of out,
// and so overwrites their previous contents.
func (g *ExecutorGroup) TakeOutput(out *Output) {
	if g.fenced {
		g.discardOutput()
	}

	for i := 0; i < len(g.sendQueue); i++ { // sending may queue more
		r := g.sendQueue[i]
		r.sendQueued = false
		switch r.role {
		case Secondary, Learner:
			r.sendAck()
		case Comparing, Committing, Serving:
			r.broadcastAppend()
		case Idle, Waiting: // these roles neither follow nor replicate
		}
	}
	g.sendQueue = g.sendQueue[:0]
	g.startRetainedRead()
	if g.shouldSendBeacons() {
		g.sendBeacons()
	}

	g.out.LastRecord = 0
	if len(g.out.Records) > 0 {
		g.out.LastRecord = g.lastRecord
	}

	empty := Output{
		Records:          out.Records[:0],
		Messages:         out.Messages[:0],
		Responses:        out.Responses[:0],
		Changes:          out.Changes[:0],
		RetainedReads:    out.RetainedReads[:0],
		SnapshotRequests: out.SnapshotRequests[:0],
		Observations:     out.Observations[:0],
		Overdue:          out.Overdue[:0],
	}
	*out = g.out
	g.out = empty
}

func (g *ExecutorGroup) send(to partition.NodeID, m Message) {
	m.ClusterVersion = g.clusterVersion
	g.out.Messages = append(g.out.Messages, Envelope{To: to, Message: m})
}

// The rest of this file defines what a group requires from its host, the code that runs it in a node or in the
// simulator: the settings, the storage, and the replicas' data (their copies) that was recovered at startup. The group
// validates little of this, and relies on the contracts below.
//
// Safety depends on one relation of the timings: Promise must exceed Lease by as much as two clocks can differ.
// Otherwise a successor could commit while the old primary still serves reads (L2). For the same reason, EarlierPromise
// must cover every promise from before the restart (L5). The other timings affect only speed and availability.

// Timings are the protocol's durations, on the node's own clock. A clock may run up to 10 % fast or
// slow, so Promise must be at least 1.1/0.9 = 1.222 times Lease.
type Timings struct {
	// Lease (L) is how long a lease lasts, counted from when its beacon was sent.
	Lease time.Duration
	// Promise (G) is how long a promise lasts, counted from when it was given.
	Promise time.Duration
	// BeaconInterval is the time between two beacons.
	BeaconInterval time.Duration
	// SecondaryTimeout is how long a secondary may take to reply to an entry or a beacon before it is removed (C3).
	SecondaryTimeout time.Duration
	// ConnectionTimeout is how long a secondary may be disconnected before it is removed (C3).
	ConnectionTimeout time.Duration
	// ResendAfter is how long a replica waits for a reply before it resends a message.
	ResendAfter time.Duration
	// ChangeRetry is the time between two proposals of the same change.
	ChangeRetry time.Duration
	// ReadmitBackoff delays the readmission of a replica that was removed twice within a minute. The delay doubles with
	// each further removal (K3).
	ReadmitBackoff time.Duration
	// HashCheckInterval is the time between two comparisons of the replicas' hashes.
	HashCheckInterval time.Duration
	// SlowReplicaAfter is the total time for which a replica may be slow before it is removed or, if it is the primary,
	// hands over (C7, C8). A negative value disables the detection.
	SlowReplicaAfter time.Duration
	// SteadyAfter is how long a slow replica must run at normal speed before it is readmitted (C7).
	SteadyAfter time.Duration
}

// DefaultTimings returns the timings for a cluster in a local network.
func DefaultTimings() Timings {
	return Timings{
		Lease:             time.Second,
		Promise:           1250 * time.Millisecond,
		BeaconInterval:    250 * time.Millisecond,
		SecondaryTimeout:  time.Second,
		ConnectionTimeout: 500 * time.Millisecond,
		ResendAfter:       300 * time.Millisecond,
		ChangeRetry:       250 * time.Millisecond,
		ReadmitBackoff:    5 * time.Second,
		HashCheckInterval: time.Minute,
		SlowReplicaAfter:  10 * time.Second,
		SteadyAfter:       time.Minute,
	}
}

// Unlimited is a number of bytes that sets no limit: see SetLearnerLogLimit and AllowCatchUp.
const Unlimited = -1

// These defaults replace the limits of a Config that are zero.
const (
	defaultMaxAppendBytes   = 1 << 20
	defaultMaxInflightBytes = 8 << 20
	defaultExpiryBatch      = 16
	defaultLogRetention     = 64 << 20

	defaultSessionCheckInterval = 10 * time.Minute
)

// Config configures an ExecutorGroup. Self and Host are required, and the other fields have defaults.
type Config struct {
	Self    Peer
	Timings Timings

	// MaxAppendBytes limits the size of the entries in one Append.
	MaxAppendBytes int
	// MaxInflightBytes limits both a partition's uncommitted bytes and a peer's unacknowledged bytes.
	MaxInflightBytes int
	// ExpiryBatch is how many more expired values the whole node deletes in a tick than clients write with a TTL.
	ExpiryBatch int
	// GroupsWithBacklog counts the node's executor groups that currently share ExpiryBatch. If it is nil, the group has
	// ExpiryBatch to itself.
	GroupsWithBacklog *atomic.Int32
	// LogRetention is how many bytes of log are kept in memory for returning replicas.
	LogRetention int
	// SessionCheckInterval is how long a store must be missing from the map before the results of its requests are
	// deleted. It must exceed the longest timeout of a request.
	SessionCheckInterval time.Duration

	// Owns reports whether a partition belongs to this executor group. If it is nil, all partitions do.
	Owns func(partition.ID) bool
	// StartedAt is when this incarnation started.
	StartedAt Time
	// EarlierPromise is the longest promise that an earlier incarnation may have given; zero for a
	// new store (L2, L5).
	EarlierPromise time.Duration
	// DetectSlow calls Update on the SlowDetector that all executor groups of the node share. If it is nil, the group
	// creates its own detector.
	DetectSlow func(Time, AckTimes) (Speeds, []Observation)
	// DetectSlowNetwork is like DetectSlow, for a second detector that compares the round trips of beacons.
	DetectSlowNetwork func(Time, AckTimes) (Speeds, []Observation)
	// Reserve is called before a primary copies stored values for an operation. If it returns false, the host has
	// taken the operation back, and the group neither logs it nor responds. Reserve must not call the group.
	// If it is nil, there is no limit.
	Reserve func(Operation, Copies) bool
	// ClusterTime returns the cluster time, the reading of this node's clock at that moment, and whether a majority of
	// all servers confirms the time. It must not block. If it is nil, no time is ever confirmed (Q6).
	ClusterTime func() (_ time.Time, at Time, isConfirmed bool)
	// Host stores the states of the replicas, and receives their views.
	Host Host
}

// Host contains the methods that an executor group calls on its host during an input. All other work is in the
// Output. The methods must not block, and must not call the group.
type Host interface {
	// Open returns the empty state of a new replica. If the partition has a copy, that copy goes to the quarantine.
	// The replacement may reach the disk later, but before the records that follow it.
	Open(id partition.ID, lineage uint32) State
	// Drop deletes a replica's data, so that the next Open starts empty. The deletion may reach the disk
	// later, but before the records that follow it.
	Drop(id partition.ID)
	// Preserve begins to put the applied state into the quarantine, where it stays until an operator removes it (T5).
	// The group repeats the call until it returns true, which means that the preserved copy is durable.
	Preserve(id partition.ID) bool
	// Publish hands readers the new view of a replica.
	Publish(id partition.ID, view *View)
}

// setDefaults fills in zero timings. Those of leases and timeouts depend on each other, so they get their defaults
// only all together.
func (t *Timings) setDefaults() {
	defaults := DefaultTimings()
	if *t == (Timings{}) {
		*t = defaults
	}
	t.HashCheckInterval = cmp.Or(t.HashCheckInterval, defaults.HashCheckInterval)
	t.SlowReplicaAfter = cmp.Or(t.SlowReplicaAfter, defaults.SlowReplicaAfter)
	t.SteadyAfter = cmp.Or(t.SteadyAfter, defaults.SteadyAfter)
}

func (c *Config) setDefaults() {
	c.Timings.setDefaults()
	if c.DetectSlow == nil {
		c.DetectSlow = NewSlowDetector(c.Self, c.Timings).Update
	}
	if c.DetectSlowNetwork == nil {
		c.DetectSlowNetwork = NewSlowDetector(c.Self, c.Timings).Update
	}
	if c.ClusterTime == nil {
		c.ClusterTime = func() (time.Time, Time, bool) { return time.Time{}, NoTime, false }
	}

	c.MaxAppendBytes = cmp.Or(c.MaxAppendBytes, defaultMaxAppendBytes)
	c.MaxInflightBytes = cmp.Or(c.MaxInflightBytes, defaultMaxInflightBytes)
	c.ExpiryBatch = cmp.Or(c.ExpiryBatch, defaultExpiryBatch)
	c.GroupsWithBacklog = cmp.Or(c.GroupsWithBacklog, new(atomic.Int32))
	c.LogRetention = cmp.Or(c.LogRetention, defaultLogRetention)
	c.SessionCheckInterval = cmp.Or(c.SessionCheckInterval, defaultSessionCheckInterval)
}

// State is the applied state of one partition. Storage implements State, and so does the simulator's
// model of storage. Only the executor group's owner calls the methods.
type State interface {
	// Lookup returns the version of a key's value, or false if there is no value.
	Lookup(key []byte) (entry.Version, bool, error)
	// Get is like Lookup, but also returns the value, which the caller must not modify.
	Get(key []byte) ([]byte, entry.Version, bool, error)
	// ValueSize returns the length of a key's value without reading the value, or zero if there is none.
	ValueSize(key []byte) (int, error)
	// Request returns the result of an applied request. If forgotten is set, the request's sender has declared it
	// finished (see Operation.LowestOpen), so its result is no longer kept.
	Request(id entry.RequestID) (result entry.Result, applied, forgotten bool)
	// Origins returns a new list of the stores whose requests have a session, in the same order on every run.
	Origins() []partition.StoreID
	// IdempotencyResult returns the result of an applied request with an Idempotency-Key, for
	// entry.IdempotencyRetention.
	IdempotencyResult(id entry.IdempotencyID) (entry.IdempotencyResult, bool, error)
	// Unfinished returns the locks and commit records: see entry.Unfinished. It reads no file.
	Unfinished() []*entry.Entry
	// Anchor returns the anchor of the last applied entry that has one.
	Anchor() entry.Anchor
	// NextExpiry returns a logged time before which no value expires, or entry.Never if no value has a
	// TTL. Ticks call NextExpiry, so the call must be cheap.
	NextExpiry() entry.LoggedTime
	// Expired returns up to limit keys whose values may have expired at that time. Repeated calls
	// go through all such keys, and then start again.
	Expired(at entry.LoggedTime, limit int) ([][]byte, error)
	// Apply applies committed entries, in order and without gaps. The entries are readable when Apply
	// returns.
	Apply(entries []*entry.Entry)
	// SetLoggedNow publishes the partition's current logged time, for readers outside the executor group. At a
	// replica that returns, the time of the last entry may be far in the past.
	SetLoggedNow(t entry.LoggedTime)
	// Hash returns the rolling hash of all applied entries. Replicas that applied the same entries
	// have the same hash.
	Hash() uint64
	// ForgetDamage is called when an operator accepts a corrupt copy. Keys that are not found count as absent again.
	ForgetDamage()
	// RetainLog sets whether the entries that are applied from now on stay on disk after their flush (K4). Turning it
	// off discards them. Storage may also discard them at any time.
	RetainLog(retain bool)
	// IsRetained reports whether a RetainedRead would find the entry with that sequence. It reads no file.
	IsRetained(sequence uint64) bool
}

// Copy is a replica's data on disk, as storage recovered it.
type Copy struct {
	Partition     partition.ID
	Lineage       uint32
	Adopted       partition.Epoch          // the highest epoch that the copy adopted, or zero
	Configuration *partition.Configuration // the configuration of that epoch, or nil
	Applied       entry.Position           // the last entry that State contains
	LoggedAt      entry.LoggedTime         // the logged time of State
	Log           []*entry.Entry           // the entries after Applied, without gaps, all of them synced
	State         State
	Mark          partition.Mark // whether the data is known to be corrupt
	Verified      bool           // the log was verified at a clean stop, and has lost nothing since (T4)
}

// Stored describes the copy for the node's registration with the coordinators.
func (c *Copy) Stored() partition.StoredReplica {
	return partition.StoredReplica{
		Partition:     c.Partition,
		Epoch:         c.Adopted,
		Lineage:       c.Lineage,
		Configuration: c.Configuration,
		Mark:          c.Mark,
	}
}
