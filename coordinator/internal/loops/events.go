package loops

import (
	"context"
	"time"

	"github.com/holdfast-io/holdfast/coordinator/core/protocol"
	"github.com/holdfast-io/holdfast/coordinator/core/state"
	"github.com/holdfast-io/holdfast/partition/mapjson"
)

const (
	// eventsInterval is the time between two surveys of the cluster. It limits events to four entries of
	// Raft's log per second, whatever the nodes report.
	eventsInterval = 250 * time.Millisecond
	// batchTime is how long an event stays open, so that it can cover more partitions with the same change.
	batchTime = time.Second
	// spreadInterval is the shortest time between two events of a condition that spreads to more partitions. A
	// condition is an ongoing state, such as a full disk.
	spreadInterval = 10 * time.Second
	// maxConditionChanges limits the conditions that begin or end in one entry.
	maxConditionChanges = 256
	// maxReports limits the reports of other coordinators that wait for a survey.
	maxReports = 16
	// minOutage is the shortest time without a leader that counts as an outage, unless elections take longer.
	minOutage = 2 * time.Second
	// outageLeaderTimeouts is the time that is allowed for a normal election, as a multiple of LeaderTimeout.
	outageLeaderTimeouts = 4
	// connectTime is how long a new leader waits before it reports a coordinator as unreachable.
	connectTime = 3 * time.Second
)

// eventsLoop lets the leader record the events that the state machine cannot see. It commits only when something
// changes, and no other loop waits for it. The same loop stores the cluster version, and raises it when that is due.
func (l *Loops) eventsLoop() {
	var r *recorder // nil until this coordinator first leads
	for l.Scope.WaitTick(eventsInterval) {
		term := l.Member.Term()
		now := l.Scope.Now()
		l.Member.StoreClusterVersion()
		if !l.Member.Leading() {
			l.sendReport()
			continue
		}

		l.maybeRaiseClusterVersion()
		if r == nil || r.term != term {
			r = newRecorder(term, now)
		}
		l.recordEvents(r, now)
	}
}

// recordEvents surveys the cluster, and commits the differences from the recorded conditions.
func (l *Loops) recordEvents(r *recorder, now time.Duration) {
	isFrozen := l.FSM.IsFrozen()
	if !isFrozen && !l.Member.CanChangeMap() {
		return // the nodes are still connecting
	}

	observed := l.takeSurvey(now - r.electedAt)
	if isFrozen { // the map names incarnations that may have exited long ago
		observed.markNodesSilent()
	}
	recorded := l.FSM.EventState()
	observed.addFindings(l.Findings(), recorded.Conditions)

	command, isNeeded := r.reconcile(now, recorded, observed)
	if recorded.Term != r.term { // this leader's election has not been recorded yet
		gap := observed.leaderlessTime()
		isOutage := gap > max(minOutage, outageLeaderTimeouts*l.LeaderTimeout)
		command.Election = state.Election{Leader: l.ID, Term: r.term, Leaderless: gap, IsOutage: isOutage}
		isNeeded = true
	}
	if !isNeeded {
		return
	}

	if _, err := l.Member.CommitInternal(command); err != nil {
		l.log.Debug("events not recorded; retrying", "err", err)
	}
}

// takeOwnReport returns this coordinator's findings about itself, and its rejections since the last call.
func (l *Loops) takeOwnReport() protocol.CoordinatorReport {
	report := protocol.CoordinatorReport{
		Coordinator:     l.ID,
		Rejections:      l.Member.Discovery().TakeRejections(),
		ConnectionLimit: int64(l.ReachedConnectionLimit()),
	}
	if end := l.ExpiringCertificate(); !end.IsZero() {
		report.CertificateExpires = end.Unix()
	}
	return report
}

// sendReport sends this coordinator's findings to the leader, if there are any. It does not retry, because a
// finding that persists appears in the next report too.
func (l *Loops) sendReport() {
	report := l.takeOwnReport()
	isEmpty := len(report.Rejections) == 0 && report.CertificateExpires == 0 && report.ConnectionLimit == 0
	if isEmpty {
		return
	}

	ctx, cancel := context.WithTimeout(l.Scope.Context(), time.Second)
	defer cancel()
	const noPolicyVersion = 0 // only admin commands are authorized against an RBAC policy
	l.Member.Forward(ctx, protocol.Encode(report), noPolicyVersion)
}

// HandleReport queues another coordinator's report for the leader's next survey.
func (l *Loops) HandleReport(report protocol.CoordinatorReport) protocol.Reply {
	select {
	case l.reports <- report:
		return protocol.Reply{Code: protocol.OK}
	default:
		return protocol.Reply{Code: protocol.Retry, Text: "too many pending reports"}
	}
}

// takeSurvey returns the conditions that this coordinator sees now. It consumes the pending reports of coordinators.
func (l *Loops) takeSurvey(sinceElection time.Duration) *survey {
	m := l.FSM.Map()
	observed := newSurvey(m, l.PlanState().WithoutExcusedReports(l.Detector.Health(m)))
	for i := range m.Nodes {
		observed.addNode(&m.Nodes[i], l.Detector.Report(&m.Nodes[i]))
	}
	observed.addStuckMoves(l.PlanState().StuckMoves)

	observed.addCoordinator(l.takeOwnReport())
	for range len(l.reports) {
		observed.addCoordinator(<-l.reports)
	}

	for _, c := range l.Member.Coordinators() {
		switch {
		case sinceElection < connectTime: // it is too early to tell whether the coordinator is reachable
			observed.notReporting[c.ID] = true
		case c.State == mapjson.CoordinatorUnreachable:
			observed.notReporting[c.ID] = true
			observed.add(state.CoordinatorDown, c.ID, "The leader does not reach it")
		case c.State == mapjson.CoordinatorEmpty:
			observed.notReporting[c.ID] = true
			observed.add(state.CoordinatorDown, c.ID, "It runs with an empty data directory, and has no vote")
		}
	}
	return observed
}
