package admin

import (
	"cmp"
	"sync"
	"time"

	"github.com/holdfast-io/holdfast/coordinator/access"
	"github.com/holdfast-io/holdfast/coordinator/core/rebalance"
	"github.com/holdfast-io/holdfast/coordinator/core/state"
	"github.com/holdfast-io/holdfast/coordinator/ops/status"
	"github.com/holdfast-io/holdfast/partition"
	"github.com/holdfast-io/holdfast/partition/mapjson"
)

// newGatherer returns the part that serves /v1/status.
func (s *Server) newGatherer() *status.Gatherer {
	return status.NewGatherer(status.Config{
		Self: s.ID, Client: s.HTTPClient, Certificates: s.Certificates, Authorizer: s.Authorizer, Local: s.localStatus, OwnReport: s.report,
		PlannedMoves: s.countPlannedMoves, Clock: s.Commands.Clock,
	})
}

// Findings returns the lasting findings while this coordinator leads. It does not block.
func (s *Server) Findings() []status.Finding { return s.status.LastingFindings() }

func (s *Server) localStatus() (status.Local, error) {
	m := s.FSM.Map()
	health := s.Detector.Health(m)
	return status.Local{
		Map: m, Cluster: s.cluster(m), NodeState: nodeStates(health), NodeReasons: stateReasons(health), LeaderAt: s.Member.LeaderAt(),
		HasDataNodes: m.Application == state.DataNodeApplication,
	}, nil
}

// report returns what this coordinator knows of the cluster, with the events after an ID.
func (s *Server) report(after uint64) *status.CoordinatorReport {
	m := s.FSM.Map()
	r := &status.CoordinatorReport{
		ID: s.ID, Machine: s.Machine, Cluster: s.cluster(m), Nodes: s.nodes(m).Nodes, Moves: s.moves(m), ReplaceAfter: mapjson.Seconds(cmp.Or(s.ReplaceAfter, rebalance.DefaultReplaceAfter)),
		Unsettled: s.FSM.Unsettled(), Certificates: status.ExpiryOf(s.Certificates), Credentials: s.Authorizer.Credentials(),
		Events: mapjson.Events{LastEvent: s.FSM.LastEvent()}, Conditions: status.ConditionsOf(s.FSM.EventState().Conditions),
	}
	r.ClockOffset = s.Commands.Clock.Offset().Seconds()
	if r.Events.LastEvent > after {
		r.Events = Events(s.FSM)
	}
	r.Events = r.Events.Filter(mapjson.EventFilter{After: after})
	if policy := s.FSM.RBACPolicy(); policy != nil {
		r.RBACPolicyPercent = policy.PercentUsed(access.TimeOf(s.Commands.Clock.Now()))
	}
	if s.FSM.IsFrozen() {
		p := s.Commands.previewMapRecovery(nil)
		r.FrozenMap = &status.FrozenMap{FrozenPartitions: p.FrozenPartitions, Waiting: p.Waiting, Missing: p.Missing, UnapprovedNodes: p.UnapprovedNodes}
	}
	return r
}

// planCount is the length of the last plan that was made for a report.
type planCount struct {
	sync.Mutex
	count     *int
	isRunning bool
	next      time.Duration // no plan is made before this time
}

// maxPlanDelay is how long a count is reported after the next one was due.
const maxPlanDelay = 5 * time.Second

// countPlannedMoves returns the length of the last plan, or nil if that is old. Planning is slow for a large map.
// So no report waits for it, and plans take at most a tenth of the time.
func (s *Server) countPlannedMoves() *int {
	if !s.Member.Leading() {
		return nil
	}
	m := s.FSM.Map()
	p := &s.responses.planCount
	now := s.Scope.Now()
	p.Lock()
	defer p.Unlock()
	if p.isRunning || now < p.next {
		return p.count
	}
	if now > p.next+maxPlanDelay {
		p.count = nil
	}
	p.isRunning = s.Scope.Go(func() {
		count := len(partition.Plan(m, s.Rebalancer.PlanState().Options))
		p.Lock()
		defer p.Unlock()
		p.count = &count
		p.isRunning = false
		p.next = now + max(time.Second/2, 10*(s.Scope.Now()-now))
	})
	return p.count
}
