package admin

import (
	"cmp"
	"sync"
	"time"

	"github.com/holdfast-io/holdfast/coordinator/access"
	"github.com/holdfast-io/holdfast/coordinator/core/rebalance"
	"github.com/holdfast-io/holdfast/coordinator/core/state"
	"github.com/holdfast-io/holdfast/coordinator/ops/health"
	"github.com/holdfast-io/holdfast/coordinator/ops/status"
	"github.com/holdfast-io/holdfast/partition"
	"github.com/holdfast-io/holdfast/partition/mapjson"
)

// newGatherer returns the component that serves /v1/status.
func (s *Server) newGatherer() *health.Gatherer {
	return health.NewGatherer(health.Config{
		Self:         s.ID,
		Client:       s.HTTPClient,
		Certificates: s.Certificates,
		Authorizer:   s.Authorizer,
		Local:        s.localStatus,
		OwnReport:    s.report,
		PlannedMoves: s.countPlannedMoves,
		OnUnknownKey: s.keys.expedite,
		Clock:        s.Commands.Clock,
	})
}

// Findings returns the findings that have persisted for a while, if this coordinator is the leader. It does not block.
func (s *Server) Findings() []status.Finding { return s.status.LastingFindings() }

// localStatus returns the part of the status that this coordinator knows without asking other servers.
func (s *Server) localStatus() (health.Local, error) {
	m := s.FSM.Map()
	nodes := s.Detector.Health(m)
	return health.Local{
		Map:          m,
		Cluster:      s.describeCluster(m),
		NodeState:    nodeStates(nodes),
		NodeReasons:  stateReasons(nodes),
		LeaderAt:     s.Member.LeaderAt(),
		HasDataNodes: m.Application == state.DataNodeApplication,
	}, nil
}

// report returns this coordinator's view of the cluster, including the events after the given ID.
func (s *Server) report(after uint64) *health.CoordinatorReport {
	m := s.FSM.Map()
	r := &health.CoordinatorReport{
		ID:           s.ID,
		Machine:      s.Machine,
		Cluster:      s.describeCluster(m),
		Nodes:        s.describeNodes(m).Nodes,
		Moves:        s.moves(m),
		ReplaceAfter: mapjson.Seconds(cmp.Or(s.ReplaceAfter, rebalance.DefaultReplaceAfter)),
		Unsettled:    s.FSM.Unsettled(),
		Certificates: status.ExpiryOf(s.Certificates),
		Credentials:  s.Authorizer.Credentials(),
		Events:       mapjson.Events{LastEvent: s.FSM.LastEvent()},
		Conditions:   health.ConditionsOf(s.FSM.EventState().Conditions),
	}
	r.ClockOffset = s.Commands.Clock.Offset().Seconds()
	r.RefreshFailures = s.keys.failures()
	r.LastCommand, r.History = s.FSM.LastCommand()

	if r.Events.LastEvent > after {
		r.Events = Events(s.FSM)
	}
	r.Events = r.Events.Filter(mapjson.EventFilter{After: after})

	if policy := s.FSM.RBACPolicy(); policy != nil {
		r.RBACPolicyPercent = policy.PercentUsed(access.TimeOf(s.Commands.Clock.Now()))
		if err := s.Commands.checkNodesReported(policy); err != nil && s.Commands.IsAuthorizing {
			r.RBACPolicyBlocked = err.Error()
		}
	}
	if s.FSM.IsFrozen() {
		p := s.Commands.previewMapRecovery(nil /* lost */)
		r.FrozenMap = &health.FrozenMap{
			FrozenPartitions: p.FrozenPartitions,
			Waiting:          p.Waiting,
			Missing:          p.Missing,
			UnapprovedNodes:  p.UnapprovedNodes,
		}
	}
	return r
}

// planCount caches the number of planned moves for status reports.
type planCount struct {
	sync.Mutex
	count     *int          // nil if there is no recent plan
	isRunning bool          // refreshPlanCount is running
	refreshAt time.Duration // no plan is made before Scope.Now reaches this time
}

const (
	// minPlanInterval is the minimum time between two plans.
	minPlanInterval = 500 * time.Millisecond
	// planIntervalFactor stretches the interval to a multiple of the time that the last plan took.
	planIntervalFactor = 10
	// maxPlanDelay is how long a count remains valid after its refresh was due.
	maxPlanDelay = 5 * time.Second
)

// countPlannedMoves returns the number of moves in the latest plan, or nil if there is no recent one. Because planning
// is slow for a large map, the count is refreshed in the background and no report waits for it.
func (s *Server) countPlannedMoves() *int {
	if !s.Member.Leading() {
		return nil
	}

	m := s.FSM.Map()
	p := &s.responses.planCount
	now := s.Scope.Now()
	p.Lock()
	defer p.Unlock()
	if p.isRunning || now < p.refreshAt {
		return p.count
	}
	if now > p.refreshAt+maxPlanDelay {
		p.count = nil
	}

	p.isRunning = s.Scope.Go(func() { s.refreshPlanCount(m, now) }) // false if the coordinator is stopping
	return p.count
}

// refreshPlanCount plans the moves for a map, stores their number, and schedules the next refresh.
func (s *Server) refreshPlanCount(m *partition.Map, began time.Duration) {
	count := len(partition.Plan(m, s.Rebalancer.PlanState().Options))

	p := &s.responses.planCount
	p.Lock()
	defer p.Unlock()
	p.count = &count
	p.isRunning = false
	took := s.Scope.Now() - began
	p.refreshAt = began + max(minPlanInterval, planIntervalFactor*took)
}
