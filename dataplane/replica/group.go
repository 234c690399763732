package replica

import (
	"math"
	"slices"
	"strings"
	"time"

	"github.com/holdfast-io/holdfast/partition"
)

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
