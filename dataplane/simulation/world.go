package simulation

import (
	"fmt"
	"time"

	"github.com/holdfast-io/holdfast/coordinator/core/state"
	"github.com/holdfast-io/holdfast/dataplane/internal/kv/entry"
	"github.com/holdfast-io/holdfast/dataplane/internal/replication/replica"
	"github.com/holdfast-io/holdfast/partition"
)

// world is the state of one schedule: a cluster, its clients, its faults, and what the checks
// know.
type world struct {
	environment
	faultSchedule
	seed     uint64
	settings partition.Settings // the cluster is created with these settings
	// lowestMinInSync is the lowest min-in-sync that a partition has had.
	lowestMinInSync int
	timings         replica.Timings

	net      *network
	nodes    []*node // one machine for each node, and the spare machine
	raft     *raftGroup
	admin    *adminClient
	codec    *codec
	closures closures
	clients

	addressCount         int    // addresses given out beyond the first of each node
	connectionCount      uint64 // connections between nodes so far
	pendingInterruptions int    // how many of the next snapshot parts are interrupted
	placementProposed    bool   // the first placement was proposed within the last second
	recovery
	checkState

	startFaults func() // the function that starts fault injection
	// interceptForward, if a test sets it, sees each operation that is forwarded to another
	// node. If interceptForward returns true, the test itself delivers the operation.
	interceptForward func(q *request, arrive func()) bool
}

// clients is the state of all clients.
type clients struct {
	keys            []key
	calls           []*call
	idempotentCalls []*call                   // the first call of each Idempotency-Key
	fingerprints    uint64                    // the number of requests with an Idempotency-Key so far
	callsByRequest  map[entry.RequestID]*call // the ID of a try counts as a request
	watchers        []*watcher
}

// recovery is the time after the faults, in which the cluster must recover.
type recovery struct {
	healedAt       instant
	recoveryPeriod time.Duration // the time from healedAt to the final checks
	backupErr      error         // the result of the last attempt of probeBackup
	listErr        error         // the same for probeList
	listers        []*lister

	hasLastingFault bool // a final fault has been injected, which is never healed

	tails map[heldPartition][]*entry.Entry // the unapplied entries that backups include: see handleHold

	pausedLearners map[partition.ID]int // how many learners are paused for too long to catch up in time
	longestPause   time.Duration        // the longest time that was left of these learners' pauses
}

// checkState is what the checks remember.
type checkState struct {
	commandChecker *commandChecker
	moveChecker    *moveChecker
	reference      *reference
	truth          []*groundTruth        // indexed by partition
	lostDisks      []*disk               // each lost disk, with its contents at the time of the loss
	lostWrongHash  map[partition.ID]bool // a copy with a wrong hash was deleted or replaced
	// foreignConfigurations came from a copy of the cluster. Their unsynced records may outlive the replica.
	foreignConfigurations []*partition.Configuration
	corruptAt             []instant       // for each partition, when a copy was last found corrupt
	configuredAt          []instant       // for each partition, when its epoch last changed
	removals              map[removal]int // how often each replica was removed from an in-sync set
	// hadWrongMajority is set once a node has received a wrong cluster time that a majority has confirmed.
	hadWrongMajority bool
	// mapNamesMissingProcess is set if the map names a process that does not exist in the schedule.
	mapNamesMissingProcess bool

	currentSecond    instant // the second of the latest message between replicas
	sentBeforeSecond uint64  // messages before that second
}

// newWorld draws a schedule. adjust, if not nil, may change it before the cluster is built.
func newWorld(o Options, adjust func(w *world)) *world {
	w := &world{faultSchedule: newFaultSchedule(o.Seed, o.OnlyFaults), seed: o.Seed}
	w.scheduler = newScheduler(o.Seed)
	w.journal = &journal{clock: w.scheduler, trace: trace{text: o.Trace}}
	w.codec = &codec{journal: w.journal}
	w.callsByRequest = map[entry.RequestID]*call{}
	w.reference = newReference(w)
	w.removals = map[removal]int{}
	w.lostWrongHash = map[partition.ID]bool{}
	w.pausedLearners = map[partition.ID]int{}
	if o.Record {
		w.codec.recording = &Recording{Messages: map[string][][]byte{}}
	}

	w.profile, w.settings, w.timings = drawProfile(w.scheduler)
	w.profile.drawDomains(w.scheduler, o.Seed)
	w.startFaults = func() {
		w.scheduleFaults()
		w.runBackups()
	}
	w.recoveryPeriod = recoveryTime
	w.backupErr = errNotDone
	w.tails = map[heldPartition][]*entry.Entry{}
	if w.profile.faultWeights[kindHashCorruption]+w.profile.faultWeights[kindDamagedFile] > 0 {
		w.recoveryPeriod += replacementTime
	}

	if adjust != nil {
		adjust(w)
	}
	w.profile.checkRequirements(w.journal)
	w.buildCluster()

	w.logf("seed %d: %d nodes, %+v, %+v", o.Seed, w.profile.nodes, w.settings, w.profile)
	return w
}

// buildCluster creates the machines, partitions and keys that the profile and the settings call for.
func (w *world) buildCluster() {
	w.corruptAt = make([]instant, w.settings.Partitions)
	w.configuredAt = make([]instant, w.settings.Partitions)
	w.profile.groups = max(1, w.profile.groups)

	w.net = newNetwork(&w.environment, w.profile.nodes+1+coordinatorCount)
	w.raft = &raftGroup{scheduler: w.scheduler, journal: w.journal, net: w.net, codec: w.codec, machine: state.New()}
	w.admin = &adminClient{environment: &w.environment, net: w.net, raft: w.raft, commands: map[string]*adminCommand{}}
	w.commandChecker = &commandChecker{journal: w.journal, issued: w.admin.commands}
	w.moveChecker = newMoveChecker(w.journal)

	w.lowestMinInSync = w.settings.MinInSync
	for i := range w.profile.nodes {
		w.nodes = append(w.nodes, w.newNode(i))
	}
	w.nodes = append(w.nodes, w.newSpare())
	for i := range coordinatorCount {
		w.raft.coordinators = append(w.raft.coordinators, w.newCoordinator(i))
	}

	for id := range w.settings.Partitions {
		w.truth = append(w.truth, newGroundTruth(w, partition.ID(id)))
	}
	for i := range w.profile.keys {
		name := fmt.Appendf(nil, "key-%d", i)
		w.keys = append(w.keys, key{name: name, partition: partition.Of(name, w.settings.Partitions)})
	}
}

// nodeIndex returns the index of a node's machine: 0 for "n1", and so on.
func nodeIndex(id partition.NodeID) int {
	n := 0
	for _, c := range id[1:] {
		n = n*10 + int(c-'0')
	}
	return n - 1
}

// machineName names the machine with an index in the network: a node or a coordinator.
func (w *world) machineName(index int) string {
	switch {
	case index < w.profile.nodes:
		return string(w.nodes[index].id)
	case index < len(w.nodes):
		return "the spare machine"
	}
	return w.raft.coordinators[index-len(w.nodes)].name()
}
