package redis

import (
	"math"
	"slices"

	"github.com/holdfast-io/holdfast/dataplane/collection"
	"github.com/holdfast-io/holdfast/dataplane/internal/api/redis/resp"
)

// zadd is a parsed ZADD or ZINCRBY.
type zadd struct {
	nx, xx, gt, lt, ch, incr bool
	pairs                    [][]byte // scores and members alternate
	scores                   []float64
}

// takeOption records arg if it is an option, and reports whether it is.
func (a *zadd) takeOption(arg []byte) bool {
	switch {
	case is(arg, "nx"):
		a.nx = true
	case is(arg, "xx"):
		a.xx = true
	case is(arg, "gt"):
		a.gt = true
	case is(arg, "lt"):
		a.lt = true
	case is(arg, "ch"):
		a.ch = true
	case is(arg, "incr"):
		a.incr = true
	default:
		return false
	}
	return true
}

// parseZAdd parses ZADD and ZINCRBY.
func parseZAdd(r invocation) (*zadd, error) {
	a := &zadd{incr: r.name == "zincrby", pairs: r.args[2:]}
	for len(a.pairs) > 0 && a.takeOption(a.pairs[0]) {
		a.pairs = a.pairs[1:]
	}

	compares := a.gt || a.lt
	switch {
	case len(a.pairs) == 0 || len(a.pairs)%2 == 1:
		return nil, errSyntax
	case a.nx && a.xx:
		return nil, replyError("ERR XX and NX options at the same time are not compatible")
	case (a.gt && a.lt) || (a.nx && compares):
		return nil, replyError("ERR GT, LT, and/or NX options at the same time are not compatible")
	case a.incr && len(a.pairs) > 2:
		return nil, replyError("ERR INCR option supports a single increment-element pair")
	}

	for pair := range slices.Chunk(a.pairs, 2) {
		score, ok := collection.ParseScore(pair[0])
		if !ok {
			return nil, errNotAFloat
		}
		a.scores = append(a.scores, score)
	}
	return a, nil
}

func planZAdd(r invocation) (plan, error) {
	a, err := parseZAdd(r)
	if err != nil {
		return plan{}, err
	}

	p := r.onUnsorted(collection.SortedSet, modifying, a.run)
	switch {
	case a.nx: // like SET with NX, it can acquire an application's lock
		p.order = acquires
	case a.xx: // like SET with XX, it can extend or end a lease
		p.order = locking
	}
	return p, nil
}

func (a *zadd) run(z *collection.Collection) resp.Reply {
	if a.incr {
		return a.increment(z, a.pairs[1], a.scores[0])
	}
	return a.setScores(z)
}

// setScores replies with the number of new members, to which CH adds the changed ones.
func (a *zadd) setScores(z *collection.Collection) resp.Reply {
	var added, changed int
	for n, score := range a.scores {
		member := a.pairs[2*n+1]
		i, exists := z.Find(member)
		if !meetsExistence(exists, a.nx, a.xx) {
			continue
		}

		if !exists {
			z.SetScore(member, withoutNegativeZero(score))
			added++
		} else if old := z.Score(i); score != old && a.meetsComparison(old, score) {
			z.SetScore(member, withoutNegativeZero(score))
			changed++
		}
	}

	if a.ch {
		return resp.Int(added + changed)
	}
	return resp.Int(added)
}

// increment replies with the member's new score, or with null if a condition has failed.
func (a *zadd) increment(z *collection.Collection, member []byte, delta float64) resp.Reply {
	i, exists := z.Find(member)
	if !meetsExistence(exists, a.nx, a.xx) {
		return resp.Null
	}
	if !exists {
		z.SetScore(member, withoutNegativeZero(delta))
		return scoreReply(delta)
	}

	old := z.Score(i)
	score := old + delta
	if math.IsNaN(score) {
		return resp.Error("ERR resulting score is not a number (NaN)")
	}
	if !a.meetsComparison(old, score) {
		return resp.Null
	}

	if score != old {
		z.SetScore(member, withoutNegativeZero(score))
	}
	return scoreReply(score)
}

// meetsComparison reports whether the options GT and LT allow score to replace old.
func (a *zadd) meetsComparison(old, score float64) bool {
	failsGT := a.gt && score <= old
	failsLT := a.lt && score >= old
	return !failsGT && !failsLT
}

// withoutNegativeZero turns -0, which compares equal to 0, into 0.
func withoutNegativeZero(score float64) float64 {
	if score == 0 {
		return 0
	}
	return score
}
