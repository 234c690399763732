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
	if in.Turn == 0 {
		return "", 0
	}
	return fmt.Sprintf("pipeline %d %q", in.Client, in.Key), uint64(in.Turn)
}

// likelyOrder is stricter than promisedOrder, and a correct cluster keeps it. Writes take effect in the
// order of the sequences in their ETags. Operations that change nothing and have the same response take
// effect in the order of their calls: each at the first moment at which its response is true.
func likelyOrder(in *input) (queue string, rank uint64) {
	switch {
	case in.Turn > 0 || in.Outcome == Unknown:
		return promisedOrder(in)
	case in.Outcome == ConditionFailed:
		return fmt.Sprintf("failed %s %q %q %q", in.Kind, in.Key, in.Expected, in.IfMatch), uint64(in.Call)
	case !in.IsAcknowledged():
		return fmt.Sprintf("read %q %s", in.Key, in), uint64(in.Call)
	}

	for _, p := range in.Parts() {
		if lineage, sequence, ok := ParseETag(p.ETag); ok && p.IsWrite() {
			return "lineage " + lineage, sequence
		}
	}
	return "", 0
}

// step is an operation of a search.
type step struct {
	*input      // nil for the end of the run, after which operations of unknown outcome have no effect
	waits  bool // the step must follow its predecessor in its queue
	next   int  // the place of the step that waits for this one, or 0
	place  int  // counted from 1
}

// state is where a search stands. It is immutable.
type state struct {
	contents []content
	due      []int // the sorted places of the steps that wait no longer, and have not been taken
	hasEnded bool
}

// steps returns the unit's operations for porcupine, in queues.
func (u *unit) steps(by order) []porcupine.Operation {
	type queued struct {
		*step
		rank uint64
	}

	// The first step marks the end of the run. Only operations of unknown outcome can follow it.
	queues := map[string][]queued{}
	out := []porcupine.Operation{{Input: &step{}, Call: math.MaxInt64 - 1, Return: math.MaxInt64 - 1}}
	for _, in := range u.operations {
		s := &step{input: in, place: len(out)}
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

	// Chain the concurrent neighbors of each queue, so that take rejects any other order.
	for _, q := range queues {
		slices.SortStableFunc(q, func(a, b queued) int { return cmp.Compare(a.rank, b.rank) })
		for i := 1; i < len(q); i++ {
			if q[i-1].Return >= q[i].Call { // otherwise their times order them
				q[i-1].next = q[i].place
				q[i].waits = true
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

	due := s.due
	if st.waits {
		i, isDue := slices.BinarySearch(due, st.place)
		if !isDue {
			return false, s
		}
		due = slices.Concat(due[:i], due[i+1:])
	}

	ok, contents := u.apply(s.contents, st.input)
	// An operation of unknown outcome that changes nothing here may as well come after the end.
	if !ok || (st.Outcome == Unknown && slices.Equal(contents, s.contents)) {
		return false, s
	}

	if st.next != 0 {
		i, _ := slices.BinarySearch(due, st.next)
		due = slices.Concat(due[:i], []int{st.next}, due[i:])
	}
	return true, state{contents: contents, due: due}
}

// model returns the unit as a client sees it: the contents of its keys.
func (u *unit) model() porcupine.Model {
	return porcupine.Model{
		Init: func() any { return state{contents: make([]content, len(u.keys))} },
		Step: func(s, st, _ any) (bool, any) { return u.take(s.(state), st.(*step)) },
		Equal: func(a, b any) bool {
			s := a.(state)
			t := b.(state)
			return slices.Equal(s.contents, t.contents) && slices.Equal(s.due, t.due) && s.hasEnded == t.hasEnded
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
