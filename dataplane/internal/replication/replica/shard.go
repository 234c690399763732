// Package replica implements the replication protocol of partitions: primary-backup replication
// after PacificA (Lin et al., 2008), with leases for reads. It is a deterministic state machine.
// An executor of the node calls each Shard with messages, operations, completed disk writes, maps
// and clock readings. One goroutine makes all calls to a shard. The package has no goroutine, clock,
// socket, file or random source. The simulator runs the same code.
//
// DESIGN.md explains the protocol. RULES.md has the rules that comments name (W1, C2, T3, ...).
package replica

import (
	"cmp"
	"math"
	"slices"
	"strings"
	"time"

	"github.com/holdfast-io/holdfast/dataplane/internal/kv/entry"
	"github.com/holdfast-io/holdfast/partition"
)

// Shards is the number of shards of a node. The number is part of the protocol between nodes: a
// beacon is about one shard, and goes to the same shard of the other node.
const Shards = 8

// ShardOf returns the shard of a partition. A partition has the same shard on every node.
func ShardOf(id partition.ID) int { return int(id % Shards) }

// Time is a reading of this node's steady clock, in nanoseconds. The clock also runs while the
// machine sleeps (CLOCK_BOOTTIME). Readings of different nodes are never compared.
type Time int64

// NoTime is the time of an event that has not happened, or is not planned. It is before all readings of
// the clock.
const NoTime Time = 0

// Add returns t+d.
func (t Time) Add(d time.Duration) Time { return t + Time(d) }

// Sub returns the duration t-u.
func (t Time) Sub(u Time) time.Duration { return time.Duration(t - u) }

// Shard has the replicas of one shard of a node, and the beacons about these replicas. A Shard is not
// safe for concurrent use. Its owner passes the current clock reading with each input, and calls
// TakeOutput after each batch of inputs.
type Shard struct {
	cfg      Config
	now      Time // the time of the latest input
	schedule schedule

	mapState
	replicas    map[partition.ID]*replica
	sorted      []*replica                      // the replicas in the order of partitions, so that the simulator can replay runs
	peers       map[partition.NodeID]Peer       // the newest incarnation seen of each node
	connections map[partition.NodeID]connection // the state of each replication link

	beacons          beacons
	shuttingDown     bool // read grants are recalled, and no new ones are given (L4)
	backpressure     Backpressure
	commitsUpdatedAt Time // when idle replicas were last told of commits before a tick
	throttle         throttle
	delays           delays
	learnerLogLimit  int    // the most bytes of log that stay in memory for one learner alone
	lastSnapshotID   uint64 // the highest ID of this incarnation's snapshot requests
	nextSweep        int    // index among the visited replicas where the next sweep of expired values starts

	lastRecord uint64     // the number of the last record handed out
	unsynced   []unsynced // the list is sorted by record number
	sendQueue  []*replica // these replicas have messages to send
	out        Output
}

// connection is the state of the replication link to a node.
type connection struct {
	up    bool
	since Time
}

// NewShard returns a shard without replicas.
func NewShard(cfg Config) *Shard {
	cfg.setDefaults()
	return &Shard{
		cfg:      cfg,
		now:      cfg.StartedAt,
		schedule: schedule{lastTick: cfg.StartedAt},

		learnerLogLimit: math.MaxInt,
		replicas:        map[partition.ID]*replica{},
		peers:           map[partition.NodeID]Peer{},
		connections:     map[partition.NodeID]connection{},
		beacons:         newBeacons(cfg.Self),
	}
}

// Load adds a replica that storage recovered. It must be called before the first input.
func (s *Shard) Load(c Copy) {
	r := s.replica(c.Partition)
	r.lineage = c.Lineage
	r.adopted = c.Adopted
	r.adoptedDurable = c.Adopted
	r.adoptedConf = c.Configuration
	r.state = c.State
	r.mark = c.Mark
	r.markDurable = c.Mark
	r.unverified = true
	r.log.reset(c.Applied)
	r.clock.observeEntry(c.LoggedAt, s.cfg.StartedAt)
	for _, e := range c.Log {
		r.clock.observeEntry(e.LoggedAt, s.cfg.StartedAt)
		r.dirtyKeys.add(e)
		r.log.append(e)
	}
	r.durable = r.log.last().Sequence
	r.accepted = r.durable
	r.committed = c.Applied.Sequence
	r.applied = c.Applied.Sequence
	r.flushed = c.Applied.Sequence
	if r.isDiverged() {
		r.publish() // stale reads need no view
	}
}

// Step handles a message of another node's replica. It drops messages from superseded incarnations, and
// from stores that the map does not name: incarnation numbers are comparable only within one store.
func (s *Shard) Step(now Time, from Peer, m *Message) {
	s.advanceClock(now)
	known := s.peers[from.Node]
	if !s.registered || from.Node == s.cfg.Self.Node || from.Store != known.Store || from.Incarnation.SupersededBy(known.Incarnation) {
		return
	}
	s.peers[from.Node] = from
	switch m.Kind {
	case BeaconMessage:
		if m.Beacon != nil {
			s.onBeacon(from, m.Beacon)
		}
	case BeaconReplyMessage:
		if m.Reply != nil {
			s.onBeaconReply(from, m.Reply)
		}
	default:
		if s.owns(m.Partition) {
			if r := s.replica(m.Partition); !r.installingSnapshot {
				r.wake()
				r.step(from, m)
			}
		}
	}
}

// Propose handles a client's operation. The shard answers each operation exactly once, in the output of
// this input or of a later input.
func (s *Shard) Propose(now Time, op Operation) {
	s.advanceClock(now)
	if s.fenced {
		s.out.Answers = append(s.out.Answers, Answer{Tag: op.Tag, Partition: op.Partition, Outcome: NotPrimary})
		return
	}
	r := s.replica(op.Partition)
	r.wake()
	r.propose(op)
}

// SetConnected reports that the replication link to a node went up or down.
func (s *Shard) SetConnected(now Time, node partition.NodeID, up bool) {
	s.advanceClock(now)
	s.connections[node] = connection{up: up, since: s.now}
	for _, r := range s.sorted {
		pr := r.progressOf(node)
		if pr == nil {
			continue
		}
		r.wake()
		if up && r.isPrimary() {
			pr.resendUnacked(s.now)
			pr.snapshot.failures = 0
			r.queueSend()
		}
	}
}

// owns reports whether the partition belongs to this shard.
func (s *Shard) owns(id partition.ID) bool {
	return int(id) < s.current.Settings.Partitions && (s.cfg.Owns == nil || s.cfg.Owns(id))
}

// advanceClock sets the time of an input. Inputs may arrive with slightly older readings.
func (s *Shard) advanceClock(now Time) { s.now = max(s.now, now) }

// replica returns the partition's replica. It adds an idle replica if the shard has none.
func (s *Shard) replica(id partition.ID) *replica {
	if r := s.replicas[id]; r != nil {
		return r
	}
	r := &replica{shard: s, id: id, slot: len(s.schedule.slots)}
	s.schedule.slots = append(s.schedule.slots, slot{replica: r})
	s.schedule.allDue = true // each log may keep less in memory now
	r.dirtyKeys = new(DirtyKeys)
	r.clock = loggedClock{at: s.now}
	s.replicas[id] = r
	at, _ := slices.BinarySearchFunc(s.sorted, id, func(r *replica, id partition.ID) int {
		return int(int64(r.id) - int64(id))
	})
	s.sorted = slices.Insert(s.sorted, at, r)
	return r
}

// shared returns a node's ID in the memory that all replicas of the shard share. Beacons compare the IDs of each
// partition, and a copy for each replica would cost a cache miss.
func (s *Shard) shared(node partition.NodeID) partition.NodeID {
	return cmp.Or(s.peers[node].Node, node)
}

func compareNodes(a, b partition.NodeID) int { return strings.Compare(string(a), string(b)) }

// Output is the work that a Shard has for its driver. The driver hands the records to the log, then
// sends the messages, gives the answers, and does the rest. The driver does not wait for the log in
// between: the shard acknowledges and commits entries only after Shard.Synced.
type Output struct {
	// Records are for the shared log. The records of each partition are in order.
	Records []entry.Record
	// LastRecord is the number of the last record, for Shard.Synced; zero without records. The
	// records of a shard are numbered from 1.
	LastRecord       uint64
	Messages         []Envelope
	Answers          []Answer
	Changes          []partition.Change // the coordinators get these changes; the shard repeats lost changes
	SnapshotRequests []SnapshotRequest
	Findings         []Finding
}

// TakeOutput moves the output of all inputs since the last call into out. It reuses the slices of out,
// and so overwrites their previous contents.
func (s *Shard) TakeOutput(out *Output) {
	if s.fenced {
		s.discardOutput()
	}
	for i := 0; i < len(s.sendQueue); i++ { // sending may queue more
		s.sendQueue[i].sendQueued = false
		s.sendQueue[i].sendPending()
	}
	s.sendQueue = s.sendQueue[:0]
	if s.shouldSendBeacons() {
		s.sendBeacons()
	}
	s.out.LastRecord = 0
	if len(s.out.Records) > 0 {
		s.out.LastRecord = s.lastRecord
	}
	empty := Output{
		Records: out.Records[:0], Messages: out.Messages[:0], Answers: out.Answers[:0],
		Changes: out.Changes[:0], SnapshotRequests: out.SnapshotRequests[:0], Findings: out.Findings[:0],
	}
	*out = s.out
	s.out = empty
}

// queueSend makes the next TakeOutput call sendPending.
func (r *replica) queueSend() {
	if !r.sendQueued {
		r.sendQueued = true
		r.shard.sendQueue = append(r.shard.sendQueue, r)
	}
}

// sendPending sends the entries that other replicas lack, or the acknowledgement that is due.
func (r *replica) sendPending() {
	switch r.role {
	case Secondary, Learner:
		r.sendAck()
	case Comparing, Committing, Serving:
		r.broadcastAppend()
	case Idle, Waiting:
	}
}

func (r *replica) answer(a Answer) {
	a.Partition = r.id
	a.Lineage = r.lineage
	if r.conf != nil {
		a.Epoch = r.conf.Epoch
	}
	r.shard.out.Answers = append(r.shard.out.Answers, a)
}

func (r *replica) send(to partition.NodeID, m Message) {
	m.Partition = r.id
	if m.Epoch == noEpoch {
		m.Epoch = r.conf.Epoch
	}
	r.shard.send(to, m)
}

func (s *Shard) send(to partition.NodeID, m Message) {
	m.Level = s.level
	s.out.Messages = append(s.out.Messages, Envelope{To: to, Message: m})
}
