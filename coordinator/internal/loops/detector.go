package loops

import (
	"sync"
	"time"

	"github.com/holdfast-io/holdfast/coordinator/core/liveness"
	"github.com/holdfast-io/holdfast/coordinator/core/state"
	"github.com/holdfast-io/holdfast/coordinator/internal/fsm"
	"github.com/holdfast-io/holdfast/coordinator/internal/lifecycle"
	"github.com/holdfast-io/holdfast/partition"
)

// Detector wraps a liveness.Detector with the coordinator's clock, and makes it safe for concurrent use.
type Detector struct {
	scope *lifecycle.Scope
	fsm   *fsm.FSM

	mu struct {
		sync.Mutex // the clock is read under the lock, because the detector's times must not decrease
		detector   *liveness.Detector
	}
}

// NewDetector returns a detector that has received no heartbeat. Loops ticks it at this interval.
func NewDetector(scope *lifecycle.Scope, f *fsm.FSM, tickInterval time.Duration) *Detector {
	d := &Detector{scope: scope, fsm: f}
	d.mu.detector = liveness.New(tickInterval)
	return d
}

// BecameLeader restarts all timeouts of the detector.
func (d *Detector) BecameLeader() {
	d.mu.Lock()
	defer d.mu.Unlock()
	d.mu.detector.BecameLeader(d.scope.Now())
}

// AllMapsCompared reports whether every node either is silent or has reported a map that these coordinators issued.
// A node with any other map would show that the coordinators have lost changes.
func (d *Detector) AllMapsCompared(m *partition.Map) bool {
	d.mu.Lock()
	defer d.mu.Unlock()
	return d.mu.detector.AllMapsCompared(d.scope.Now(), m)
}

// Health returns the health of every node in the map.
func (d *Detector) Health(m *partition.Map) map[partition.NodeID]liveness.Health {
	d.mu.Lock()
	defer d.mu.Unlock()
	return d.mu.detector.Survey(d.scope.Now(), m)
}

// LiveNodes returns the live nodes of the map.
func (d *Detector) LiveNodes() []partition.NodeID {
	d.mu.Lock()
	defer d.mu.Unlock()
	return d.mu.detector.Live(d.scope.Now(), d.fsm.Map())
}

// ReadyToLead returns the live nodes that may take over the primaries of a registering node, and any live node at the
// same address. See liveness.Detector.ReadyToLead.
func (d *Detector) ReadyToLead(node *partition.Node) []partition.NodeID {
	d.mu.Lock()
	defer d.mu.Unlock()
	return d.mu.detector.ReadyToLead(d.scope.Now(), d.fsm.Map(), node)
}

// SuspectedNodes returns the nodes of the map that are not live, in the map's order.
func (d *Detector) SuspectedNodes(m *partition.Map) []partition.NodeID {
	// The detector is asked about the current map, because an outdated m would reset what the detector knows.
	live := map[partition.NodeID]bool{}
	for _, id := range d.LiveNodes() {
		live[id] = true
	}

	var suspected []partition.NodeID
	for i := range m.Nodes {
		if !live[m.Nodes[i].ID] {
			suspected = append(suspected, m.Nodes[i].ID)
		}
	}
	return suspected
}

// EvaluateClaim decides whether a registering incarnation may replace the one in the map: see
// liveness.Detector.EvaluateClaim.
func (d *Detector) EvaluateClaim(
	m *partition.Map, claimant *partition.Node, connected bool,
) (liveness.ClaimResult, partition.Incarnation) {
	d.mu.Lock()
	defer d.mu.Unlock()
	return d.mu.detector.EvaluateClaim(d.scope.Now(), m, claimant, connected)
}

// Report returns the last report of a node's incarnation. The report is empty if there is none.
func (d *Detector) Report(n *partition.Node) liveness.Report {
	d.mu.Lock()
	defer d.mu.Unlock()
	report, _ := d.mu.detector.Report(liveness.IncarnationOf(n))
	return report
}

// heartbeat records a heartbeat, and whether the node's map belongs to the coordinators' history. It
// returns the previous heartbeat's report.
func (d *Detector) heartbeat(
	process liveness.NodeIncarnation, report liveness.Report, isMapKnown bool,
) (previous liveness.Report) {
	d.mu.Lock()
	defer d.mu.Unlock()

	d.mu.detector.RecordMapComparison(d.scope.Now(), process.Node, isMapKnown)
	previous, _ = d.mu.detector.Report(process)
	d.mu.detector.Heartbeat(d.scope.Now(), process, report)
	return previous
}

// tick returns the commands that follow from the nodes' health.
func (d *Detector) tick(m *partition.Map) []state.Command {
	d.mu.Lock()
	defer d.mu.Unlock()
	return d.mu.detector.Tick(d.scope.Now(), m)
}

// watch replaces tick while no command can be committed. It only keeps the nodes' health up to date.
func (d *Detector) watch(m *partition.Map) {
	d.mu.Lock()
	defer d.mu.Unlock()
	d.mu.detector.Watch(d.scope.Now(), m)
}

// evaluateChanges checks the changes that nodes propose against the heartbeats, so that an isolated primary cannot
// remove healthy replicas (rule C4). It omits a change if it is too early to decide, and the node proposes it again.
func (d *Detector) evaluateChanges(changes []partition.Change) []partition.Change {
	m := d.fsm.Map()
	evaluated := make([]partition.Change, 0, len(changes))

	d.mu.Lock()
	defer d.mu.Unlock()
	now := d.scope.Now()
	for i := range changes {
		if change, decided := d.mu.detector.EvaluateAccusation(now, m, changes[i]); decided {
			evaluated = append(evaluated, change)
		}
	}
	return evaluated
}
