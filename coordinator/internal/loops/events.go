package loops

import (
	"cmp"
	"context"
	"maps"
	"slices"
	"time"

	"github.com/holdfast-io/holdfast/coordinator/core/protocol"
	"github.com/holdfast-io/holdfast/coordinator/core/state"
)

const (
	// eventsInterval is the time between two surveys of the cluster. It limits events to four entries of
	// Raft's log per second, whatever the nodes report.
	eventsInterval = 250 * time.Millisecond
	// batchTime is how long an event collects partitions.
	batchTime = time.Second
	// spreadInterval is the shortest time between two events of a condition that spreads to more partitions.
	spreadInterval = 10 * time.Second
	// maxConditionChanges limits the conditions that begin or end in one entry.
	maxConditionChanges = 256
	// maxReports limits the reports of other coordinators that wait for a survey.
	maxReports = 16
	// minOutage is the shortest time without a leader that counts as an outage, unless elections take longer.
	minOutage = 2 * time.Second
	// connectTime is how long a new leader waits before it reports a coordinator as unreachable.
	connectTime = 3 * time.Second
)

// quietTime returns how long a condition must be absent before it ends. A condition that flaps faster than
// that produces only one pair of events.
func quietTime(kind state.ConditionKind) time.Duration {
	switch kind {
	case state.NodeDown, state.CoordinatorDown:
		return time.Second
	case state.MoveStuck, state.LearnerPaused:
		// These are not visible all the time: a new leader takes 30 s to find a stuck move, and a primary
		// retries a paused learner only later.
		return time.Minute
	case state.FindingInfo, state.FindingWarning, state.FindingCritical:
		// Many findings depend on the load, which comes in bursts.
		return time.Minute
	case state.ProcessRejected:
		// The process has exited, and the operator needs time to see why.
		return 10 * time.Minute
	default:
		return 10 * time.Second
	}
}

// eventsLoop lets the leader record the events that the state machine cannot see. It commits only when
// something changes, and no other loop waits for it.
func (l *Loops) eventsLoop() {
	var r *recorder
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

	v := l.survey(now-r.electedAt >= connectTime)
	if isFrozen { // the map names incarnations that may have exited long ago
		v.forgetNodes()
	}
	recorded := l.FSM.EventState()
	v.addFindings(l.Findings(), recorded.Conditions)

	command, isNeeded := r.command(now, recorded, v)
	if recorded.Term != r.term {
		gap := v.leaderless()
		isOutage := gap > max(minOutage, 4*l.LeaderTimeout)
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

// ownReport returns this coordinator's findings about itself, and its rejections since the last call.
func (l *Loops) ownReport() protocol.CoordinatorReport {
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
	report := l.ownReport()
	if len(report.Rejections) == 0 && report.CertificateExpires == 0 && report.ConnectionLimit == 0 {
		return
	}

	ctx, cancel := context.WithTimeout(l.Scope.Context(), time.Second)
	defer cancel()
	l.Member.Forward(ctx, protocol.Encode(report), 0)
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

// survey returns the conditions that this coordinator sees now.
func (l *Loops) survey(withCoordinators bool) *survey {
	m := l.FSM.Map()
	v := newSurvey(m, l.Detector.Health(m))
	for i := range m.Nodes {
		v.addNode(&m.Nodes[i], l.Detector.Report(&m.Nodes[i]))
	}
	v.addStuckMoves(l.PlanState().StuckMoves)

	v.addCoordinator(l.ownReport())
	for range len(l.reports) {
		v.addCoordinator(<-l.reports)
	}

	for _, c := range l.Member.Coordinators() {
		switch {
		case !withCoordinators:
			v.unknown[c.ID] = true
		case c.State == "unreachable":
			v.unknown[c.ID] = true
			v.add(state.CoordinatorDown, c.ID, "The leader does not reach it")
		case c.State == "empty":
			v.unknown[c.ID] = true
			v.add(state.CoordinatorDown, c.ID, "It runs with an empty data directory, and has no vote")
		}
	}
	return v
}

// conditionKey identifies a condition.
type conditionKey struct {
	kind    state.ConditionKind
	subject string
}

// recorder compares what one leader sees with the conditions in the replicated state. Its times are readings of
// the coordinator's monotonic clock.
type recorder struct {
	term      uint64
	electedAt time.Duration
	seen      map[conditionKey]sighting // the conditions of the replicated state
	batchesAt time.Duration             // the last time at which there was no batch, or the batches were ended
}

// sighting is when a leader last saw a condition, and when it last reported the condition.
type sighting struct{ seenAt, reportedAt time.Duration }

func newRecorder(term uint64, now time.Duration) *recorder {
	return &recorder{term: term, electedAt: now, batchesAt: now}
}

// command returns the command that records the differences. It returns false if there are none.
func (r *recorder) command(
	now time.Duration, recorded state.EventState, v *survey,
) (c state.RecordEvents, isNeeded bool) {
	fresh := maps.Clone(v.conditions) // the loop leaves only the conditions that must be reported
	seen := make(map[conditionKey]sighting, len(recorded.Conditions))
	for _, open := range recorded.Conditions {
		if !open.Kind.IsReported() {
			continue
		}

		key := conditionKey{open.Kind, open.Subject}
		s, known := r.seen[key]
		if !known {
			s = sighting{seenAt: now, reportedAt: now}
		}

		// A recorded condition is reported again only if it has spread.
		current, persists := fresh[key]
		if persists && now-s.reportedAt >= spreadInterval && open.HasSpreadTo(current.Partitions) {
			s.reportedAt = now
		} else {
			delete(fresh, key)
		}

		// It ends after being absent for a while. If its subject is not reporting, it is assumed to persist.
		if persists || (v.unknown[open.Subject] && open.Kind != state.ProcessRejected) {
			s.seenAt = now
		} else if now-s.seenAt >= quietTime(open.Kind) && len(c.Ended) < maxConditionChanges {
			c.Ended = append(c.Ended, state.ConditionEnd{Kind: open.Kind, Subject: open.Subject, Ago: now - s.seenAt})
		}
		seen[key] = s
	}
	r.seen = seen

	for _, key := range slices.SortedFunc(maps.Keys(fresh), compareConditions) {
		if recorded.HasCapacityFor(key.kind) && len(c.Begun) < maxConditionChanges {
			c.Begun = append(c.Begun, *fresh[key])
		}
	}

	isNeeded = len(c.Begun)+len(c.Ended) > 0 || (recorded.HasBatches && now-r.batchesAt >= batchTime)
	if isNeeded || !recorded.HasBatches {
		r.batchesAt = now
	}
	return c, isNeeded
}

func compareConditions(a, b conditionKey) int {
	return cmp.Or(cmp.Compare(a.kind, b.kind), cmp.Compare(a.subject, b.subject))
}
