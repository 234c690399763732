package redis

import (
	"cmp"
	"math"
	"slices"

	"github.com/holdfast-io/holdfast/dataplane/collection"
)

// setOperation combines sets, or sorted sets. Its time is linear in the size of its operands.
type setOperation uint8

const (
	union setOperation = iota
	intersection
	difference
)

// operand is a set or a sorted set, with a factor for its scores.
type operand struct {
	*collection.Collection
	weight float64
}

// weighted returns a score times the weight. The conversion prevents a fused multiply-add, which rounds differently.
func (o operand) weighted(i int) float64 { return float64(o.Score(i) * o.weight) }

// decodeOperands decodes each key once. A key that repeats costs time again, so it counts again toward the limit.
func decodeOperands(values []*value, types ...collection.Type) ([]operand, error) {
	operands := make([]operand, len(values))
	work := 0
	for i, v := range values {
		c, err := v.decode(types...)
		if err != nil {
			return nil, err
		}

		work += v.size()
		if work > maxTransactionWork {
			return nil, errTooLarge
		}
		operands[i] = operand{Collection: c, weight: 1}
	}
	return operands, nil
}

// An aggregate combines a member's score so far with its next one. As in Redis, infinity minus infinity is 0, and MIN
// and MAX ignore a NaN.
type aggregate func(total, next float64) float64

func sumOfScores(total, next float64) float64 { return zeroIfNaN(total + next) }

func leastScore(total, next float64) float64 {
	if next < total {
		return next
	}
	return total
}

func greatestScore(total, next float64) float64 {
	if next > total {
		return next
	}
	return total
}

func zeroIfNaN(score float64) float64 {
	if math.IsNaN(score) {
		return 0
	}
	return score
}

// apply returns the result as a collection of type t. It may reorder the operands.
func (op setOperation) apply(t collection.Type, operands []operand, join aggregate) *collection.Collection {
	result := collection.New(t)
	if op != difference { // Redis adds the scores in this order, which decides the rounding
		slices.SortStableFunc(operands, func(a, b operand) int { return cmp.Compare(a.Len(), b.Len()) })
	}

	switch op {
	case union:
		unite(result, operands, join)
	case intersection:
		intersect(result, operands[0], operands[1:], join)
	case difference:
		subtract(result, operands[0], operands[1:])
	}
	return result
}

// addMember adds a member to a set, or sets its score in a sorted set.
func addMember(c *collection.Collection, member []byte, score float64) {
	if c.Type() == collection.Set {
		c.Add(member)
	} else {
		c.SetScore(member, score)
	}
}

func unite(result *collection.Collection, operands []operand, join aggregate) {
	for _, o := range operands {
		for i := range o.Len() {
			score := zeroIfNaN(o.weighted(i))
			if at, ok := result.Find(o.Name(i)); ok {
				score = join(result.Score(at), score)
			}
			addMember(result, o.Name(i), score)
		}
	}
}

func intersect(result *collection.Collection, smallest operand, others []operand, join aggregate) {
	for i := range smallest.Len() {
		member := smallest.Name(i)
		if score, ok := joinScores(member, zeroIfNaN(smallest.weighted(i)), others, join); ok {
			addMember(result, member, score)
		}
	}
}

// joinScores joins score with the member's score in each operand. It returns false if one of them lacks the member.
func joinScores(member []byte, score float64, operands []operand, join aggregate) (float64, bool) {
	for _, o := range operands {
		at, ok := o.Find(member)
		if !ok {
			return 0, false
		}
		score = join(score, o.weighted(at))
	}
	return score, true
}

func subtract(result *collection.Collection, first operand, others []operand) {
	isRemoved := make([]bool, first.Len())
	for _, o := range others {
		for i := range o.Len() {
			if at, ok := first.Find(o.Name(i)); ok {
				isRemoved[at] = true
			}
		}
	}

	for i := range first.Len() {
		if !isRemoved[i] {
			addMember(result, first.Name(i), first.Score(i))
		}
	}
}
