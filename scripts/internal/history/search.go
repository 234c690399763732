package history

import (
	"cmp"
	"fmt"
	"maps"
	"math"
	"slices"
	"strings"

	"github.com/anishathalye/porcupine"
)

// An order assigns an operation to a queue, and gives it a rank within that queue. The operations of a queue must take
// effect in the order of their ranks. An empty name leaves the operation unconstrained.
type order func(*input) (queue string, rank uint64)

// promisedOrder is all that clients are promised besides real-time order: the order of their pipelines.
func promisedOrder(in *input) (queue string, rank uint64) {
	if in.Pipeline == 0 {
		return "", 0
	}
	return fmt.Sprintf("pipeline %d %d", in.Client, in.Pipeline), uint64(in.Turn)
}

// likelyOrder is stricter than promisedOrder, and a correct cluster keeps it. Writes take effect in the
// order of the sequences in their ETags. Operations that change nothing and have the same response take
// effect in the order of their calls: each at the first moment at which its response is true.
func likelyOrder(in *input) (queue string, rank uint64) {
	switch {
	case in.Pipeline > 0 || in.Outcome == Unknown || in.IsWatch:
		return promisedOrder(in)
	case in.Outcome == ConditionFailed:
		return fmt.Sprintf("failed %s %q %q %q", in.Kind, in.Key, in.Expected, in.IfMatch), uint64(in.Call)
	case !in.IsAcknowledged():
		return fmt.Sprintf("read %q %s", in.Key, in), uint64(in.Call)
	}

	for _, p := range in.Parts() {
		if lineage, sequence, ok := ParseETag(p.ETag); ok && p.IsWrite() {
			return "lineage " + lineage + " " + TagOf(p.Key), sequence // a unit may span partitions
		}
	}
	return "", 0
}

// isOptional reports whether the operations behind this one in its queue may take effect without it. If they do, it
// never takes effect. An unanswered write is not optional, because a node that dies must have applied a prefix of the
// pipeline. A conditional one is, because the model cannot tell whether a value had expired when it was checked.
func (in *input) isOptional() bool {
	return in.Outcome == Unknown && (!in.IsUnanswered || in.isConditional())
}

// A chain is a run of neighbors in a queue that overlap in time, so that only take can keep them in order.
type chain struct {
	number      int
	length      int
	hasOptional bool
}

// step is an operation of a search.
type step struct {
	*input        // nil for the end of the run, after which operations of unknown outcome have no effect
	chain  *chain // nil if the step has no queue
	index  int    // the step's position in its chain
	after  int    // the position that the chain must have reached: the steps from there up to this one are optional
}

// progress is the position of the next step in a chain.
type progress struct{ chain, next int }

// state is where a search stands.
type state struct {
	contents []content
	begun    []progress // sorted by chain; a chain is dropped when all its steps must have been taken
	hasEnded bool
	// hasRead is the only mutable part. It is set once the search has taken a read from here: see unit.take.
	hasRead *bool
}

// steps returns the unit's operations for porcupine, in chains.
func (u *unit) steps(by order) []porcupine.Operation {
	type queued struct {
		*step
		rank uint64
	}

	// The first step marks the end of the run. Only operations of unknown outcome can follow it.
	queues := map[string][]queued{}
	out := []porcupine.Operation{{Input: &step{}, Call: math.MaxInt64 - 1, Return: math.MaxInt64 - 1}}
	for _, in := range u.operations {
		s := &step{input: in}
		out = append(out, porcupine.Operation{
			ClientId: in.Client,
			Input:    s,
			Call:     int64(in.Call),
			Return:   int64(in.Return),
		})
		if name, rank := by(in); name != "" {
			queues[name] = append(queues[name], queued{s, rank})
		}
	}

	c := &chain{}
	after := 0
	for _, q := range queues {
		slices.SortStableFunc(q, func(a, b queued) int { return cmp.Compare(a.rank, b.rank) })
		for i, s := range q {
			if i == 0 || q[i-1].Return < s.Call {
				c = &chain{number: c.number + 1}
				after = 0
			}

			s.chain = c
			s.index = c.length
			s.after = after
			c.length++
			if s.isOptional() {
				c.hasOptional = true
			} else {
				after = c.length
			}
		}
	}
	return out
}

// take returns the state after a step, or false if the step does not fit.
func (u *unit) take(s state, st *step) (bool, state) {
	if st.input == nil || s.hasEnded {
		return true, state{hasEnded: true}
	}

	begun, isDue := st.advance(s.begun)
	if !isDue || *s.hasRead {
		return false, s
	}
	ok, contents := u.apply(s.contents, st.input)
	if !ok {
		return false, s
	}

	// An operation of unknown outcome that changes nothing here may as well come after the end, unless others need it.
	isNeeded := st.chain != nil && st.index+1 < st.chain.length && !st.isOptional()
	if st.Outcome == Unknown && !isNeeded && slices.Equal(contents, s.contents) {
		return false, s
	}

	// A read that fits now loses nothing by going first. So if no order follows it, none follows this state at all.
	isSame := func(a, b content) bool {
		a.unread = b.unread
		return a == b
	}
	mayWrite := st.IsWrite() && st.Outcome != ConditionFailed
	maySkip := st.chain != nil && st.after < st.index
	*s.hasRead = !mayWrite && !maySkip && !st.IsWatch && slices.EqualFunc(contents, s.contents, isSame)
	return true, state{contents: contents, begun: begun, hasRead: new(bool)}
}

// advance returns the progress of all chains after the step, or false if it is not the step's turn.
func (st *step) advance(begun []progress) ([]progress, bool) {
	if st.chain == nil || st.chain.length == 1 {
		return begun, true
	}

	i, hasBegun := slices.BinarySearchFunc(begun, st.chain.number, func(p progress, number int) int {
		return cmp.Compare(p.chain, number)
	})
	next := 0
	others := begun[i:]
	if hasBegun {
		next = begun[i].next
		others = begun[i+1:]
	}
	if next < st.after || next > st.index {
		return nil, false
	}

	// A chain with optional steps is remembered after its end, or the skipped ones could still be taken.
	if st.index+1 == st.chain.length && !st.chain.hasOptional {
		return slices.Concat(begun[:i], others), true
	}
	return slices.Concat(begun[:i], []progress{{st.chain.number, st.index + 1}}, others), true
}

// model returns the unit as a client sees it: the contents of its keys.
func (u *unit) model() porcupine.Model {
	return porcupine.Model{
		Init: func() any { return state{contents: make([]content, len(u.keys)), hasRead: new(bool)} },
		Step: func(s, st, _ any) (bool, any) { return u.take(s.(state), st.(*step)) },
		Equal: func(a, b any) bool {
			s := a.(state)
			t := b.(state)
			return slices.Equal(s.contents, t.contents) && slices.Equal(s.begun, t.begun) && s.hasEnded == t.hasEnded
		},
		DescribeOperation: func(st, _ any) string {
			if in := st.(*step).input; in != nil {
				return in.String()
			}
			return "end of the run"
		},
		DescribeState: func(s any) string {
			if s.(state).hasEnded {
				return ""
			}

			text := ""
			for _, key := range slices.Sorted(maps.Keys(u.keys)) {
				value := "(none)"
				if c := s.(state).contents[u.keys[key]]; c.exists {
					value = c.value
				}
				text += fmt.Sprintf("%s = %s ", key, value)
			}
			return strings.TrimSpace(text)
		},
	}
}
