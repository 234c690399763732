// Package liveness decides which nodes are alive, and what the leading coordinator proposes when
// one fails. Every coordinator feeds a Detector with all heartbeats; only the leader proposes
// what Tick returns. It is a pure state machine: the caller passes the time, and the package has
// no I/O, clock or goroutine. A wrong suspicion is harmless: leases and promises between the
// nodes keep reads and writes correct.
//
// This package is not a supported API: it may change in any release.
package liveness

import (
	"time"

	"github.com/holdfast-io/holdfast/partition"
)

const (
	// suspectAfter is how long a node may be silent, wait for an fsync, or leave a newer map
	// unapplied before it is suspected.
	suspectAfter = time.Second
	// diskFailedAfter is how long an fsync may take before the node's replicas are removed even if fewer
	// than min-in-sync remain.
	diskFailedAfter = 10 * time.Second
	// mapUnreachedAfter is how long a newer map may take to reach a node before the node is suspected.
	// It gives the node time to switch to a coordinator that knows the map.
	mapUnreachedAfter = 3 * time.Second
	// neverHeardAfter replaces suspectAfter for a node that has sent no heartbeat since the
	// coordinator started.
	neverHeardAfter = 10 * time.Second
	// notServingAfter is how long a primary may fail to serve a partition whose replicas are all live.
	notServingAfter = 2 * time.Second
	// maxTickDelay is how late a tick may be before all timeouts restart.
	maxTickDelay = 500 * time.Millisecond
	// aliveWithin is how recent a heartbeat must be to prove that a node is alive. It spans two heartbeats.
	aliveWithin = 500 * time.Millisecond
	// readyToLeadAfter is how long an incarnation must be in the map before it is ready to lead. It exceeds the
	// startup wait, during which a node that has just started cannot serve as a primary (rule L5).
	readyToLeadAfter = 2 * time.Second
	// mapCompareTimeout is how long a new leader waits for a node to report its map. It is twice the longest
	// pause between two connection attempts.
	mapCompareTimeout = 2 * time.Second
	// confirmAfter is how long a node must have applied the first placement before its replicas
	// count as stored.
	confirmAfter = 5 * time.Second
	// forgetAfter is how long the detector remembers a silent incarnation that is not in the map. The incarnation
	// may be about to register.
	forgetAfter = 30 * time.Second
)

// Detector remembers what one coordinator has heard from the nodes. All times are readings of
// that coordinator's monotonic clock, and must not decrease. It is not safe for concurrent use.
type Detector struct {
	tickInterval time.Duration
	isStarted    bool
	runningSince time.Duration // the first call, or the end of the last pause; neverHeardAfter counts from here
	resetAt      time.Duration // earlier heartbeats do not count
	lastTick     time.Duration

	incarnations       map[NodeIncarnation]*incarnationState
	nodes              map[partition.NodeID]*nodeState
	versions           []observedVersion // the recent versions of the map, oldest first
	placedVersion      uint64            // a map version in which partitions are placed, or notPlaced
	unservedPartitions map[partition.ID]unservedPartition
	claims             map[NodeIncarnation]*identityClaim // the processes that wait to replace another incarnation

	// A new leader checks that the nodes' maps belong to its own history: see AllMapsCompared.
	electedAt           time.Duration // the last call of BecameLeader
	mapsCompared        bool          // AllMapsCompared has returned true since electedAt
	comparisons         map[partition.NodeID]mapComparison
	previousComparisons map[partition.NodeID]mapComparison // the comparisons from before electedAt

	primaryTally  primaryTally
	lastSurvey    accusationSurvey // a cache, which every heartbeat and reset clears
	idleSituation situation        // the last situation that required no commands
}

// notPlaced is the value of Detector.placedVersion until the detector sees a map with placed partitions.
const notPlaced = 0

// NodeIncarnation identifies a node's process. It includes the incarnation's random ID, because two
// copies of a data directory can reach the same incarnation number.
type NodeIncarnation struct {
	Node        partition.NodeID
	Store       partition.StoreID
	Incarnation partition.Incarnation
}

// IncarnationOf returns the process that the map names for a node.
func IncarnationOf(n *partition.Node) NodeIncarnation {
	return NodeIncarnation{n.ID, n.Store, n.Incarnation()}
}

// incarnationState is what one incarnation of a node has reported.
type incarnationState struct {
	lastHeartbeat     time.Duration
	continuousSince   time.Duration // the start of the current unbroken run of heartbeats
	report            Report        // the report of the last heartbeat
	hasPlacementSince time.Duration // when hasPlacement last changed
	hasPlacement      bool          // the node's map is at or above placedVersion
}

// nodeState is what the detector knows about a node of the map.
type nodeState struct {
	incarnation     NodeIncarnation // the incarnation in the map
	registeredAt    time.Duration   // when the detector first saw that incarnation in the map
	everHeard       bool            // some incarnation sent a heartbeat since the coordinator started
	confirmAttempts int             // how often this leader has proposed to confirm the node's replicas
	nextConfirm     time.Duration   // the earliest time for the next such proposal
}

// New returns a detector that has received no heartbeats. Its timeouts start when it is first used.
// The caller must call Tick or Watch every tickInterval.
func New(tickInterval time.Duration) *Detector {
	return &Detector{
		tickInterval:       tickInterval,
		incarnations:       map[NodeIncarnation]*incarnationState{},
		nodes:              map[partition.NodeID]*nodeState{},
		unservedPartitions: map[partition.ID]unservedPartition{},
		claims:             map[NodeIncarnation]*identityClaim{},
		comparisons:        map[partition.NodeID]mapComparison{},
	}
}

// ensureStarted records the time of the detector's first call.
func (d *Detector) ensureStarted(now time.Duration) {
	if !d.isStarted {
		d.isStarted = true
		d.runningSince = now
		d.resetAt = now
		d.lastTick = now
	}
}

// BecameLeader restarts all timeouts, because the coordinator may have been cut off from the nodes
// until now.
func (d *Detector) BecameLeader(now time.Duration) {
	d.ensureStarted(now)
	d.reset(now)

	d.electedAt = now
	d.mapsCompared = false
	d.previousComparisons = d.comparisons
	d.comparisons = map[partition.NodeID]mapComparison{}

	for _, n := range d.nodes {
		n.confirmAttempts = 0
		n.nextConfirm = 0
	}
}

// resetAfterPause restarts all timeouts if the last tick was too long ago, which means that the
// coordinator's process was paused and may have missed heartbeats. Every query calls it first, so
// that the pause never makes a node look silent.
func (d *Detector) resetAfterPause(now time.Duration) {
	d.ensureStarted(now)
	if now-d.lastTick > d.tickInterval+maxTickDelay {
		d.reset(now)
		d.runningSince = now
	}
}

// reset restarts all timeouts, and drops the results that were cached under the old ones.
func (d *Detector) reset(now time.Duration) {
	d.resetAt = now
	d.lastTick = now
	d.versions = nil
	clear(d.unservedPartitions)
	d.idleSituation = situation{}
	d.lastSurvey = accusationSurvey{}
}

// Heartbeat records a heartbeat of a process.
func (d *Detector) Heartbeat(now time.Duration, key NodeIncarnation, r Report) {
	d.ensureStarted(now)
	d.lastSurvey = accusationSurvey{}

	process := d.incarnations[key]
	if process == nil {
		process = &incarnationState{continuousSince: now}
		d.incarnations[key] = process
	}

	if now-process.lastHeartbeat > suspectAfter {
		process.continuousSince = now
	}
	process.lastHeartbeat = now
	process.report = r

	hasPlacement := d.placedVersion != notPlaced && r.MapVersion >= d.placedVersion
	if hasPlacement != process.hasPlacement {
		process.hasPlacement = hasPlacement
		process.hasPlacementSince = now
	}
	if n := d.nodes[key.Node]; n != nil {
		n.everHeard = true
	}
}

// Report returns the last report of a process, or false if there is none.
func (d *Detector) Report(of NodeIncarnation) (Report, bool) {
	if process := d.incarnations[of]; process != nil {
		return process.report, true
	}
	return Report{}, false
}

// observe records the map's version, its nodes' incarnations, and whether partitions are placed.
func (d *Detector) observe(now time.Duration, m *partition.Map) {
	d.ensureStarted(now)

	d.observeVersion(now, m.Version)
	if d.placedVersion == notPlaced && m.Placed() {
		d.placedVersion = m.Version
	}

	for i := range m.Nodes {
		d.observeNode(now, &m.Nodes[i])
	}
}

// observeNode starts tracking the incarnation that the map names for a node.
func (d *Detector) observeNode(now time.Duration, mapNode *partition.Node) {
	n := d.nodes[mapNode.ID]
	switch {
	case n == nil:
		n = &nodeState{incarnation: IncarnationOf(mapNode), registeredAt: now}
		d.nodes[mapNode.ID] = n
	case n.incarnation != IncarnationOf(mapNode):
		n.incarnation = IncarnationOf(mapNode)
		n.registeredAt = now
	default:
		return // the incarnation is already tracked
	}

	// Heartbeats may have arrived before the node appeared in the map.
	for key := range d.incarnations {
		if key.Node == mapNode.ID {
			n.everHeard = true
		}
	}
}

// forgetStale drops silent incarnations and old claims, and nodes that are not in the map.
func (d *Detector) forgetStale(now time.Duration, m *partition.Map) {
	for key, process := range d.incarnations {
		n, known := m.Node(key.Node)
		isInMap := known && IncarnationOf(n) == key
		if !isInMap && now-process.lastHeartbeat > forgetAfter {
			delete(d.incarnations, key)
		}
	}

	for key, c := range d.claims {
		if now-c.lastAttempt > forgetAfter {
			delete(d.claims, key)
		}
	}

	for id := range d.nodes {
		if _, known := m.Node(id); !known {
			delete(d.nodes, id)
		}
	}
}
