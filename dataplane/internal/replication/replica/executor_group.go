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
	"strings"
	"time"

	"github.com/holdfast-io/holdfast/partition"
)

// The output of an executor group depends only on its inputs and their order, so the simulator can replay any run. Code
// that produces output must not depend on the order of a Go map. The group's time never goes back, although an input
// may carry an older clock reading, because an expired lease could otherwise become valid again.
//
// Step admits messages only from the newest known incarnation of a node, and from the store that the map names. An
// acknowledgement from any other process proves nothing about the disk that the map relies on (W2).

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
	cfg      Config
	now      Time // the time of the latest input
	schedule schedule

	mapState    // changed by SetMap, Freeze and Fence
	replicas    map[partition.ID]*replica
	sorted      []*replica                      // the replicas sorted by partition, for deterministic iteration
	peers       map[partition.NodeID]Peer       // the newest incarnation seen of each node
	connections map[partition.NodeID]connection // the state of each replication link

	beacons            beacons
	shuttingDown       bool // read grants are recalled, so that a successor need not wait for them (L4)
	backpressure       Backpressure
	pacing             pacing
	commitsAnnouncedAt Time // when idle replicas were last notified of commits before a tick
	throttle           throttle
	retainedReads      retainedQueue
	ackTimes           AckTimes // the times that were measured since the last tick
	speeds             Speeds
	learnerLogLimit    int       // the most bytes of log that stay in memory for one learner alone
	preparedBytes      lockBytes // the size of the locks of all replicas
	lastSnapshotID     uint64    // the highest ID of this incarnation's snapshot requests
	sweepStart         int       // index among the visited replicas where the next sweep of expired values starts

	lastRecord uint64     // the number of the last record handed out
	unsynced   []unsynced // the records on their way to the disk, sorted by number
	sendQueue  []*replica // the replicas with messages to send
	out        Output
}

// connection is the state of the replication link to a node.
type connection struct {
	up    bool
	since Time
}

// NewExecutorGroup returns an executor group without replicas.
func NewExecutorGroup(cfg Config) *ExecutorGroup {
	cfg.setDefaults()
	return &ExecutorGroup{
		cfg:      cfg,
		now:      cfg.StartedAt,
		schedule: schedule{lastTick: cfg.StartedAt, plannedTick: never},

		learnerLogLimit: math.MaxInt,
		replicas:        map[partition.ID]*replica{},
		peers:           map[partition.NodeID]Peer{},
		connections:     map[partition.NodeID]connection{},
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
	r.clock.observeEntry(c.LoggedAt, g.cfg.StartedAt)
	r.transactions.reset(c.State.Unfinished())
	for _, e := range c.Log {
		r.clock.observeEntry(e.LoggedAt, g.cfg.StartedAt)
		r.dirtyKeys.add(e)
		r.transactions.appended(e)
		r.log.append(e)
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

// Propose handles a client's operation. The executor group responds to each operation exactly once, in the output of
// this input or of a later input, unless Config.Reserve takes the operation back.
func (g *ExecutorGroup) Propose(now Time, op Operation) {
	g.advanceClock(now)
	if g.fenced {
		g.out.Responses = append(g.out.Responses, Response{Tag: op.Tag, Partition: op.Partition, Outcome: NotPrimary})
		return
	}

	r := g.replica(op.Partition)
	if isDelayed := g.pacing.delay(r, &op); !isDelayed {
		r.admit(&op)
	}
}

// admit handles an operation that is new to this replica.
func (r *replica) admit(op *Operation) {
	r.wake()
	r.propose(*op)
	if op.Turn.Ends || op.Action == CancelTurn {
		r.retryLockQueue() // other operations may have waited for the keys of this turn
	}
}

// WaitsForLock reports whether the operation of the last Propose waits for a lock.
func (g *ExecutorGroup) WaitsForLock(op *Operation) bool {
	if g.fenced {
		return false
	}
	waiting := g.replica(op.Partition).lockQueue.operations
	return len(waiting) > 0 && waiting[len(waiting)-1].Tag == op.Tag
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
		if up && r.isActingPrimary() {
			pr.resendUnacked(g.now)
			pr.snapshot.failures = 0
			r.queueSend()
		}
	}
}

// LockedBytes returns the size of the locks of all replicas, with their pending writes.
func (g *ExecutorGroup) LockedBytes() int { return g.preparedBytes.total }

// owns reports whether the partition belongs to this executor group.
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
	r.dirtyKeys = new(DirtyKeys)
	r.transactions.locks.groupBytes = &g.preparedBytes
	r.clock = loggedClock{at: g.now}

	g.replicas[id] = r
	at, _ := slices.BinarySearchFunc(g.sorted, id, func(r *replica, id partition.ID) int {
		return cmp.Compare(r.id, id)
	})
	g.sorted = slices.Insert(g.sorted, at, r)
	return r
}

// intern interns a node's ID, so that all replicas of the executor group use the same string. Beacons compare the IDs
// for every partition, and a separate copy per replica would cost a cache miss.
func (g *ExecutorGroup) intern(node partition.NodeID) partition.NodeID {
	if interned := g.peers[node].Node; interned != noNode {
		return interned
	}
	return node
}

func compareNodes(a, b partition.NodeID) int { return strings.Compare(string(a), string(b)) }
