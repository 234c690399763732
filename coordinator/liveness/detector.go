package liveness

import (
	"time"

	"github.com/holdfast-io/holdfast/partition"
)

// Detector remembers what one coordinator has heard from the nodes. All times are readings of
// that coordinator's monotonic clock, and must not decrease. It is not safe for concurrent use.
type Detector struct {
	config    Config
	isStarted bool
	startedAt time.Duration // Config.NeverHeardAfter counts from here
	resetAt   time.Duration // earlier heartbeats do not count
	lastTick  time.Duration

	incarnations       map[NodeIncarnation]*incarnationState
	nodes              map[partition.NodeID]*nodeState
	versions           []observedVersion
	placedVersion      uint64 // a map version in which partitions are placed; 0 if there is none yet
	unservedPartitions map[partition.ID]unservedPartition
	claims             map[NodeIncarnation]*identityClaim

	electedAt           time.Duration // the last call of BecameLeader
	mapsCompared        bool          // AllMapsCompared was true since then
	comparisons         map[partition.NodeID]mapComparison
	previousComparisons map[partition.NodeID]mapComparison // those from before electedAt

	accused       accusedCounts
	idleSituation situation
}

// NodeIncarnation identifies a node's process. Two copies of a data directory may count to the
// same incarnation number, so the incarnation's random ID is part of it.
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
	lastHeartbeat   time.Duration
	continuousSince time.Duration // heartbeats have come without a gap since then
	report          Report        // of the last heartbeat
	appliedSince    time.Duration // it has applied the first placement since then
	hasApplied      bool          // its map is at or above placedVersion
}

// nodeState is what the detector knows about a node of the map.
type nodeState struct {
	incarnation     NodeIncarnation // the one in the map
	registeredAt    time.Duration   // when the detector first saw that incarnation in the map
	everHeard       bool            // any incarnation has sent a heartbeat since the coordinator started
	confirmAttempts int             // how often this leader has proposed to confirm its replicas
	nextConfirm     time.Duration
}

// New returns a detector that has received no heartbeats. It starts with its first call.
func New(c Config) *Detector {
	return &Detector{
		config: c.withDefaults(), incarnations: map[NodeIncarnation]*incarnationState{}, nodes: map[partition.NodeID]*nodeState{},
		unservedPartitions: map[partition.ID]unservedPartition{}, claims: map[NodeIncarnation]*identityClaim{},
		comparisons: map[partition.NodeID]mapComparison{},
	}
}

// ensureStarted records the time of the detector's first call.
func (d *Detector) ensureStarted(now time.Duration) {
	if !d.isStarted {
		d.isStarted, d.startedAt, d.resetAt, d.lastTick = true, now, now, now
	}
}

// BecameLeader restarts all periods. The coordinator may have been cut off from the nodes until
// now.
func (d *Detector) BecameLeader(now time.Duration) {
	d.ensureStarted(now)
	d.reset(now)
	d.electedAt, d.mapsCompared = now, false
	d.previousComparisons, d.comparisons = d.comparisons, map[partition.NodeID]mapComparison{}
	for _, n := range d.nodes {
		n.confirmAttempts, n.nextConfirm = 0, 0
	}
}

// resetAfterPause restarts all periods if the last tick is too long ago. The coordinator's process
// was stopped then, and may have missed heartbeats. Every query calls it first, so that none
// suspects a node because of the pause.
func (d *Detector) resetAfterPause(now time.Duration) {
	d.ensureStarted(now)
	if now-d.lastTick > d.config.TickInterval+d.config.MaxTickDelay {
		d.reset(now)
		d.startedAt = now
	}
}

func (d *Detector) reset(now time.Duration) {
	d.resetAt, d.lastTick = now, now
	d.versions = nil
	clear(d.unservedPartitions)
	d.idleSituation = situation{}
}

// Heartbeat records a heartbeat of a process.
func (d *Detector) Heartbeat(now time.Duration, key NodeIncarnation, r Report) {
	d.ensureStarted(now)
	b := d.incarnations[key]
	if b == nil {
		b = &incarnationState{continuousSince: now}
		d.incarnations[key] = b
	}
	if now-b.lastHeartbeat > d.config.SuspectAfter {
		b.continuousSince = now
	}
	b.lastHeartbeat, b.report = now, r
	if applied := d.placedVersion != 0 && r.MapVersion >= d.placedVersion; applied != b.hasApplied {
		b.hasApplied, b.appliedSince = applied, now
	}
	if n := d.nodes[key.Node]; n != nil {
		n.everHeard = true
	}
}

// Report returns the last report of a process, or false if there is none.
func (d *Detector) Report(of NodeIncarnation) (Report, bool) {
	if b := d.incarnations[of]; b != nil {
		return b.report, true
	}
	return Report{}, false
}
