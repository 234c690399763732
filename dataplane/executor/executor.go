// Package executor drives the replicas of a data node. A node has a few executors, which divide its
// shards among them. Each executor has one goroutine. It passes all inputs to the replica groups of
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
	"github.com/holdfast-io/holdfast/dataplane/storage"
	"github.com/holdfast-io/holdfast/partition"
)

// TickInterval is the time between two ticks of the replicas.
const TickInterval = 25 * time.Millisecond

// Config has what an executor needs from its node. The executor calls the functions on its own
// goroutine, so they must not block.
type Config struct {
	// InboxBytes limits the operations that are accepted and not answered yet. Waiting messages and
	// waiting beacons each have a limit of the same size.
	InboxBytes int64
	Now        func() replica.Time
	Metrics    *metrics.Counters
	Links      *peer.Links
	Published  Published

	// Go runs a function that may wait for the disk. Unlike the others, it is called on any goroutine.
	Go func(func())
	// Write appends records to the log, in their order. It calls done when they are synced.
	Write func(records []entry.Record, done func())
	// Propose sends a change to the coordinators. It calls dropped if the change was never sent, and
	// will not be.
	Propose func(change partition.Change, dropped func())
	// SendSnapshot sends a snapshot to a learner.
	SendSnapshot func(replica.SnapshotRequest)
	// OnFinding counts and logs an observation of a replica.
	OnFinding func(replica.Finding)
	// Install publishes the state of a replica whose files a snapshot has replaced.
	Install func(id partition.ID, state *storage.Partition)
	// Fenced reports whether the node must not send messages.
	Fenced func() bool

	// Backpressure returns which resources the node is short of.
	Backpressure func() replica.Backpressure
	// CatchUpBytes returns how many of the given bytes of old entries the node may send to learners
	// now. A negative number means no limit.
	CatchUpBytes func(bytes int) int
	// LearnerLimit returns how many bytes of its log a primary may keep for one learner alone. A
	// negative number means no limit.
	LearnerLimit func() int
}

// Executor owns the replicas of some shards. Its goroutine takes all waiting inputs, passes them to
// the shards, and then carries out the output of these shards. So all inputs that arrived in the
// meantime share one write to the log, and one frame to each node.
type Executor struct {
	Config
	inbox  *inbox
	outbox *outbox
	shards []*shard // by number; nil if another executor owns the shard

	held     atomic.Int64 // bytes of operations that are accepted and not answered
	answered atomic.Uint64
	status   atomic.Pointer[Status]
	stamp    atomic.Pointer[partition.Stamp] // of the map that the replicas have; nil before the first

	// Only the executor's goroutine uses the fields below.
	requests requestList
	large    largeWrites
	touched  []*shard // had an input in this batch
	ticks    int
}

// shard is one replica group with its latest output.
type shard struct {
	number  int
	group   *replica.Shard
	output  replica.Output
	touched bool
}

// New returns an executor without shards.
func New(c Config) *Executor {
	e := &Executor{Config: c, inbox: newInbox(c.InboxBytes), shards: make([]*shard, replica.Shards), outbox: newOutbox(&c)}
	e.requests.init()
	e.status.Store(&Status{})
	return e
}

// AddShard gives a shard to the executor. It must be called before Run.
func (e *Executor) AddShard(number int, group *replica.Shard) {
	e.shards[number] = &shard{number: number, group: group}
}

// Load adds a replica that storage recovered. It must be called before Run.
func (e *Executor) Load(c replica.Copy) { e.group(c.Partition).Load(c) }

func (e *Executor) group(id partition.ID) *replica.Shard { return e.shards[replica.ShardOf(id)].group }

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
