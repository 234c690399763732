// Package executor drives the replicas of a data node. A node has a few executors, which divide its
// shards among them. Each executor has one goroutine. It passes all inputs to the replicas of
// its shards, and carries out their output. Package dataplane creates the executors.
//
// The package decides nothing about the replication protocol: that is the work of package replica.
package executor

import (
	"runtime"
	"sync/atomic"
	"time"

	"github.com/holdfast-io/holdfast/dataplane/entry"
	"github.com/holdfast-io/holdfast/dataplane/metrics"
	"github.com/holdfast-io/holdfast/dataplane/peer"
	"github.com/holdfast-io/holdfast/dataplane/replica"
	"github.com/holdfast-io/holdfast/partition"
)

// TickInterval is the time between two ticks of the replicas.
const TickInterval = 25 * time.Millisecond

// Config has the parts of a node that an executor uses. The executor calls them on its own goroutine,
// so their methods must not block.
type Config struct {
	// InboxBytes limits the operations that are accepted and not answered yet. Waiting messages and
	// waiting beacons each have a limit of the same size.
	InboxBytes int64
	Now        func() replica.Time
	Metrics    *metrics.Counters
	Links      *peer.Links
	Published  Published

	Host         Host
	Log          Log
	Coordinators Coordinators
	Snapshots    SnapshotSender
	Throttle     Throttle
}

// Host is the node that an executor runs in.
type Host interface {
	// Fenced returns why the node must not send messages, or nil.
	Fenced() error
	// Backpressure returns which resources the node is short of.
	Backpressure() replica.Backpressure
	// LearnerLimit returns how many bytes of its log a primary may keep for one learner alone, or
	// replica.Unlimited.
	LearnerLimit() int
	// Report counts and logs an observation of a replica.
	Report(replica.Finding)
	// Go starts a goroutine that may wait for the disk. Any goroutine may call Go.
	Go(func())
}

// Log is the log that all partitions of a node share.
type Log interface {
	// Append appends records in their order, and calls done when the records are synced.
	Append(records []entry.Record, done func())
}

// Coordinators decide the changes that primaries propose.
type Coordinators interface {
	// ProposeNotify sends a change. It calls dropped if the change was never sent, and will not be.
	ProposeNotify(change partition.Change, dropped func())
}

// SnapshotSender sends snapshots to learners.
type SnapshotSender interface {
	Send(replica.SnapshotRequest)
}

// Throttle limits the old entries that a node sends to the incoming replicas of moves.
type Throttle interface {
	// TakeEntries returns how many of the given bytes the node may send now, or replica.Unlimited.
	TakeEntries(bytes int) int
}

// Executor owns the replicas of some shards. Its goroutine takes all waiting inputs, passes them to
// the shards, and then carries out the output of these shards. So all inputs that arrived in the
// meantime share one write to the log, and one frame to each node.
type Executor struct {
	Config
	inbox  *inbox
	outbox *outbox
	shards []*ownedShard // by number; nil if another executor owns the shard

	held     atomic.Int64 // bytes of operations that are accepted and not answered
	answered atomic.Uint64
	status   atomic.Pointer[Status]
	stamp    atomic.Pointer[partition.Stamp] // of the map that the replicas have; nil before the first

	// Only the executor's goroutine uses the fields below.
	requests requestList
	large    largeWrites
	touched  []*ownedShard // had an input in this batch
	ticks    int
}

// ownedShard is a shard of this executor, with the shard's latest output.
type ownedShard struct {
	*replica.Shard
	number  int
	output  replica.Output
	touched bool
}

// New returns an executor without shards.
func New(c Config) *Executor {
	e := &Executor{Config: c, inbox: newInbox(c.InboxBytes), shards: make([]*ownedShard, replica.Shards), outbox: newOutbox(&c)}
	e.requests.init()
	e.status.Store(&Status{})
	return e
}

// AddShard gives a shard to the executor. It must be called before Run.
func (e *Executor) AddShard(number int, shard *replica.Shard) {
	e.shards[number] = &ownedShard{Shard: shard, number: number}
}

// Load adds a replica that storage recovered. It must be called before Run.
func (e *Executor) Load(c replica.Copy) { e.shardOf(c.Partition).Load(c) }

func (e *Executor) shardOf(id partition.ID) *replica.Shard {
	return e.shards[replica.ShardOf(id)].Shard
}

// Run handles inputs until stop is closed. Then it ends all operations that wait.
func (e *Executor) Run(stop <-chan struct{}) {
	ticker := time.NewTicker(TickInterval)
	defer ticker.Stop()
	var b batch
	for {
		tick := false
		select {
		case <-stop:
			e.shutDown(b)
			return
		case <-ticker.C:
			tick = true
		case <-e.inbox.wake:
			runtime.Gosched() // goroutines that are about to add inputs go first, so batches get larger
		}
		b = e.inbox.take(b)
		e.step(&b, tick)
	}
}

// shutDown runs the events that wait, because other goroutines wait for their results. It rejects
// the operations that wait, and abandons those that the replicas have not answered.
func (e *Executor) shutDown(b batch) {
	e.inbox.close()
	b = e.inbox.take(b)
	t := e.Now()
	for _, f := range b.events {
		f(t)
	}
	for _, list := range [][]replica.Operation{e.large.waiting, b.operations} {
		for i := range list {
			list[i].Tag.(*request).reject(&list[i])
		}
	}
	e.requests.drain((*request).abandon)
}
