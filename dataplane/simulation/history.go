package simulation

import (
	"math"
	"time"

	"github.com/anishathalye/porcupine"

	"github.com/holdfast-io/holdfast/dataplane/internal/replication/replica"
	"github.com/holdfast-io/holdfast/dataplane/simulation/violation"
)

// historyTimeout bounds the check of one key's history, in real time. Histories that take
// longer are counted: see Coverage.Undecided.
const historyTimeout = 5 * time.Second

// noValue is the sequence that stands for a key without a value.
const noValue = 0

// register is the state of one key: the sequence of its value, or noValue, and the sequence of its latest write.
// Clients see sequences as ETags, so writes take effect in the order of their sequences. That makes the check fast.
type register struct{ sequence, latest uint64 }

// registerModel is the model of one key. A span is both input and output.
var registerModel = porcupine.Model{
	Init:  func() any { return register{} },
	Step:  func(state, input, _ any) (bool, any) { return state.(register).step(input.(*span)) },
	Equal: func(a, b any) bool { return a.(register) == b.(register) },
}

// step reports whether a call can take effect in this state, and returns the state after it.
func (r register) step(s *span) (isLegal bool, next register) {
	if s.isPlaced && s.previousWrite != r.latest {
		return false, r
	}

	switch s.outcome {
	case callFound:
		return r.sequence == s.sequence, r
	case callAbsent:
		return r.sequence == noValue, r
	case callConditionFailed:
		return r.sequence == s.sequence && !s.conditionHolds(r.sequence), r
	default:
		return r.stepApplied(s)
	}
}

// stepApplied is step for an applied write.
func (r register) stepApplied(s *span) (isLegal bool, next register) {
	hasValue := r.sequence != noValue
	switch {
	case s.sequence == noValue: // a delete that found no value
		return !hasValue, r
	case !s.conditionHolds(r.sequence) || s.existed != hasValue:
		return false, r
	case s.isDelete():
		return true, register{latest: s.sequence}
	default:
		return true, register{sequence: s.sequence, latest: s.sequence}
	}
}

func (c *call) isDelete() bool { return c.action == replica.Delete }

// conditionHolds reports whether the call's condition holds for a value with this sequence, which may be noValue.
func (c *call) conditionHolds(sequence uint64) bool {
	switch {
	case c.condition.IfMatchAny:
		return sequence != noValue
	case c.condition.IfNoneMatchAny:
		return sequence == noValue
	}

	for _, e := range c.condition.IfMatch {
		if e.Sequence == sequence {
			return true
		}
	}
	return len(c.condition.IfMatch) == 0
}

// resolveCalls settles the unknown outcomes of calls, and returns the history of each key without transactions and
// expiries. A write with an unknown outcome may take effect at any time after its call. It is part of the history if,
// and only if, it is in the committed log.
func (w *world) resolveCalls() map[*key][]*span {
	histories := map[*key][]*span{}
	for _, c := range w.calls {
		if w.truth[c.key.partition].wasUnsafelyRecovered() || c.transaction != nil {
			continue // an unsafe recovery discarded some of the history, or transactionSpans covers the call
		}
		if s := c.resolveSpan(); s != nil {
			histories[c.key] = append(histories[c.key], s)
		}
	}
	return histories
}

// resolveSpan settles the call's outcome, and returns its span, or nil if the call had no effect.
func (c *call) resolveSpan() *span {
	if c.outcome == callNotApplied {
		return nil
	}
	s := &span{call: c, start: int64(c.startedAt) << tieBits, end: int64(c.returnedAt) << tieBits}

	// A replayed result belongs to another call with the same Idempotency-Key, which is in the history itself. This
	// call may have been applied too, after that result had been forgotten, so its own outcome is unknown.
	isReplayed := c.isWrite() && c.w.truth[c.key.partition].log[c.sequence-1].Request != c.request
	if c.outcome != callUnknown && !isReplayed {
		return s
	}

	if !c.resolveOutcome() {
		return nil
	}
	s.end = math.MaxInt64
	return s
}

// checkHistories checks that the calls of each key are linearizable.
func (w *world) checkHistories() {
	histories := w.resolveCalls()
	for i := range w.keys {
		k := &w.keys[i]
		histories[k] = append(histories[k], w.expirySpans(k)...)
		histories[k] = append(histories[k], w.transactionSpans(k)...)

		result := checkHistory(histories[k])
		w.coverage[historiesChecked]++
		if result == porcupine.Unknown {
			w.coverage[historiesUndecided]++
		}
		if result == porcupine.Illegal {
			w.fail(violation.WrongResult, "the history of %s is not linearizable", k.name)
			for _, s := range histories[k] {
				c := s.call
				w.logf("  %v to %v: %s: %s, sequence %d",
					time.Duration(c.startedAt), time.Duration(c.returnedAt), c, callOutcomeNames[c.outcome], c.sequence)
			}
			return
		}
	}
}

// checkHistory checks one key's history. It returns Unknown if that takes too long. It
// first tries a guess at the order, which usually succeeds and is much faster.
func checkHistory(history []*span) porcupine.CheckResult {
	writes := orderWrites(history)
	if !narrowSpans(history, writes) {
		return porcupine.Illegal
	}

	// The guess works on copies of the spans, because a wrong one must not constrain the full search.
	guess := make([]*span, len(history))
	for i, s := range history {
		c := *s
		guess[i] = &c
	}
	guessed := orderWrites(guess)
	guessPositions(guess, guessed)
	if narrowSpans(guess, guessed) && runPorcupine(guess) == porcupine.Ok {
		return porcupine.Ok
	}

	return runPorcupine(history)
}

func runPorcupine(history []*span) porcupine.CheckResult {
	operations := make([]porcupine.Operation, len(history))
	for i, s := range history {
		operations[i] = porcupine.Operation{Call: s.start, Return: s.end, Input: s}
	}
	return porcupine.CheckOperationsTimeout(registerModel, operations, historyTimeout)
}

// resolveOutcome looks up a write with an unknown outcome in the committed log. If the write is there, resolveOutcome
// gives the call its result and returns true.
func (c *call) resolveOutcome() bool {
	t := c.w.truth[c.key.partition]
	at, applied := t.requests[c.request]
	if !applied || c.request.IsZero() {
		return false
	}

	c.outcome = callApplied
	c.sequence = at
	c.existed = t.log[at-1].Existed
	return true
}
