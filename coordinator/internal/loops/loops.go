// Package loops changes the map without an operator. It feeds the pure packages liveness, rebalance and
// ownership with heartbeats and the time, and commits the commands that they return. Every coordinator
// runs the loops, so that a new leader knows the nodes; only the leader commits. The package opens no
// connection and no file.
package loops

import (
	"crypto/rand"
	"encoding/binary"
	"log/slog"
	"time"

	"github.com/holdfast-io/holdfast/coordinator/core/protocol"
	"github.com/holdfast-io/holdfast/coordinator/core/rebalance"
	"github.com/holdfast-io/holdfast/coordinator/internal/fsm"
	"github.com/holdfast-io/holdfast/coordinator/internal/lifecycle"
	"github.com/holdfast-io/holdfast/coordinator/internal/metrics"
	"github.com/holdfast-io/holdfast/coordinator/internal/raftgroup"
	"github.com/holdfast-io/holdfast/coordinator/ops/status"
)

// Config contains the settings and dependencies of the loops. coordinator.Timings describes the durations.
type Config struct {
	ID            string // the ID of this coordinator
	TickInterval  time.Duration
	ReplaceAfter  time.Duration
	LeaderTimeout time.Duration
	// ExpiringCertificate returns the expiry of this coordinator's certificates if it is near, or else zero.
	ExpiringCertificate func() time.Time
	// ReachedConnectionLimit returns the limit of HTTP connections if one was rejected recently, or else 0.
	ReachedConnectionLimit func() int
	// Findings returns the items of "holdfast status" that have persisted for a while. It does not block.
	Findings func() []status.Finding

	Scope    *lifecycle.Scope
	FSM      *fsm.FSM
	Metrics  *metrics.Set
	Member   *raftgroup.Member
	Detector *Detector
	Leases   *Leases
}

// Loops runs the failure detector, the rebalancer and the expiry of leases, and commits what they and the
// nodes propose. Its methods are safe for concurrent use.
type Loops struct {
	Config
	log *slog.Logger

	proposals   *proposals
	rebalancing rebalancing
	reports     chan protocol.CoordinatorReport // HandleReport sends, eventsLoop receives
}

// New returns the loops without starting them.
func New(c Config) *Loops {
	l := &Loops{Config: c, log: c.Scope.Logger()}
	l.reports = make(chan protocol.CoordinatorReport, maxReports)
	l.proposals = newProposals(l.commitChanges)
	l.rebalancing.rebalancer = rebalance.New(c.ReplaceAfter)
	l.rebalancing.planState.Store(&rebalance.PlanState{})
	return l
}

// Start starts the loops. They run until the coordinator stops.
func (l *Loops) Start() {
	l.Scope.Go(l.livenessLoop)
	l.Scope.Go(l.rebalanceLoop)
	l.Scope.Go(l.ownersLoop)
	l.Scope.Go(l.eventsLoop)
	l.Scope.Go(func() { l.proposals.run(l.Scope.Context()) })
}

// mayChangeMap reports whether this coordinator leads, and the map is known to be the newest one.
func (l *Loops) mayChangeMap() bool { return l.Member.CanChangeMap() && !l.FSM.IsFrozen() }

// randomLineage returns a random lineage, which is the ID of a partition's history.
func randomLineage() uint32 {
	var b [4]byte
	_, _ = rand.Read(b[:]) // rand.Read never fails
	return binary.LittleEndian.Uint32(b[:])
}
