// Package replica implements the replication protocol of partitions: primary-backup replication
// after PacificA (Lin et al., 2008), with leases for reads. It is a deterministic state machine.
// Each shard of a node has one Shard, which the node's executor calls with messages, operations,
// completed disk writes, maps and clock readings. One goroutine makes all calls to a group. The
// package has no goroutine, clock, socket, file or random source. The simulator runs the same code.
//
// DESIGN.md explains the protocol. RULES.md has the rules that comments name (W1, C2, T3, ...).
package replica

import (
	"math"
	"slices"
	"strings"
	"time"

	"github.com/holdfast-io/holdfast/dataplane/entry"
	"github.com/holdfast-io/holdfast/partition"
)

// Shards is the number of groups that a node's partitions are divided into. It is part of the
// protocol between nodes: a beacon is about one shard, and goes to the same shard of the other
// node.
const Shards = 8

// ShardOf returns the shard of a partition. It is the same on every node.
func ShardOf(id partition.ID) int { return int(id % Shards) }

// Time is a reading of this node's steady clock, in nanoseconds. The clock also runs while the
// machine sleeps (CLOCK_BOOTTIME). Readings of different nodes are never compared.
type Time int64

// Add returns t+d.
func (t Time) Add(d time.Duration) Time { return t + Time(d) }

// Sub returns the duration t-u.
func (t Time) Sub(u Time) time.Duration { return time.Duration(t - u) }

// Shard is one shard of a node: its replicas, and the beacons about them. It is not safe for
// concurrent use. Its owner passes the current clock reading with each input, and calls TakeOutput
// after each batch of inputs.
type Shard struct {
	cfg      Config
	now      Time // of the latest input
	lastTick Time

	mapState
	replicas    map[partition.ID]*replica
	sorted      []*replica                      // by partition, so that the simulator can replay runs
	peers       map[partition.NodeID]Peer       // the newest incarnation seen of each node
	connections map[partition.NodeID]connection // for replication

	beacons          beacons
	shuttingDown     bool // read grants are recalled, and no new ones are given (L4)
	backpressure     Backpressure
	commitsUpdatedAt Time // when idle replicas were last told of commits before a tick
	throttle         throttle
	delays           delays
	learnerLogLimit  int    // most bytes of log kept in memory for one learner alone
	lastSnapshotID   uint64 // of all requests of this incarnation
	nextSweep        int    // index in sorted where the next sweep of expired values starts

	lastRecord uint64     // the number of the last record handed out
	unsynced   []unsynced // by record number
	sendQueue  []*replica // have messages to send
	out        Output
}

// connection is the state of the replication link to a node.
type connection struct {
	up    bool
	since Time
}

// NewShard returns a group without replicas.
func NewShard(cfg Config) *Shard {
	cfg.setDefaults()
	return &Shard{
		cfg:      cfg,
		now:      cfg.StartedAt,
		lastTick: cfg.StartedAt,

		learnerLogLimit: math.MaxInt,
		replicas:        map[partition.ID]*replica{},
		peers:           map[partition.NodeID]Peer{},
		connections:     map[partition.NodeID]connection{},
		beacons:         newBeacons(cfg.Self),
	}
}

// Load adds a replica that storage recovered. It must be called before the first input.
func (g *Shard) Load(c Copy) {
	r := g.replica(c.Partition)
	r.lineage = c.Lineage
	r.adopted, r.adoptedDurable, r.adoptedConf = c.Adopted, c.Adopted, c.Configuration
	r.state = c.State
	r.log.reset(c.Applied)
	r.clock.observeEntry(c.LoggedAt, g.cfg.StartedAt)
	for _, e := range c.Log {
		r.clock.observeEntry(e.LoggedAt, g.cfg.StartedAt)
		r.dirtyKeys.add(e)
		r.log.append(e)
	}
	r.durable = r.log.last().Sequence
	r.accepted = r.durable
	r.committed, r.applied = c.Applied.Sequence, c.Applied.Sequence
	r.flushed = c.Applied.Sequence
}

// Step handles a message of another node's replica. It drops messages of incarnations that the
// newest known one supersedes, and of stores that the map does not name: incarnation numbers are
// comparable only within one store.
func (g *Shard) Step(now Time, from Peer, m *Message) {
	g.advanceClock(now)
	known := g.peers[from.Node]
	if !g.registered || from.Node == g.cfg.Self.Node || from.Store != known.Store || from.Incarnation.SupersededBy(known.Incarnation) {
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
		if g.owns(m.Partition) {
			if r := g.replica(m.Partition); !r.installingSnapshot {
				r.step(from, m)
			}
		}
	}
}

// Propose handles a client's operation. The group answers it exactly once, in the output of this
// input or of a later one.
func (g *Shard) Propose(now Time, op Operation) {
	g.advanceClock(now)
	if g.fenced {
		g.out.Answers = append(g.out.Answers, Answer{Tag: op.Tag, Partition: op.Partition, Outcome: NotPrimary})
		return
	}
	g.replica(op.Partition).propose(op)
}

// SetConnected reports that the replication link to a node went up or down.
func (g *Shard) SetConnected(now Time, node partition.NodeID, up bool) {
	g.advanceClock(now)
	g.connections[node] = connection{up: up, since: g.now}
	if !up {
		return
	}
	for _, r := range g.sorted {
		if pr := r.progressOf(node); pr != nil && r.isPrimary() {
			pr.resendUnacked(g.now)
			pr.snapshot.failures = 0
			r.queueSend()
		}
	}
}

// maxTickDelay is the longest time between two ticks. After a longer one the group assumes that the
// process was paused, and restarts all timeouts: it could not have received answers.
const maxTickDelay = 500 * time.Millisecond

// Tick runs everything that depends on time. The driver calls it every 10 to 50 ms.
func (g *Shard) Tick(now Time) {
	g.advanceClock(now)
	paused := g.now.Sub(g.lastTick) > maxTickDelay
	g.lastTick = g.now
	if g.fenced {
		return
	}
	if paused {
		for node, c := range g.connections {
			c.since = g.now
			g.connections[node] = c
		}
		g.delays.discard()
	}
	g.compareDelays()
	for _, r := range g.sorted {
		if paused {
			r.resetTimeouts()
		}
		r.tick()
	}
	g.sweepExpired()
	for _, r := range g.sorted { // after the sweep, which may log entries
		r.pauseSlowLearners()
	}
	if g.registered && g.now >= g.beacons.nextAt {
		g.beacons.due = true
	}
}

// owns reports whether the partition belongs to this group.
func (g *Shard) owns(id partition.ID) bool {
	return int(id) < g.current.Settings.Partitions && (g.cfg.Owns == nil || g.cfg.Owns(id))
}

// advanceClock sets the time of an input. Inputs may arrive with slightly older readings.
func (g *Shard) advanceClock(now Time) { g.now = max(g.now, now) }

// replica returns the partition's replica. It adds an idle one if there is none.
func (g *Shard) replica(id partition.ID) *replica {
	if r := g.replicas[id]; r != nil {
		return r
	}
	r := &replica{g: g, id: id}
	r.dirtyKeys, r.clock = new(DirtyKeys), loggedClock{at: g.now}
	g.replicas[id] = r
	at, _ := slices.BinarySearchFunc(g.sorted, id, func(r *replica, id partition.ID) int {
		return int(int64(r.id) - int64(id))
	})
	g.sorted = slices.Insert(g.sorted, at, r)
	return r
}

func compareNodes(a, b partition.NodeID) int { return strings.Compare(string(a), string(b)) }

// Output is the work that a Shard has for its driver. The driver hands the records to the log, then
// sends the messages, gives the answers, and does the rest. It does not wait for the log in
// between: the group acknowledges and commits entries only after Shard.Synced.
type Output struct {
	// Records are for the shared log, those of each partition in order.
	Records []entry.Record
	// LastRecord is the number of the last record, for Shard.Synced; zero without records. The
	// records of a group are numbered from 1.
	LastRecord       uint64
	Messages         []Envelope
	Answers          []Answer
	Changes          []partition.Change // for the coordinators; the group repeats those that get lost
	SnapshotRequests []SnapshotRequest
	Findings         []Finding
}

// TakeOutput moves the output of all inputs since the last call into out. It reuses the slices of
// out, so their previous contents are lost.
func (g *Shard) TakeOutput(out *Output) {
	if g.fenced {
		g.discardOutput()
	}
	for i := 0; i < len(g.sendQueue); i++ { // sending may queue more
		g.sendQueue[i].sendQueued = false
		g.sendQueue[i].sendPending()
	}
	g.sendQueue = g.sendQueue[:0]
	if g.shouldSendBeacons() {
		g.sendBeacons()
	}
	g.out.LastRecord = 0
	if len(g.out.Records) > 0 {
		g.out.LastRecord = g.lastRecord
	}
	*out, g.out = g.out, Output{
		Records: out.Records[:0], Messages: out.Messages[:0], Answers: out.Answers[:0],
		Changes: out.Changes[:0], SnapshotRequests: out.SnapshotRequests[:0], Findings: out.Findings[:0],
	}
}

// queueSend makes the next TakeOutput call sendPending.
func (r *replica) queueSend() {
	if !r.sendQueued {
		r.sendQueued = true
		r.g.sendQueue = append(r.g.sendQueue, r)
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
	a.Partition, a.Lineage = r.id, r.lineage
	if r.conf != nil {
		a.Epoch = r.conf.Epoch
	}
	r.g.out.Answers = append(r.g.out.Answers, a)
}

func (r *replica) send(to partition.NodeID, m Message) {
	m.Partition = r.id
	if m.Epoch == 0 {
		m.Epoch = r.conf.Epoch
	}
	r.g.send(to, m)
}

func (g *Shard) send(to partition.NodeID, m Message) {
	g.out.Messages = append(g.out.Messages, Envelope{To: to, Message: m})
}
