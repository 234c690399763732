package redis

import (
	"cmp"
	"math"
	"slices"

	"github.com/holdfast-io/holdfast/dataplane/collection"
	"github.com/holdfast-io/holdfast/dataplane/internal/api/redis/resp"
)

// Unions, intersections and differences work alike for sets and sorted sets. The operations come first, and then the
// commands that parse their operands and options.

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

// onSets returns the result for values that must be sets.
func (op setOperation) onSets(values []*value) (*collection.Collection, error) {
	operands, err := decodeOperands(values, collection.Set)
	if err != nil {
		return nil, err
	}
	return op.apply(collection.Set, operands, sumOfScores), nil
}

// planSets parses SUNION, SINTER and SDIFF.
func (op setOperation) planSets(r invocation) (plan, error) {
	return r.onCollections(reading, func(v []*value) (resp.Reply, error) {
		result, err := op.onSets(v)
		if err != nil {
			return resp.Null, err
		}
		return pack(result, whole(result).positionsIn(result), nameColumn, resp.Set), nil
	}).combining(), nil
}

// planSetsStore parses SUNIONSTORE, SINTERSTORE and SDIFFSTORE.
func (op setOperation) planSetsStore(r invocation) (plan, error) {
	return r.onCollections(storing(firstKey), func(v []*value) (resp.Reply, error) {
		result, err := op.onSets(v[1:])
		if err != nil {
			return resp.Null, err
		}
		return r.storeResult(v[0], result)
	}).combining(), nil
}

func planSInterCard(r invocation) (plan, error) {
	if n, ok := resp.ParseInt(r.args[1]); !ok || n < 1 {
		return plan{}, errNoKeys
	}
	if len(r.keys) == 0 { // keysOf returns none if their number exceeds the arguments
		return plan{}, errTooFewKeys
	}
	limit, err := parseCardinalityLimit(r.args[2+len(r.keys):])
	if err != nil {
		return plan{}, err
	}

	return r.onCollections(reading, func(v []*value) (resp.Reply, error) {
		result, err := intersection.onSets(v)
		if err != nil {
			return resp.Null, err
		}
		return resp.Int(min(int64(result.Len()), limit)), nil
	}).combining(), nil
}

// parseCardinalityLimit parses the options of SINTERCARD and ZINTERCARD.
func parseCardinalityLimit(options [][]byte) (limit int64, err error) {
	for option := range slices.Chunk(options, 2) {
		if len(option) == 1 || !is(option[0], "limit") {
			return 0, errSyntax
		}
		if limit, err = parseCount(option[1], "ERR LIMIT can't be negative"); err != nil {
			return 0, err
		}
	}
	return unlimitedIfZero(limit), nil
}

// These are the indexes of the argument that gives the number of keys.
const (
	countAfterName   = 1 // as in ZUNION numkeys
	countAfterTarget = 2 // as in ZUNIONSTORE destination numkeys
)

// optionsAfterKeys checks the number of keys in args[countAt], and returns the arguments that follow the keys.
func (r invocation) optionsAfterKeys(countAt int) ([][]byte, error) {
	count, err := parseInt(r.args[countAt])
	switch {
	case err != nil:
		return nil, err
	case count < 1:
		return nil, replyError("ERR at least 1 input key is needed for '" + r.name + "' command")
	case len(r.keys) == 0: // keysOf returns none if their number exceeds the arguments
		return nil, errSyntax
	}
	return r.args[countAt+1+int(count):], nil
}

// scoreOptions are the options of ZUNION and its relatives.
type scoreOptions struct {
	weights []float64 // nil means 1 for each key
	join    aggregate
	parts   columns
}

var aggregates = map[string]aggregate{"sum": sumOfScores, "min": leastScore, "max": greatestScore}

// parseOptions parses WEIGHTS, AGGREGATE and, if allowsScores is set, WITHSCORES. keys is the number of source keys.
func (op setOperation) parseOptions(options [][]byte, keys int, allowsScores bool) (scoreOptions, error) {
	o := scoreOptions{join: sumOfScores, parts: nameColumn}
	for len(options) > 0 {
		switch word := options[0]; {
		case op != difference && is(word, "weights") && len(options) > keys:
			weights, err := parseWeights(options[1 : 1+keys])
			if err != nil {
				return scoreOptions{}, err
			}
			o.weights = weights
			options = options[1+keys:]
		case op != difference && is(word, "aggregate") && len(options) > 1:
			o.join = aggregates[string(appendLower(nil, options[1]))]
			if o.join == nil {
				return scoreOptions{}, errSyntax
			}
			options = options[2:]
		case allowsScores && is(word, "withscores"):
			o.parts |= scoreColumn
			options = options[1:]
		default:
			return scoreOptions{}, errSyntax
		}
	}
	return o, nil
}

func parseWeights(args [][]byte) ([]float64, error) {
	weights := make([]float64, len(args))
	for i, arg := range args {
		weight, ok := collection.ParseScore(arg)
		if !ok {
			return nil, replyError("ERR weight value is not a float")
		}
		weights[i] = weight
	}
	return weights, nil
}

// onSortedSets returns the result for values that must be sorted sets or sets. The result is not sorted yet.
// optionErr is the error from parsing o. It is returned only here, because Redis reports a wrong type first.
func (op setOperation) onSortedSets(values []*value, o scoreOptions, optionErr error) (*collection.Collection, error) {
	operands, err := decodeOperands(values, collection.SortedSet, collection.Set)
	if err != nil {
		return nil, err
	}
	if optionErr != nil {
		return nil, optionErr
	}

	for i, weight := range o.weights {
		operands[i].weight = weight
	}
	return op.apply(collection.SortedSet, operands, o.join), nil
}

// planSortedSets parses ZUNION, ZINTER and ZDIFF.
func (op setOperation) planSortedSets(r invocation) (plan, error) {
	options, err := r.optionsAfterKeys(countAfterName)
	if err != nil {
		return plan{}, err
	}

	const allowsScores = true
	o, optionErr := op.parseOptions(options, len(r.keys), allowsScores)
	return r.onCollections(reading, func(v []*value) (resp.Reply, error) {
		result, err := op.onSortedSets(v, o, optionErr)
		if err != nil {
			return resp.Null, err
		}
		result.Sort()
		return pack(result, whole(result).positionsIn(result), o.parts, o.parts.shape()), nil
	}).combining(), nil
}

// planSortedSetsStore parses ZUNIONSTORE, ZINTERSTORE and ZDIFFSTORE.
func (op setOperation) planSortedSetsStore(r invocation) (plan, error) {
	options, err := r.optionsAfterKeys(countAfterTarget)
	if err != nil {
		return plan{}, err
	}

	const allowsScores = false
	sources := len(r.keys) - 1
	o, optionErr := op.parseOptions(options, sources, allowsScores)
	return r.onCollections(storing(firstKey), func(v []*value) (resp.Reply, error) {
		result, err := op.onSortedSets(v[1:], o, optionErr)
		if err != nil {
			return resp.Null, err
		}
		return r.storeResult(v[0], result)
	}).combining(), nil
}

func planZInterCard(r invocation) (plan, error) {
	options, err := r.optionsAfterKeys(countAfterName)
	if err != nil {
		return plan{}, err
	}

	limit, limitErr := parseCardinalityLimit(options)
	return r.onCollections(reading, func(v []*value) (resp.Reply, error) {
		result, err := intersection.onSortedSets(v, scoreOptions{join: sumOfScores}, limitErr)
		if err != nil {
			return resp.Null, err
		}
		return resp.Int(min(int64(result.Len()), limit)), nil
	}).combining(), nil
}
