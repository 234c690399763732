package loops

import (
	"cmp"
	"maps"
	"slices"
	"time"

	"github.com/holdfast-io/holdfast/coordinator/core/state"
)

// conditionKey identifies a condition: an ongoing state, such as a full disk, whose beginning and end are events.
type conditionKey struct {
	kind    state.ConditionKind
	subject string
}

// recorder compares what one leader sees with the conditions in the replicated state. Its times are readings of
// the coordinator's monotonic clock.
type recorder struct {
	term      uint64
	electedAt time.Duration
	seen      map[conditionKey]sighting // one for each condition in the replicated state that the leader reports

	// batchesClosedAt is the last time at which no batch was open. A batch is an event that still collects partitions.
	batchesClosedAt time.Duration
}

// sighting is when a leader last saw a condition, and when it last reported the condition.
type sighting struct{ seenAt, reportedAt time.Duration }

func newRecorder(term uint64, now time.Duration) *recorder {
	return &recorder{term: term, electedAt: now, batchesClosedAt: now}
}

// reconcile updates the recorder with a survey, and returns the command that brings the recorded conditions in line
// with it. isNeeded is false if that command would have no effect.
func (r *recorder) reconcile(
	now time.Duration, recorded state.EventState, observed *survey,
) (command state.RecordEvents, isNeeded bool) {
	toReport, ended := r.updateSightings(now, recorded, observed)
	command.Ended = ended
	for _, key := range slices.SortedFunc(maps.Keys(toReport), compareConditions) {
		if recorded.HasCapacityFor(key.kind) && len(command.Begun) < maxConditionChanges {
			command.Begun = append(command.Begun, *toReport[key])
		}
	}

	// Any RecordEvents closes the open batches of events, so an empty one is needed when they are due.
	batchesAreDue := recorded.HasBatches && now-r.batchesClosedAt >= batchTime
	isNeeded = len(command.Begun) > 0 || len(command.Ended) > 0 || batchesAreDue
	if isNeeded || !recorded.HasBatches {
		r.batchesClosedAt = now
	}
	return command, isNeeded
}

// updateSightings notes which of the recorded conditions the survey still shows. It returns the observed conditions
// that are new or have spread, and the recorded ones that have ended.
func (r *recorder) updateSightings(
	now time.Duration, recorded state.EventState, observed *survey,
) (toReport map[conditionKey]*state.Condition, ended []state.ConditionEnd) {
	toReport = maps.Clone(observed.conditions)
	seen := make(map[conditionKey]sighting, len(recorded.Conditions))
	for _, active := range recorded.Conditions {
		if !active.Kind.IsReported() {
			continue // the leader neither begins nor ends conditions of this kind
		}

		key := conditionKey{active.Kind, active.Subject}
		last, known := r.seen[key]
		if !known { // the condition was just recorded, or an earlier leader recorded it
			last = sighting{seenAt: now, reportedAt: now}
		}

		// A recorded condition is reported again only if it has spread to more partitions.
		current, persists := toReport[key]
		if persists && now-last.reportedAt >= spreadInterval && active.HasSpreadTo(current.Partitions) {
			last.reportedAt = now
		} else {
			delete(toReport, key)
		}

		// A condition ends after being absent for its quietTime. While its subject is silent, it is assumed to persist.
		if persists || observed.isUnobservable(key) {
			last.seenAt = now
		} else if now-last.seenAt >= quietTime(active.Kind) && len(ended) < maxConditionChanges {
			end := state.ConditionEnd{Kind: active.Kind, Subject: active.Subject, Ago: now - last.seenAt}
			ended = append(ended, end)
		}
		seen[key] = last
	}

	r.seen = seen
	return toReport, ended
}

func compareConditions(a, b conditionKey) int {
	return cmp.Or(cmp.Compare(a.kind, b.kind), cmp.Compare(a.subject, b.subject))
}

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
