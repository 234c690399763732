package redis

import (
	"slices"

	"github.com/holdfast-io/holdfast/dataplane/collection"
	"github.com/holdfast-io/holdfast/dataplane/internal/api/redis/resp"
)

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
